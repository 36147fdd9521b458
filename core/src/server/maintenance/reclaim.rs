//! The thread `reclaim`, which frees the disk space of compacted history by making RocksDB rewrite
//! files. That may take long, so it has its own thread.
//!
//! *Compaction* has etcd's meaning here: it makes the history below a revision unreadable, but
//! frees no space. What RocksDB calls a compaction is called *rewriting files*.
//!
//! A *run* frees the space up to one revision. The thread `upkeep` decides when a run is due
//! (`reclaim_plan.rs`), and describes it in an [`Assignment`]. Between runs, the thread `reclaim`
//! counts the keys that compactions have removed, and merges small files.
//!
//! A *thorough* run also frees the space of deleted rows, and space that takes much work to free.

use std::mem::replace;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use metastore_domain::Fault;
use tokio::sync::watch;

use crate::api::Freed;
use crate::api::telemetry::metrics::Metrics;
use crate::clock;
use crate::replica::{Level, MemberStatus};
use crate::store::state::StateRow;
use crate::store::{Column, Pressure, Store, Thoroughness};

/// How often the thread `reclaim` looks for small files and for RocksDB's tombstones.
const TIDY_INTERVAL: Duration = Duration::from_secs(2);

/// What the next run must do, and how the last run has ended. The threads `upkeep` and `reclaim`
/// share it.
#[derive(Debug)]
pub(super) struct Assignment {
    /// A run is to start. Otherwise `reclaim` only counts compacted keys and tidies files.
    pub is_due: AtomicBool,
    /// The history up to this revision is to be reclaimed.
    pub revision: AtomicI64,
    /// The bytes of all compacted history when the run was assigned.
    pub compacted_bytes: AtomicI64,
    /// The number of defragmentations that clients had requested when the run was assigned.
    pub requested_defragmentations: AtomicU64,
    /// The next run is to be thorough, because space is short. A defragmentation is always
    /// thorough.
    pub is_thorough: AtomicBool,
    /// Disk space is short, or a client waits for the space. The run then waits at most a minute
    /// for readers that still use the compacted history.
    pub is_urgent: AtomicBool,
    /// The `compacted_bytes` of the last successful run.
    pub reclaimed_bytes: AtomicI64,
    /// A run, or the flush before it, failed for lack of disk space. `upkeep` must try again.
    pub must_repeat: AtomicBool,
}

impl Assignment {
    /// Tells the waiting clients that there is no space, and makes the thread `upkeep` try again.
    pub(super) fn note_no_space(&self, freed: &watch::Sender<Freed>) {
        self.must_repeat.store(true, Ordering::Release);
        freed.send_modify(|it| it.lacks_space = true);
    }
}

/// The values of the [`Assignment`] with which one run starts.
#[derive(Clone, Copy)]
struct Run {
    revision: i64,
    compacted_bytes: i64,
    requested_defragmentations: u64,
    /// Whether a requested defragmentation is not completed yet, so that a client waits for it.
    is_defragmentation: bool,
}

pub(super) struct Thread {
    pub store: Store,
    pub metrics: Arc<Metrics>,
    /// The state of the store when the compacted keys were last counted.
    pub counted_state: StateRow,
    pub status: Arc<MemberStatus>,
    pub assignment: Arc<Assignment>,
    /// Tells the clients that wait for space how much has been freed.
    pub freed: watch::Sender<Freed>,
}

impl Thread {
    /// Works at each wake-up and after each [`TIDY_INTERVAL`], until the sender is dropped.
    pub(super) fn serve(&mut self, wake_ups: &Receiver<()>) -> Result<(), Fault> {
        while wake_ups.recv_timeout(TIDY_INTERVAL) != Err(RecvTimeoutError::Disconnected) {
            self.tidy_files()?;
            let due_run = self.take_due_run();
            // A run removes the rows that are counted here. Its revision is therefore fixed first,
            // so that the count covers every compaction up to that revision.
            self.count_compacted_keys()?;
            if let Some(run) = due_run {
                self.reclaim_and_report(run)?;
            }
        }
        Ok(())
    }

    /// Returns the run that is due, if any, and clears `is_due`.
    fn take_due_run(&self) -> Option<Run> {
        let assignment = &self.assignment;
        // `Reclamation::assign_run` may be writing these four values right now. It writes `is_due`
        // last, so reading that first ensures that the other values are those of the due run, or
        // newer.
        let is_due = assignment.is_due.swap(false, Ordering::AcqRel);
        let compacted_bytes = assignment.compacted_bytes.load(Ordering::Acquire);
        let requested_defragmentations =
            assignment.requested_defragmentations.load(Ordering::Acquire);
        let is_defragmentation =
            requested_defragmentations > self.freed.borrow().completed_defragmentations;
        // `assign_run` writes `revision` first, so reading it last ensures that it is at least as
        // new as the two counts. Otherwise the run could report a defragmentation as completed
        // after it has reclaimed only up to an older revision.
        let revision = assignment.revision.load(Ordering::Acquire);
        let run = Run { revision, compacted_bytes, requested_defragmentations, is_defragmentation };
        is_due.then_some(run)
    }

    /// Performs `run`, and tells the waiting clients and the thread `upkeep` how it has ended.
    fn reclaim_and_report(&self, run: Run) -> Result<(), Fault> {
        let Run { revision, compacted_bytes, requested_defragmentations, is_defragmentation } = run;
        let began_ms = clock::monotonic_ms();
        // A request for a thorough run that comes after this swap applies to the next run.
        let is_thorough =
            self.assignment.is_thorough.swap(false, Ordering::AcqRel) || is_defragmentation;
        let outcome = self.reclaim(revision, is_thorough);
        if outcome.is_err() {
            // The run that repeats this one must be as thorough.
            self.assignment.is_thorough.fetch_or(is_thorough, Ordering::AcqRel);
        }
        self.status.update(|state| state.reclaiming_since = None);
        match outcome {
            Ok(()) => {
                self.assignment.reclaimed_bytes.store(compacted_bytes, Ordering::Release);
                self.freed.send_modify(|freed| {
                    freed.revision = revision;
                    freed.completed_defragmentations = requested_defragmentations;
                });
                let took_ms = clock::monotonic_ms() - began_ms;
                self.metrics.store.reclaim_ms.observe(took_ms as f64);
                tracing::info!(revision, took_ms, "the space of compacted history is reclaimed");
            }
            // This is not fatal, because no write of a client has failed. If RocksDB cannot recover
            // by itself, the next write reports that.
            Err(fault) if fault.is_disk_full() => {
                tracing::warn!("no space to reclaim compacted history, core tries again: {fault}");
                self.assignment.note_no_space(&self.freed);
            }
            Err(fault) => return Err(fault),
        }
        Ok(())
    }

    /// While disk space is plentiful, rewrites files to drop RocksDB's tombstones (its markers of
    /// deleted rows), and merges small files. It stops merging when a run is due.
    fn tidy_files(&self) -> Result<(), Fault> {
        let engine = self.store.engine();
        let has_space = || self.status.space.level() == Level::Ample;
        if has_space() {
            engine.compact_tombstones(Column::LeaseKeys)?;
        }
        while has_space() {
            let has_merged = engine.merge_small_files();
            if !has_merged || self.assignment.is_due.load(Ordering::Acquire) {
                break;
            }
        }
        Ok(())
    }

    /// Adds the keys that compactions have removed since the last call to the metrics.
    fn count_compacted_keys(&mut self) -> Result<(), Fault> {
        let (rows, state) = self.store.compacted_rows(&self.counted_state)?;
        let previous = replace(&mut self.counted_state, state);
        if state.compacted > previous.compacted {
            self.metrics.store.compacted_keys.inc_by(rows);
            self.metrics.store.compacted_at.set(clock::unix_ms() / 1000);
        }
        Ok(())
    }

    fn reclaim(&self, revision: i64, is_thorough: bool) -> Result<(), Fault> {
        let how = if is_thorough { Thoroughness::Thorough } else { Thoroughness::Thrifty };
        let pressure = || Pressure {
            is_urgent: self.assignment.is_urgent.load(Ordering::Acquire),
            free_bytes: self.status.space.left_for_growth(),
        };
        // The sidecar tolerates a slow member while it reclaims space. So the status is set only
        // when the work begins, and not while the run waits for readers.
        let mark_reclaiming =
            || self.status.update(|state| state.reclaiming_since = Some(clock::monotonic_ms()));
        self.store.reclaim_under_pressure(pressure, mark_reclaiming, revision, how)?;
        if is_thorough {
            mark_reclaiming();
            self.store.engine().reclaim_deleted()?;
        }
        Ok(())
    }
}
