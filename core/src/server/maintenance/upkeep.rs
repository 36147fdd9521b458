//! The thread `upkeep`: each second it measures the disk, flushes rows if that is due, tells the
//! raft log which entries are not needed any more, and has space reclaimed.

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
/// Core does not compact by itself. If no sidecar has called for ten minutes, the log says so.
const ALONE_MS: i64 = 10 * 60 * 1000;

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
        log_knows: 0,
        has_warned: false,
    };
    rounds.check_store()?;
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
    /// The raft log was told that it need not keep the entries up to here.
    log_knows: u64,
    has_warned: bool,
}

impl Rounds {
    fn round(&mut self) -> Result<(), Fault> {
        self.check_store()?;
        self.store.engine().tune();
        self.warn_if_alone();
        let reclaimable = self.reclamation.history_disk_bytes() + self.flushes.replay_bytes();
        self.context.replica.status.space.note_reclaimable(reclaimable);
        self.reclamation.follow_compaction();

        let mut reclaims = self.reclamation.is_due();
        if self.flushes.are_due() || reclaims {
            // New files are written before old ones can go.
            self.context.replica.quota.make_space();
            // Without space for a flush, there is no space to rewrite files either.
            reclaims &= self.flush()?;
        }

        let durable = self.store.durable()?;
        self.flushes.durable = durable.applied;
        let input = Input::Durable { index: durable.applied };
        let status = &self.context.replica.status;
        let is_held = status.state().holds_log && status.space.level() == Level::Ample;
        let is_news = durable.applied > self.log_knows || status.stored_log.is_holding();
        // The inbox refuses this input only when the member is stopping.
        if is_news && !is_held && self.context.replica.inbox.put(input).is_ok() {
            self.log_knows = durable.applied;
        }
        if reclaims {
            self.reclamation.begin(durable.compacted);
        }
        Ok(())
    }

    /// Returns whether there was space. If not, the rows stay in memory, and the next round tries
    /// again.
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
    fn check_store(&self) -> Result<(), Fault> {
        let context = &self.context;
        let read = context.replica.reader.get(b"\0");
        context.replica.status.set_local_read(read.is_ok(), clock::monotonic_ms());
        read?;
        context.replica.quota.follow_volume();
        context.replica.quota.check_disk();
        Ok(())
    }

    fn warn_if_alone(&mut self) {
        let silent_ms = clock::monotonic_ms() - self.context.replica.status.admin_called_at();
        if !self.has_warned && silent_ms > ALONE_MS {
            self.has_warned = true;
            tracing::warn!(
                "no sidecar has called for ten minutes, so history is not compacted and grows; \
                 start the sidecar, or compact with etcdctl"
            );
        }
    }
}

/// Entries that a restart may have to apply again. It applies about 100,000 a second.
const REPLAY_MAX: u64 = 50_000;
/// Bytes of the log that a restart may have to read again. Entries that change nothing fill no
/// memory of the store.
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
    /// An earlier applied index. Once it is durable, its bytes count as flushed.
    marked_index: u64,
    /// The bytes of all entries that were applied up to `marked_index`.
    marked_bytes: u64,
    /// The bytes of entries whose rows are flushed, at least.
    flushed_bytes: u64,
    /// Live keys in the last round.
    keys: i64,
    /// By how much their number fell, summed over the rounds since a flush was last due.
    deleted: u64,
    /// Whether the disk was low in the last round.
    was_low: bool,
}

impl Flushes {
    pub(crate) fn new(status: Arc<MemberStatus>, durable: u64) -> Self {
        let keys = status.keys();
        Self {
            status,
            durable,
            marked_index: 0,
            marked_bytes: 0,
            flushed_bytes: 0,
            keys,
            deleted: 0,
            was_low: false,
        }
    }

    /// Whether rows should be flushed now. To be called once in each round.
    fn are_due(&mut self) -> bool {
        let is_replay_long = self.is_replay_long();
        if is_replay_long {
            self.deleted = 0;
        }
        self.has_become_low() || is_replay_long
    }

    /// Bytes of the entries that the log must keep until the next flush.
    fn replay_bytes(&self) -> u64 {
        self.status.applied_bytes() - self.flushed_bytes
    }

    /// Whether a replay would be long: over 50,000 entries or 256 MiB are not flushed, or the
    /// number of keys fell by over 50,000.
    fn is_replay_long(&mut self) -> bool {
        let before = std::mem::replace(&mut self.keys, self.status.keys());
        self.deleted += before.saturating_sub(self.keys).max(0).cast_unsigned();
        let applied = self.status.applied_index();
        let bytes = self.status.applied_bytes();
        if self.durable >= self.marked_index {
            self.flushed_bytes = self.marked_bytes;
            self.marked_index = applied;
            self.marked_bytes = bytes;
        }
        let entries_max = Limit::UnflushedEntries.or(REPLAY_MAX as usize) as u64;
        let bytes_max = if self.was_low { LOW_DISK_REPLAY_BYTES_MAX } else { REPLAY_BYTES_MAX };
        applied.saturating_sub(self.durable) > entries_max
            || self.deleted > REPLAY_MAX
            || self.replay_bytes() > bytes_max
    }

    /// Whether the disk has become low since the last round. Rows are flushed while there is still
    /// some space.
    fn has_become_low(&mut self) -> bool {
        let is_low = self.status.space.level() == Level::Low;
        let was_low = std::mem::replace(&mut self.was_low, is_low);
        is_low && !was_low
    }
}
