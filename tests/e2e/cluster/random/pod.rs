//! One member with its sidecar, and the disk, the clock and the failpoints that belong to it.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;

use metastore_messages::failpoints::{self, Action, Failpoint, Limit};
use metastore_tests::client::http;
use metastore_tests::member::{
    Core, ShiftedClock, Sidecar, core_binary, released_binary, sidecar_binary,
};
use metastore_tests::volume::Volume;
use rand::RngExt;
use rand::rngs::StdRng;
use rustix::process::Signal;
use tempfile::TempDir;
use tokio::time::Instant;

use super::setup::{Settings, variables};
use crate::harness::preload::Preload;

/// The exit code of a member whose disk is full.
const DISK_FAILED: i32 = 74;
/// The longest time until a new core handles SIGTERM, on a busy machine.
const SIGNAL_SETUP: Duration = Duration::from_secs(5);

/// What a member runs on.
pub(super) struct Machine {
    pub disk: Preload,
    pub clock: ShiftedClock,
    failpoints: TempDir,
    /// Without a volume, the data is here.
    directory: TempDir,
    pub volume: Option<Volume>,
    pub leader_priority: i32,
}

impl Machine {
    pub(super) fn new(volume: Option<Volume>) -> Self {
        Self {
            disk: Preload::new(),
            clock: ShiftedClock::new(),
            failpoints: tempfile::tempdir().unwrap(),
            directory: tempfile::tempdir().unwrap(),
            volume,
            leader_priority: 0,
        }
    }

    pub(super) fn shrink_limits(&self, rng: &mut StdRng) {
        for limit in Limit::ALL {
            let value = limit.smallest() * [1, 1, 2, 16][rng.random_range(0..4)];
            limit.shrink(self.failpoints.path(), value).unwrap();
        }
    }

    pub(super) fn data(&self) -> PathBuf {
        self.volume.as_ref().map_or(self.directory.path().into(), Volume::path).join("data")
    }

    /// The variables that put core on this machine.
    fn variables(&self) -> Settings {
        let mut variables = Settings::new();
        for (name, value) in [self.disk.with(&[]), self.clock.with(&[])].concat() {
            // Both name a library in `LD_PRELOAD`.
            let join = |first: &mut String| *first = format!("{first} {value}");
            variables.entry(name.to_owned()).and_modify(join).or_insert(value.into());
        }
        let directory = self.failpoints.path().display().to_string();
        variables.insert(failpoints::DIRECTORY.into(), directory);
        variables
    }
}

pub(super) struct Pod {
    pub name: String,
    pub core: Core,
    pub sidecar: Sidecar,
    /// The correct ones. A fault may start core with others.
    pub settings: Settings,
    /// Whether the programs are those of the last release.
    pub is_released: bool,
    /// It was emptied, and has not been ready since.
    pub is_joining: bool,
    /// Its disk was filled in this episode, so core may exit.
    pub has_had_full_disk: bool,
    /// Core has reached a point that crashes it.
    has_crashed: bool,
    /// The length of core's output when this episode began.
    earlier_output: usize,
    /// When core was last started.
    started: Instant,
    may_die_of_sigterm: bool,
    armed: BTreeMap<Failpoint, Action>,
    /// The last field, so that the volume is unmounted when no process uses it.
    pub machine: Machine,
}

/// Core and the sidecar.
fn programs(is_released: bool) -> [PathBuf; 2] {
    if is_released {
        [released_binary(), released_binary().with_file_name("metastore-sidecar")]
    } else {
        [core_binary(), sidecar_binary()]
    }
}

impl Pod {
    pub(super) fn launch(machine: Machine, mut settings: Settings, is_released: bool) -> Self {
        let [core, sidecar] = programs(is_released);
        let data = machine.data();
        std::fs::create_dir(&data).unwrap();
        let of_sidecar = machine.clock.with(&variables(&settings));
        let sidecar = Sidecar::launch_program(&sidecar, &data, &of_sidecar);
        settings.extend(machine.variables());
        settings.insert("METASTORE_LEADER_PRIORITY".into(), machine.leader_priority.to_string());
        Self {
            name: settings["METASTORE_NAME"].clone(),
            core: Core::launch_program(&core, &data, &variables(&settings)),
            sidecar,
            settings,
            is_released,
            is_joining: false,
            has_had_full_disk: false,
            has_crashed: false,
            earlier_output: 0,
            started: Instant::now(),
            may_die_of_sigterm: false,
            armed: BTreeMap::new(),
            machine,
        }
    }

    /// Sends SIGTERM. Core may die of it only if it has just started, and has no handler yet.
    pub(super) fn terminate(&mut self) {
        self.may_die_of_sigterm |= self.started.elapsed() < SIGNAL_SETUP;
        self.core.process().signal(Signal::TERM);
    }

    /// Adds settings, which the next start uses.
    pub(super) fn configure(&mut self, settings: Settings) {
        settings.iter().for_each(|(name, value)| self.core.set(name, value));
        self.settings.extend(settings);
    }

    /// Where clients reach it.
    pub(super) fn url(&self) -> String {
        self.settings["METASTORE_LISTEN_CLIENT_URLS"].clone()
    }

    /// Where the other members reach it.
    pub(super) fn peer_url(&self) -> String {
        self.settings["METASTORE_INITIAL_ADVERTISE_PEER_URLS"].clone()
    }

    /// The status of one of the sidecar's probes.
    pub(super) async fn probe(&self, path: &str) -> Option<u16> {
        Some(http::get(&self.sidecar.address(), path).await.ok()?.status)
    }

    pub(super) fn start_core(&mut self) {
        self.has_crashed = false;
        self.started = Instant::now();
        self.may_die_of_sigterm = false;
        self.core.launch_again();
    }

    pub(super) fn start_sidecar(&mut self) {
        let [_, sidecar] = programs(self.is_released);
        self.sidecar.launch_again(&sidecar);
    }

    fn kill_both(&mut self) {
        self.core.kill();
        self.sidecar.process().kill();
    }

    /// Both programs end, and what they have not synced is lost.
    pub(super) fn cut_power(&mut self) {
        // A running core would see errors of its disk, which a power cut does not cause.
        self.core.pause();
        self.machine.volume.as_ref().expect("a volume").cut_power();
        self.kill_both();
        self.machine.volume.as_ref().expect("a volume").remount();
    }

    /// Starts the member again without its data.
    pub(super) fn wipe(&mut self) {
        self.kill_both();
        let data = self.machine.data();
        std::fs::remove_dir_all(&data).unwrap();
        std::fs::create_dir(&data).unwrap();
        self.machine.volume.iter().for_each(Volume::sync);
        self.is_joining = true;
        self.start_core();
        self.start_sidecar();
    }

    /// Core has been stopped. The next start uses the programs under test.
    pub(super) async fn upgrade(&mut self) {
        self.sidecar.process().stop().await;
        self.is_released = false;
        self.core.set_program(&core_binary());
        self.start_sidecar();
    }

    pub(super) fn arm(&mut self, point: Failpoint, action: Action) {
        // A second action would hide whether the first one has fired.
        if let Entry::Vacant(entry) = self.armed.entry(point) {
            entry.insert(action);
            point.arm(self.failpoints(), action).unwrap();
        }
    }

    /// A point may still fire at this moment, so it is forgotten only by [`Self::end_episode`].
    pub(super) fn disarm(&self) {
        self.armed.keys().for_each(|point| point.disarm(self.failpoints()));
    }

    /// The member has recovered, so the faults of this episode explain nothing that follows. Fails
    /// if a program has panicked.
    pub(super) fn end_episode(&mut self) {
        self.armed.clear();
        self.is_joining = false;
        self.has_had_full_disk = false;
        let output = self.core.output();
        self.earlier_output = output.len();
        assert_no_panic(&self.name, &output);
        assert_no_panic(&self.name, &self.sidecar.output());
    }

    pub(super) fn voluntary_transfers(&self) -> usize {
        self.core.output().matches("this member transfers the leadership, because").count()
    }

    /// Whether core has lagged behind the leader's log in this episode.
    pub(super) fn has_needed_snapshot(&self) -> bool {
        let last = self.core.output().rfind("fetches a snapshot from the leader");
        last.is_some_and(|position| position >= self.earlier_output)
    }

    /// The points that have fired since the last call.
    pub(super) fn take_reached(&mut self) -> Vec<(Failpoint, Action)> {
        let directory = self.failpoints().to_owned();
        let reached = self.armed.extract_if(.., |point, _| point.take_reached(&directory));
        let reached: Vec<_> = reached.collect();
        self.has_crashed |= reached.iter().any(|(_, action)| *action == Action::Crash);
        reached
    }

    /// Panics unless a fault explains that core has ended. Call [`Self::take_reached`] after the
    /// end.
    pub(super) fn assert_explained(&self, status: ExitStatus) {
        let is_crash = self.has_crashed && status.signal() == Some(Signal::KILL.as_raw());
        let is_full = self.has_had_full_disk && status.code() == Some(DISK_FAILED);
        let is_early = self.may_die_of_sigterm && status.signal() == Some(Signal::TERM.as_raw());
        assert!(
            is_crash || is_full || is_early,
            "core of {} has ended by itself: {status}",
            self.name
        );
    }

    fn failpoints(&self) -> &Path {
        self.machine.failpoints.path()
    }
}

pub(super) fn assert_no_panic(name: &str, output: &str) {
    let panic = output.find("panicked at").map(|start| &output[start..]);
    let lines: Vec<_> = panic.unwrap_or_default().lines().take(3).collect();
    assert!(lines.is_empty(), "{name} has {}", lines.join("\n"));
}
