//! The thread `upkeep`. In each round, once a second, it measures the disk, flushes the store if
//! that is due, tells the replica which log entries are durable in the store, and asks the thread
//! `reclaim` to free disk space.

use std::sync::Arc;
use std::time::Duration;

use metastore_domain::Fault;
use metastore_messages::failpoints::Limit;
use parking_lot::{Condvar, Mutex};
use tokio::sync::{mpsc, watch};

use super::reclaim::{self, Reclamation};
use crate::api::{Context, Freed};
use crate::clock;
use crate::replica::{Input, Level, MemberStatus};
use crate::server::threads::spawn;
use crate::store::Store;

const INTERVAL: Duration = Duration::from_secs(1);
/// Core warns if no sidecar has called for this long, because core does not compact by itself.
const NO_SIDECAR_MS: i64 = 10 * 60 * 1000;

/// Wakes and stops the thread.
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
        reclamation: reclaim::start(context, store.clone(), freed, faults.clone())?,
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
        self.store.engine().tune();
        self.warn_if_no_sidecar();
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
        self.flushes.durable = durable.applied;
        self.report_durable(durable.applied);
        // Without space for a flush, there is no space to rewrite files either.
        if is_reclaim_due && has_flushed {
            self.reclamation.begin(durable.compacted);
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
        let is_report_due = index > self.reported_durable || status.stored_log.is_holding();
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

/// The store is flushed when a restart would have to replay more entries than this. A restart
/// applies about 100,000 entries a second.
const REPLAY_MAX: u64 = 50_000;
/// The store is flushed when a restart would have to read more bytes of the log than this. The
/// limit is needed because entries that change nothing do not fill RocksDB's memtables.
const REPLAY_BYTES_MAX: u64 = 256 << 20;
/// The limit in place of [`REPLAY_BYTES_MAX`] while free space is low: the log frees its space
/// only after a flush.
const LOW_DISK_REPLAY_BYTES_MAX: u64 = 2 << 20;

/// Decides when rows are flushed to files.
///
/// The store flushes by itself when its memory is full. But a restart applies again all entries
/// whose rows were not flushed, and small entries fill the memory slowly. So core flushes earlier.
pub(super) struct Flushes {
    status: Arc<MemberStatus>,
    /// The index of the last entry whose rows are flushed. A restart replays the entries after it.
    pub durable: u64,
    /// A sample of the applied index. When this index has become durable, `sampled_bytes` becomes
    /// `flushed_bytes`, and a new sample is taken.
    sampled_index: u64,
    /// The bytes of all entries that were applied up to `sampled_index`.
    sampled_bytes: u64,
    /// A lower bound for the bytes of the entries whose rows are flushed.
    flushed_bytes: u64,
    /// The number of live keys in the last round.
    keys: i64,
    /// The decrease in the number of keys, summed over the rounds since a flush was last due.
    deleted_keys: u64,
    /// Whether the disk was low in the last round.
    was_low: bool,
}

impl Flushes {
    pub(crate) fn new(status: Arc<MemberStatus>, durable: u64) -> Self {
        let keys = status.keys();
        Self {
            status,
            durable,
            sampled_index: 0,
            sampled_bytes: 0,
            flushed_bytes: 0,
            keys,
            deleted_keys: 0,
            was_low: false,
        }
    }

    /// Updates the counters, and returns whether the store should be flushed now. It must be called
    /// once in each round.
    fn plan_round(&mut self) -> bool {
        let is_replay_long = self.check_replay_length();
        if is_replay_long {
            self.deleted_keys = 0;
        }
        let has_become_low = self.check_became_low();
        has_become_low || is_replay_long
    }

    /// Bytes of the entries that the log must keep until the next flush.
    fn replay_bytes(&self) -> u64 {
        self.status.applied_bytes() - self.flushed_bytes
    }

    /// Updates the counters, and returns whether a replay would be long: more than 50,000 entries
    /// or 256 MiB are not flushed, or the number of keys fell by more than 50,000.
    fn check_replay_length(&mut self) -> bool {
        let previous_keys = std::mem::replace(&mut self.keys, self.status.keys());
        self.deleted_keys += previous_keys.saturating_sub(self.keys).max(0).cast_unsigned();
        let applied = self.status.applied_index();
        let bytes = self.status.applied_bytes();
        if self.durable >= self.sampled_index {
            self.flushed_bytes = self.sampled_bytes;
            self.sampled_index = applied;
            self.sampled_bytes = bytes;
        }
        let entries_max = Limit::UnflushedEntries.or(REPLAY_MAX as usize) as u64;
        // `check_became_low` runs later, so this uses the disk's level of the previous round.
        let bytes_max = if self.was_low { LOW_DISK_REPLAY_BYTES_MAX } else { REPLAY_BYTES_MAX };
        applied.saturating_sub(self.durable) > entries_max
            || self.deleted_keys > REPLAY_MAX
            || self.replay_bytes() > bytes_max
    }

    /// Records whether disk space is low, and returns whether it has become low since the last
    /// round. The store is then flushed while some space is left.
    fn check_became_low(&mut self) -> bool {
        let is_low = self.status.space.level() == Level::Low;
        let was_low = std::mem::replace(&mut self.was_low, is_low);
        is_low && !was_low
    }
}
