//! The observed member and its sidecar, with two more members and an object store.

use std::time::Duration;

use metastore_tests::backups::commands::{run, temporary, text};
use metastore_tests::backups::mock::Mock;
use metastore_tests::backups::remote::Remote;
use metastore_tests::cluster::{Members, launch_by, list};
use metastore_tests::member::{Cgroup, Core, ShiftedClock, Sidecar, core_binary};

use crate::{CORE_MIB, SIDECAR_MIB};

/// Retention pauses after a step of more than a minute. A slow request may hide a few steps.
const CLOCK_STEP_S: i64 = 15;

/// Retention reaches its steady state after two hours on the shifted clock.
const BACKUPS: [(&str, &str); 7] = [
    ("METASTORE_BACKUP_INTERVAL", "1s"),
    ("METASTORE_BACKUP_KEEP_LOG", "30m"),
    ("METASTORE_BACKUP_KEEP_HOURLY", "2"),
    ("METASTORE_BACKUP_KEEP_DAILY", "0"),
    ("METASTORE_BACKUP_KEEP_WEEKLY", "0"),
    ("METASTORE_OBSERVE_INTERVAL", "250ms"),
    ("METASTORE_CHECK_INTERVAL", "1s"),
];

pub(super) struct Pod {
    pub sidecar: Sidecar,
    /// The first one is observed.
    pub members: Members,
    pub bucket: Mock,
    remote: Remote,
    clock: ShiftedClock,
    pub shift_s: i64,
    /// The number of uploads when the clocks were last shifted.
    puts: usize,
    /// Declared last, because a cgroup can be removed only after its process.
    _cgroups: [Option<Cgroup>; 2],
}

impl Pod {
    pub(super) async fn start() -> Self {
        let clock = ShiftedClock::new();
        let list = list(3);
        let launch = |all: &[(&str, &str)]| Core::launch_with_memory(CORE_MIB as usize, all);
        let cores = (0..3).map(|index| launch_by(launch, &list, index, &clock.with(&[]))).collect();
        let mut members = Members { list, cores };
        members.ready().await;
        let bucket = Mock::start();
        let remote = Remote::s3(&bucket.address, &[]);
        let core = &mut members.cores[0];
        let mut sidecar = remote.sidecar(core, &clock.with(&BACKUPS)).await;
        let _cgroups = [
            Cgroup::limit(core.process(), CORE_MIB),
            Cgroup::limit(sidecar.process(), SIDECAR_MIB),
        ];
        Self { sidecar, members, bucket, remote, clock, shift_s: 0, puts: 0, _cgroups }
    }

    pub(super) fn core(&self) -> &Core {
        &self.members.cores[0]
    }

    /// Shifts all clocks, if the sidecar has seen the last shift.
    pub(super) fn shift_clocks(&mut self) {
        if self.bucket.puts() >= self.puts + 4 {
            self.shift_s += CLOCK_STEP_S;
            self.clock.set(self.shift_s);
            self.bucket.set_skew(self.shift_s);
            self.puts = self.bucket.puts();
        }
    }

    /// Restarts core, and returns the CPU time until it is ready.
    pub(super) async fn cost_of_start(&mut self) -> Duration {
        const TICK_MS: u64 = 10;
        let core = &mut self.members.cores[0];
        core.stop().await;
        core.restart().await;
        Duration::from_millis(core.cpu_ticks() * TICK_MS)
    }

    pub(super) async fn verify_backups(&self) {
        let scratch = temporary();
        let arguments = ["verify", &self.remote.url, "--scratch", text(scratch.path())];
        run(&core_binary(), &arguments, &self.remote.variables(&self.clock.with(&[])))
            .await
            .succeeded();
    }
}
