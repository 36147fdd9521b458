//! All that exists in a run, and the true time.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use metastore_backups::{Entry, HostClock, Repository};
use metastore_settings::BackupSettings;
use metastore_sidecar::backup::{Backup, Context, Task};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::bucket::Bucket;

/// 2026-03-02
pub(crate) const START_MS: i64 = 1_772_409_600_000;
pub(crate) const CLUSTER_ID: u64 = 0xc1;

pub(crate) type Counts = BTreeMap<&'static str, u64>;

pub(crate) struct World {
    pub rng: StdRng,
    origin: Instant,
    /// The true time.
    pub now_ms: i64,
    /// How far the clock is ahead that all hosts and the object store share.
    pub shared_skew_ms: i64,
    /// A restore may have read the clocks before they were corrected.
    pub shared_skew_before_restore_ms: i64,
    /// By index, the true time of the last checkpoint that had it.
    pub checkpoints_ms: BTreeMap<u64, i64>,
    pub settings: BackupSettings,
    /// All have the same cluster id. They begin as copies of a member's volume.
    pub clusters: Vec<Cluster>,
    pub pods: Vec<Pod>,
    /// Whether each process is alive. The requests of one that has crashed have no effect.
    pub processes: Vec<bool>,
    pub bucket: Bucket,
    /// The kinds of faults that this run has.
    pub faults: Vec<&'static str>,
    /// When a cluster last stopped for good.
    pub lost_ms: i64,
    pub is_calm: bool,
    /// The requests that are under way.
    pub depth: usize,
    pub is_restoring: bool,
    pub counts: Counts,
    pub is_traced: bool,
}

/// One history.
#[derive(Clone, Default)]
pub(crate) struct Cluster {
    /// Entry `n` is at `n - 1`.
    pub log: Vec<Committed>,
    /// The pod that leads.
    pub leader: Option<usize>,
    pub term: u64,
    pub is_lost: bool,
}

#[derive(Clone)]
pub(crate) struct Committed {
    pub entry: Entry,
    pub true_ms: i64,
    /// Stands for all keys after the entry.
    pub state: u64,
    /// The leader's clock was wrong, and it had no other one to compare with.
    pub is_mislabelled: bool,
    /// How far the shared clock was ahead.
    pub shared_skew_ms: i64,
}

#[derive(Default)]
pub(crate) struct Pod {
    pub cluster: usize,
    pub id: u64,
    pub boot_id: u64,
    pub is_up: bool,
    pub is_cut_off: bool,
    /// The oldest entry of its log, and the last applied one.
    pub first: u64,
    pub applied: u64,
    /// How far its clock is ahead.
    pub skew_ms: i64,
    /// How far the object store's clock is ahead of the true time, as its core was told.
    pub store_skew_ms: Option<i64>,
    pub sidecar: Option<Sidecar>,
}

pub(crate) struct Sidecar {
    pub process: usize,
    pub context: Arc<Context>,
    pub repository: Repository,
    /// `None` while it takes a step.
    pub task: Option<Task>,
    /// One that has not begun.
    pub backup: Option<Backup>,
    pub backup_ended: Option<bool>,
}

thread_local! {
    static WORLD: RefCell<Option<World>> = const { RefCell::new(None) };
}

/// `change` must not call the code under test, which calls this function.
pub(crate) fn with<T>(change: impl FnOnce(&mut World) -> T) -> T {
    WORLD.with_borrow_mut(|world| change(world.as_mut().unwrap()))
}

pub(crate) fn begin(seed: u64, settings: BackupSettings, is_traced: bool) {
    WORLD.set(Some(World {
        rng: StdRng::seed_from_u64(seed),
        origin: Instant::now(),
        now_ms: START_MS,
        shared_skew_ms: 0,
        shared_skew_before_restore_ms: 0,
        checkpoints_ms: BTreeMap::new(),
        settings,
        clusters: Vec::new(),
        pods: Vec::new(),
        processes: Vec::new(),
        bucket: Bucket::default(),
        faults: Vec::new(),
        lost_ms: 0,
        is_calm: false,
        depth: 0,
        is_restoring: false,
        counts: Counts::new(),
        is_traced,
    }));
}

impl World {
    /// The time on a host whose own clock has no fault.
    pub(crate) fn shown_ms(&self) -> i64 {
        self.now_ms + self.shared_skew_ms
    }

    pub(crate) fn one_in(&mut self, count: u32) -> bool {
        self.rng.random_ratio(1, count)
    }

    pub(crate) fn pick<T: Clone>(&mut self, all: &[T]) -> Option<T> {
        (!all.is_empty()).then(|| all[self.rng.random_range(0..all.len())].clone())
    }

    pub(crate) fn has(&self, fault: &str) -> bool {
        self.faults.contains(&fault)
    }

    pub(crate) fn count(&mut self, what: &'static str, detail: impl std::fmt::Debug) {
        *self.counts.entry(what).or_default() += 1;
        self.trace(format_args!("{what} {detail:?}"));
    }

    pub(crate) fn trace(&self, line: std::fmt::Arguments<'_>) {
        if self.is_traced {
            eprintln!("{} {}{line}", self.now_ms, "  ".repeat(self.depth));
        }
    }

    pub(crate) fn pods_of(&self, cluster: usize) -> Vec<usize> {
        (0..self.pods.len()).filter(|it| self.pods[*it].cluster == cluster).collect()
    }

    pub(crate) fn living(&self) -> Vec<usize> {
        (0..self.clusters.len()).filter(|it| !self.clusters[*it].is_lost).collect()
    }

    pub(crate) fn new_process(&mut self) -> usize {
        self.processes.push(true);
        self.processes.len() - 1
    }
}

/// That of a pod, or else the operator's.
pub(crate) struct Clock(pub Option<usize>);

impl HostClock for Clock {
    fn monotonic(&self) -> Instant {
        with(|world| world.origin + Duration::from_millis((world.now_ms - START_MS) as u64))
    }

    fn unix_ms(&self) -> i64 {
        with(|world| world.shown_ms() + self.0.map_or(0, |pod| world.pods[pod].skew_ms))
    }

    fn sleep(&self, time: Duration) {
        crate::run::meanwhile(time.as_millis() as i64);
    }
}
