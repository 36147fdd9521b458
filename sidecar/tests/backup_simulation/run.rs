//! One run: minutes of writes and faults, and then calm.

use std::sync::Arc;
use std::time::Duration;

use metastore_backups::{Location, Recipients, Retention};
use metastore_settings::BackupSettings;
use metastore_sidecar::backup::{BackupMetrics, BackupState, Context, Reporter, Task, Urgency};
use rand::RngExt;
use tokio::sync::watch;

use crate::bucket::connect;
use crate::member::Core;
use crate::world::{self, CLUSTER_ID, Cluster, Counts, Pod, START_MS, Sidecar, with};
use crate::{checks, faults};

pub(crate) const KEEP_LOG: Duration = Duration::from_secs(150);
const INTERVAL: Duration = Duration::from_secs(45);
const FAULTY_MS: i64 = 400_000;
/// Longer than a rival takes to count as silent, a lock to expire, and a restore to trust the
/// silence.
const CALM_MS: i64 = 150_000;
const TICK_MS: i64 = 1000;
const DEPTH_MAX: usize = 3;

fn settings() -> BackupSettings {
    BackupSettings {
        url: Location::parse("s3://bucket/prefix").ok(),
        interval: INTERVAL,
        log_interval: Duration::from_secs(10),
        keep: Retention { hourly: 0, daily: 0, weekly: 0, log: KEEP_LOG, interval: INTERVAL },
        recipients: Recipients::default(),
        identity_file: None,
    }
}

pub(crate) fn run(seed: u64, is_traced: bool) -> Counts {
    world::begin(seed, settings(), is_traced);
    with(|world| {
        world.faults = faults::KINDS.into_iter().filter(|_| world.rng.random_ratio(1, 3)).collect();
        // With both wrong, no clock would be right.
        if world.has("wrong clock") || world.has("wrong clock of the store") {
            world.faults.retain(|it| *it != "wrong shared clock");
        }
        if world.has("wrong clock of the store") && !world.has("wrong clock") && world.one_in(2) {
            world.bucket.skew_ms = world.pick(&[-300_000, 300_000]).unwrap();
            world.count("wrong clock of the store", world.bucket.skew_ms);
        }
        world.trace(format_args!("faults: {:?}", world.faults));
        world.clusters.push(Cluster::default());
        for _ in 0..world.pick(&[1, 3, 3]).unwrap() {
            let (id, boot_id) = world.rng.random();
            world.pods.push(Pod {
                id,
                boot_id,
                is_up: true,
                first: 1,
                applied: 1,
                ..Pod::default()
            });
        }
        world.replicate(0);
    });
    while with(|world| world.now_ms) < START_MS + FAULTY_MS {
        tick(TICK_MS);
    }
    let calm_since_ms = with(|world| {
        world.trace(format_args!("the faults end"));
        world.is_calm = true;
        world.bucket.down_until_ms = 0;
        world.now_ms
    });
    // The lock of a crashed retention run stops backups for five minutes.
    let is_locked = || with(|world| world.bucket.objects.keys().any(|it| it.ends_with(".prune")));
    let calm_ms = if is_locked() { 300_000 + CALM_MS } else { CALM_MS };
    while with(|world| world.now_ms) < calm_since_ms + calm_ms {
        tick(TICK_MS);
    }
    checks::at_the_end();
    with(|world| std::mem::take(&mut world.counts))
}

/// Time passes for a program that waits, and the others run.
pub(crate) fn meanwhile(time_ms: i64) {
    let until_ms = with(|world| {
        world.depth += 1;
        world.now_ms + time_ms
    });
    while let left_ms @ 1.. = until_ms - with(|world| world.now_ms) {
        if with(|world| world.depth > DEPTH_MAX) {
            with(|world| world.now_ms = until_ms);
        } else {
            tick(left_ms.min(TICK_MS));
        }
    }
    with(|world| world.depth -= 1);
}

fn tick(time_ms: i64) {
    let (pods, checks) = with(|world| {
        world.now_ms += time_ms;
        // A short tick has the same chance of a fault, so that many hit a request.
        if !world.is_calm && world.one_in(20) {
            world.fault();
        }
        world.heal();
        for cluster in world.living() {
            world.replicate(cluster);
            let is_quiet = (world.now_ms / 40_000 + cluster as i64) % 3 == 0;
            if !is_quiet && world.one_in(2) {
                world.append(cluster, true);
            }
        }
        let is_after_a_loss = world.now_ms < world.lost_ms + 30_000;
        (
            world.pods.len(),
            !world.is_restoring && world.one_in(if is_after_a_loss { 5 } else { 25 }),
        )
    });
    for pod in 0..pods {
        start_sidecar(pod);
        step_sidecar(pod);
        run_backup(pod);
    }
    if checks {
        checks::a_listed_moment();
    }
}

fn start_sidecar(pod: usize) {
    let Some((process, settings, tag)) = with(|world| {
        let is_due = world.pods[pod].is_up && world.pods[pod].sidecar.is_none() && world.one_in(2);
        is_due.then(|| (world.new_process(), world.settings.clone(), world.rng.random()))
    }) else {
        return;
    };
    let state = watch::Sender::new(BackupState::new(&settings));
    let report = Reporter { state, metrics: BackupMetrics::default() };
    let member = Arc::new(Core { pod, process });
    let retention = <_>::default();
    let context =
        Arc::new(Context { settings, member, keep_from: 0.into(), tag, report, retention });
    let repository = connect(process, Some(pod), "prefix");
    let task = Some(Task::new(Arc::clone(&context), repository.archive(CLUSTER_ID)));
    let sidecar = Sidecar { process, context, repository, task, backup: None, backup_ended: None };
    with(|world| {
        world.trace(format_args!("process {process} is the sidecar of pod {pod}"));
        world.pods[pod].sidecar = Some(sidecar);
    });
}

/// Changes the sidecar of a pod, unless its process has crashed meanwhile.
fn unless_crashed(pod: usize, process: usize, change: impl FnOnce(&mut Sidecar)) {
    with(|world| world.pods[pod].sidecar.as_mut().filter(|it| it.process == process).map(change));
}

fn step_sidecar(pod: usize) {
    let Some((mut task, ended, process, clocks, own)) = with(|world| {
        let own = world.own(pod);
        let sidecar = world.pods[pod].sidecar.as_mut()?;
        let clocks = Arc::clone(sidecar.repository.clocks());
        Some((sidecar.task.take()?, sidecar.backup_ended.take(), sidecar.process, clocks, own))
    }) else {
        return;
    };
    if let Some(has_succeeded) = ended {
        task.backup_ended(has_succeeded);
    }
    let backup = task.step(&own, Urgency::Scheduled).backup;
    let store_ms = clocks.store_ms();
    with(|world| {
        if let Some(store_ms) = store_ms.filter(|_| world.processes[process]) {
            world.pods[pod].store_skew_ms = Some(store_ms - world.now_ms);
        }
    });
    unless_crashed(pod, process, |sidecar| {
        sidecar.task = Some(task);
        sidecar.backup = backup.or(sidecar.backup.take());
    });
    checks::the_page(pod);
}

fn run_backup(pod: usize) {
    let taken = with(|world| {
        let sidecar = world.pods[pod].sidecar.as_mut()?;
        Some((sidecar.backup.take()?, sidecar.process))
    });
    if let Some((backup, process)) = taken {
        let has_succeeded = backup.run();
        unless_crashed(pod, process, |sidecar| sidecar.backup_ended = Some(has_succeeded));
        with(|world| world.after_a_backup(pod));
    }
}
