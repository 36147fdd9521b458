//! The thread `upkeep`: each second it measures the disk, flushes rows if that is due, tells the
//! raft log which entries are not needed any more, and has space reclaimed.

use std::sync::Arc;
use std::time::Duration;

use metastore_domain::Fault;
use parking_lot::{Condvar, Mutex};
use tokio::sync::{mpsc, watch};

use super::flushes::Flushes;
use super::reclaim::{self, Reclamation};
use crate::api::{Context, Freed};
use crate::clock;
use crate::replica::{Input, Level};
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
        // The inbox refuses this input only when the member is stopping.
        if (durable.applied > self.log_knows || status.stored_log.is_holding())
            && !is_held
            && self.context.replica.inbox.put(input).is_ok()
        {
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
