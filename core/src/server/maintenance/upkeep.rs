//! The thread `upkeep`. In each round, once a second, it measures the disk, flushes the store if
//! that is due, tells the replica which log entries are durable in the store, and asks the thread
//! `reclaim` to free disk space.

use std::sync::Arc;
use std::time::Duration;

use metastore_domain::Fault;
use parking_lot::{Condvar, Mutex};
use tokio::sync::{mpsc, watch};

use super::flushes::Flushes;
use super::reclaim_plan::{self, Reclamation};
use crate::api::{Context, Freed};
use crate::clock;
use crate::replica::{Input, Level};
use crate::server::threads::spawn;
use crate::store::Store;

const INTERVAL: Duration = Duration::from_secs(1);
/// Core warns if no sidecar has called for this long, because core does not compact by itself.
const NO_SIDECAR_MS: i64 = 10 * 60 * 1000;

/// The handle with which other threads wake and stop the thread `upkeep`.
#[derive(Debug, Default)]
pub(crate) struct Upkeep {
    requests: Mutex<Requests>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct Requests {
    is_woken: bool,
    stop: bool,
}

impl Upkeep {
    /// Begins a round now: after a compaction there is space to reclaim, and after a large delete
    /// a flush may be due.
    pub(crate) fn wake(&self) {
        self.requests.lock().is_woken = true;
        self.changed.notify_one();
    }

    pub(crate) fn stop(&self) {
        self.requests.lock().stop = true;
        self.changed.notify_one();
    }

    /// Waits for the next round. Returns `false` if the thread is to end.
    fn wait(&self) -> bool {
        let mut requests = self.requests.lock();
        if !requests.stop && !requests.is_woken {
            self.changed.wait_for(&mut requests, INTERVAL);
        }
        requests.is_woken = false;
        !requests.stop
    }
}

/// Starts this thread and the thread `reclaim`.
pub(crate) fn start(
    context: &Arc<Context>,
    store: Store,
    freed: watch::Sender<Freed>,
    faults: mpsc::Sender<Fault>,
) -> Result<Arc<Upkeep>, Fault> {
    let upkeep = Arc::new(Upkeep::default());
    let durable = store.durable()?.applied;
    let mut rounds = Rounds {
        flushes: Flushes::new(Arc::clone(&context.replica.status), durable),
        reclamation: reclaim_plan::start(context, store.clone(), freed, faults.clone())?,
        context: Arc::clone(context),
        store,
        reported_durable: 0,
        has_warned_of_no_sidecar: false,
    };
    rounds.probe_store_and_disk()?;
    let shared = Arc::clone(&upkeep);
    spawn("upkeep".to_owned(), move || {
        while shared.wait() {
            if let Err(fault) = rounds.round() {
                drop(faults.blocking_send(fault));
                return;
            }
        }
    })?;
    Ok(upkeep)
}

struct Rounds {
    context: Arc<Context>,
    store: Store,
    flushes: Flushes,
    reclamation: Reclamation,
    /// The last durable index that was reported to the replica, which may truncate its log up to
    /// there.
    reported_durable: u64,
    has_warned_of_no_sidecar: bool,
}

impl Rounds {
    fn round(&mut self) -> Result<(), Fault> {
        self.probe_store_and_disk()?;
        // The engine's cache and memtables follow the amount of data.
        self.store.engine().tune();
        self.warn_if_no_sidecar();
        // Compacted history and the unflushed part of the log will give their space back.
        let reclaimable = self.reclamation.history_disk_bytes() + self.flushes.replay_bytes();
        self.context.replica.status.space.note_reclaimable(reclaimable);
        self.reclamation.follow_compaction();

        let is_reclaim_due = self.reclamation.plan_round();
        let is_flush_due = self.flushes.plan_round();
        let mut has_flushed = false;
        if is_flush_due || is_reclaim_due {
            // A flush or a rewrite needs space for new files before old files are deleted, so the
            // disk's reserve is released if necessary.
            self.context.replica.quota.make_space();
            has_flushed = self.flush()?;
        }

        let durable = self.store.durable()?;
        self.flushes.set_durable(durable.applied);
        self.report_durable(durable.applied);
        // Without space for a flush, there is no space to rewrite files either.
        if is_reclaim_due && has_flushed {
            self.reclamation.assign_run(durable.compacted);
        }
        Ok(())
    }

    /// Tells the replica that it may truncate its log up to `index`.
    fn report_durable(&mut self, index: u64) {
        let status = &self.context.replica.status;
        // While a repair fetches a snapshot, the log must not be truncated, unless disk space is
        // short.
        let repair_needs_log = status.state().holds_log && status.space.level() == Level::Ample;
        // The report is repeated if the last truncation kept entries that backups still needed.
        let backups_held_entries = status.stored_log.has_deferred_truncation();
        let is_report_due = index > self.reported_durable || backups_held_entries;
        if repair_needs_log || !is_report_due {
            return;
        }
        // The inbox refuses this input only when the member is stopping.
        let queued = self.context.replica.inbox.put(Input::Durable { index });
        if queued.is_ok() {
            self.reported_durable = index;
        }
    }

    /// Flushes the store if the disk has free space, and returns whether it did. Otherwise the rows
    /// stay in memory, and the next round tries again.
    fn flush(&self) -> Result<bool, Fault> {
        // A flush that fails ends the member, because RocksDB takes no writes after it.
        let has_space = self.context.replica.status.space.free() > 0;
        if has_space {
            self.store.engine().flush()?;
            self.reclamation.note_space();
        } else {
            self.reclamation.note_no_space();
        }
        Ok(has_space)
    }

    /// Reads a key, measures the disk, and records both in the member's status.
    fn probe_store_and_disk(&self) -> Result<(), Fault> {
        let context = &self.context;
        // The key need not exist: only the success of the read matters.
        let read = context.replica.reader.get(b"\0");
        context.replica.status.set_local_read(read.is_ok(), clock::monotonic_ms());
        read?;
        // The default quota is raised if the volume has grown.
        context.replica.quota.follow_volume();
        context.replica.quota.check_disk();
        Ok(())
    }

    fn warn_if_no_sidecar(&mut self) {
        let silent_ms = clock::monotonic_ms() - self.context.replica.status.admin_called_at();
        if !self.has_warned_of_no_sidecar && silent_ms > NO_SIDECAR_MS {
            self.has_warned_of_no_sidecar = true;
            tracing::warn!(
                "no sidecar has called for ten minutes, so history is not compacted and grows; \
                 start the sidecar, or compact with etcdctl"
            );
        }
    }
}
