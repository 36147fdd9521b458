//! Frees the disk space of compacted history, by making RocksDB rewrite files. The thread `upkeep`
//! decides in each of its rounds whether that is due ([`Reclamation`]), and the thread `reclaim`
//! does the work, because it may take long. The thread `reclaim` also counts the keys that each
//! compaction has removed, and merges small files.
//!
//! A *thorough* run also frees the space of deleted rows, and space that takes much work to free.

use std::mem::replace;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;

use metastore_domain::Fault;
use metastore_domain::alarm::AlarmKind;
use tokio::sync::{mpsc, watch};

use crate::api::telemetry::metrics::Metrics;
use crate::api::{Context, Freed};
use crate::clock;
use crate::replica::{Level, MemberStatus, Unfit};
use crate::server::threads::spawn;
use crate::store::state::StateRow;
use crate::store::{Column, Pressure, Store, Thoroughness};

/// Less compacted history than this is not worth reclaiming, because reclaiming rewrites files.
const WORTH_BYTES: i64 = 16 << 20;
/// A run must also be able to free one byte for this many bytes that remain.
const KEPT_BYTES_PER_FREED_BYTE: i64 = 4;
/// The initial value of a revision that no order or client has set yet.
const NO_REVISION: i64 = -1;
/// While space is short, a thorough run starts at most this often.
const THOROUGH_MS: i64 = 5_000;
/// The factor from bytes of history to bytes on the disk. The key of a deleted version is stored in
/// up to 5 rows.
const HISTORY_COPIES: u64 = 5;
/// How often the thread looks for small files and tombstones.
const TIDY_INTERVAL: Duration = Duration::from_secs(2);

/// Returns how many bytes must be reclaimable to justify a run, if `kept_bytes` bytes remain.
/// Rewriting a file copies the rows that remain, so the threshold grows with them.
fn threshold_bytes(kept_bytes: i64) -> i64 {
    WORTH_BYTES.max(kept_bytes / KEPT_BYTES_PER_FREED_BYTE)
}

/// The current order for the thread `reclaim`, which both threads share.
#[derive(Debug)]
struct Order {
    /// Space is to be reclaimed. Otherwise the thread only counts a compaction.
    is_due: AtomicBool,
    /// The history up to this revision is to be reclaimed.
    revision: AtomicI64,
    /// The bytes of all compacted history when the order was given.
    compacted_bytes: AtomicI64,
    /// The `compacted_bytes` of the last finished order.
    reclaimed_bytes: AtomicI64,
    /// The number of defragmentations that were asked for when the order was given.
    defragmentations: AtomicU64,
    /// The next run is to be thorough, because space is short. A defragmentation is always
    /// thorough.
    is_thorough: AtomicBool,
    /// The last attempt failed for lack of disk space, and must be repeated.
    must_repeat: AtomicBool,
    /// Disk space is short, or a client waits for the space. The run then waits at most a minute
    /// for readers that still use the compacted history.
    is_urgent: AtomicBool,
}

/// Decides when space is reclaimed.
pub(super) struct Reclamation {
    context: Arc<Context>,
    order: Arc<Order>,
    wake: SyncSender<()>,
    freed: watch::Sender<Freed>,
    /// The highest revision for which a client had requested a physical compaction before this
    /// round's flush. Each request causes only one order, however long that order takes.
    requested_revision: i64,
    /// The number of defragmentations that clients had requested before this round's flush.
    requested_defragmentations: u64,
    /// The state when a lack of space last caused a thorough run: the applied index, the bytes of
    /// all compacted history, and the time on the monotonic clock.
    thorough_index: u64,
    thorough_bytes: i64,
    thorough_at_ms: i64,
    /// The compacted revision for which the thread was last woken.
    woken_for_revision: i64,
}

/// The kinds of requests that clients have made since the previous round.
struct NewRequests {
    has_physical_compaction: bool,
    has_defragmentation: bool,
}

/// Starts the thread.
pub(crate) fn start(
    context: &Arc<Context>,
    store: Store,
    freed: watch::Sender<Freed>,
    faults: mpsc::Sender<Fault>,
) -> Result<Reclamation, Fault> {
    let kept_bytes = context.replica.status.kept_history_bytes();
    let compacted_bytes = context.replica.status.compacted_history_bytes();
    let counted = store.newest().state()?;
    let order = Arc::new(Order {
        is_due: AtomicBool::new(false),
        revision: AtomicI64::new(NO_REVISION),
        // The count at the last order is not stored, so it is estimated by rounding down to a
        // multiple of the threshold. If the count restarted at each start, a member that restarts
        // often would never reclaim any space.
        compacted_bytes: AtomicI64::new(
            compacted_bytes - compacted_bytes % threshold_bytes(kept_bytes),
        ),
        reclaimed_bytes: AtomicI64::new(compacted_bytes),
        defragmentations: AtomicU64::new(0),
        is_thorough: AtomicBool::new(false),
        must_repeat: AtomicBool::new(false),
        is_urgent: AtomicBool::new(false),
    });
    // One pending wake-up is enough, because the thread then reads the newest order.
    let (wake, wake_ups) = sync_channel(1);
    let mut thread = Thread {
        store,
        metrics: Arc::clone(&context.telemetry.metrics),
        counted,
        status: Arc::clone(&context.replica.status),
        order: Arc::clone(&order),
        freed: freed.clone(),
    };
    spawn("reclaim".to_owned(), move || {
        if let Err(fault) = thread.run(&wake_ups) {
            drop(faults.blocking_send(fault));
        }
    })?;
    Ok(Reclamation {
        context: Arc::clone(context),
        order,
        wake,
        freed,
        requested_revision: NO_REVISION,
        requested_defragmentations: 0,
        thorough_index: 0,
        thorough_bytes: 0,
        thorough_at_ms: clock::monotonic_ms(),
        woken_for_revision: counted.compacted,
    })
}

impl Reclamation {
    /// Takes note of new requests from clients, updates the order's flags, and returns whether to
    /// reclaim space now. That is the case if enough history was compacted, a client waits for the
    /// space, space is short, or the last attempt failed. It must be called once in each round.
    pub(super) fn plan_round(&mut self) -> bool {
        let new_requests = self.take_new_requests();
        let status = &self.context.replica.status;
        let kept_bytes = status.kept_history_bytes();
        let compacted_bytes = status.compacted_history_bytes();
        let new_bytes = compacted_bytes - self.order.compacted_bytes.load(Ordering::Acquire);
        let is_worth_it = new_bytes > threshold_bytes(kept_bytes);

        let needs_thorough_run = self.is_thorough_run_due()
            || (new_requests.has_physical_compaction && self.is_disk_short());
        if needs_thorough_run {
            self.make_next_run_thorough(compacted_bytes);
        }

        let is_urgent = self.has_waiting_client() || self.refuses_writes() || self.is_disk_short();
        self.order.is_urgent.store(is_urgent, Ordering::Release);

        let must_repeat = self.order.must_repeat.swap(false, Ordering::AcqRel);
        let has_new_request =
            new_requests.has_defragmentation || new_requests.has_physical_compaction;
        has_new_request || is_worth_it || needs_thorough_run || must_repeat
    }

    /// Reads what clients have requested, and remembers it so that each request is new only once.
    fn take_new_requests(&mut self) -> NewRequests {
        let requests = &self.context.replica.reclaim;
        let revision = requests.wanted.load(Ordering::Acquire);
        let defragmentations = requests.defragmentations.load(Ordering::Acquire);
        let new_requests = NewRequests {
            has_physical_compaction: revision > self.requested_revision,
            has_defragmentation: defragmentations > self.requested_defragmentations,
        };
        self.requested_revision = revision;
        self.requested_defragmentations = defragmentations;
        new_requests
    }

    fn make_next_run_thorough(&mut self, compacted_bytes: i64) {
        self.thorough_index = self.context.replica.status.applied_index();
        self.thorough_bytes = compacted_bytes;
        self.thorough_at_ms = clock::monotonic_ms();
        self.order.is_thorough.store(true, Ordering::Release);
    }

    fn has_waiting_client(&self) -> bool {
        let freed = *self.freed.borrow();
        freed.revision < self.requested_revision
            || freed.defragmentations < self.requested_defragmentations
    }

    /// Tells the thread to reclaim the history up to `revision`. The record of that compaction must
    /// be durable.
    pub(crate) fn begin(&self, revision: i64) {
        self.order.revision.fetch_max(revision, Ordering::AcqRel);
        let compacted_bytes = self.context.replica.status.compacted_history_bytes();
        self.order.compacted_bytes.store(compacted_bytes, Ordering::Release);
        // This is stored after `revision`, and the thread loads the two in the opposite order. A
        // thread that sees this defragmentation therefore also sees its revision.
        self.order.defragmentations.store(self.requested_defragmentations, Ordering::Release);
        self.order.is_due.store(true, Ordering::Release);
        let _is_awake = self.wake.try_send(());
    }

    /// Wakes the thread if there is a new compaction to count.
    pub(super) fn follow_compaction(&mut self) {
        let revision = self.context.replica.status.compacted();
        let previous_revision = replace(&mut self.woken_for_revision, revision);
        if revision > previous_revision {
            let _is_awake = self.wake.try_send(());
        }
    }

    /// Estimates the most disk space that history takes, including compacted history that is not
    /// reclaimed yet.
    pub(super) fn history_disk_bytes(&self) -> u64 {
        let kept_bytes = self.context.replica.status.kept_history_bytes();
        let compacted_bytes = self.context.replica.status.compacted_history_bytes();
        let unreclaimed = compacted_bytes - self.order.reclaimed_bytes.load(Ordering::Acquire);
        u64::try_from(kept_bytes + unreclaimed).unwrap_or(0) * HISTORY_COPIES
    }

    /// Records that the disk had space for a flush, which must come before space is reclaimed.
    pub(super) fn note_space(&self) {
        self.freed.send_if_modified(|it| std::mem::take(&mut it.lacks_space));
    }

    /// Records that the disk has no space for a flush. The next round tries again.
    pub(super) fn note_no_space(&self) {
        self.order.note_no_space(&self.freed);
    }

    /// Whether the disk is so full that a physical compaction must free all that it can.
    fn is_disk_short(&self) -> bool {
        let space = &self.context.replica.status.space;
        space.level() != Level::Ample || space.has_refused_lately(clock::monotonic_ms())
    }

    /// Whether writes are refused for lack of space.
    fn refuses_writes(&self) -> bool {
        let status = &self.context.replica.status;
        status.has_alarm(AlarmKind::NoSpace) || status.unfit() == Some(Unfit::DiskFull)
    }

    /// Whether a thorough run is due, because space is short and there are deleted rows to reclaim.
    ///
    /// Under the alarm NOSPACE the store does not grow, so RocksDB rewrites no files by itself, and
    /// deleted rows would keep their space. The same holds while deletes are refused for lack of
    /// space. Returns `true` at most every 5 s, and only if entries were applied since the last
    /// time.
    fn is_thorough_run_due(&self) -> bool {
        let status = &self.context.replica.status;
        let now = clock::monotonic_ms();
        let logical_bytes = status.logical_bytes();
        let deleted_bytes = self.context.replica.quota.physical_bytes() - logical_bytes;
        let is_full_of_deleted_rows =
            self.refuses_writes() && deleted_bytes > threshold_bytes(logical_bytes);
        let has_compacted_more = status.compacted_history_bytes() > self.thorough_bytes;
        let has_reason =
            is_full_of_deleted_rows || (has_compacted_more && status.space.has_refused_lately(now));
        has_reason
            && status.applied_index() > self.thorough_index
            && now - self.thorough_at_ms > THOROUGH_MS
    }
}

impl Order {
    /// Tells the waiting clients that there is no space, and makes the next round try again.
    fn note_no_space(&self, freed: &watch::Sender<Freed>) {
        self.must_repeat.store(true, Ordering::Release);
        freed.send_modify(|it| it.lacks_space = true);
    }
}

struct Thread {
    store: Store,
    metrics: Arc<Metrics>,
    /// The state up to which compactions are counted.
    counted: StateRow,
    status: Arc<MemberStatus>,
    order: Arc<Order>,
    freed: watch::Sender<Freed>,
}

impl Thread {
    fn run(&mut self, wake_ups: &Receiver<()>) -> Result<(), Fault> {
        while wake_ups.recv_timeout(TIDY_INTERVAL) != Err(RecvTimeoutError::Disconnected) {
            self.tidy_files()?;
            let is_due = self.order.is_due.swap(false, Ordering::AcqRel);
            let compacted_bytes = self.order.compacted_bytes.load(Ordering::Acquire);
            // This load must precede that of `revision`; see `Reclamation::begin`.
            let defragmentations = self.order.defragmentations.load(Ordering::Acquire);
            let is_defragmentation = defragmentations > self.freed.borrow().defragmentations;
            let revision = self.order.revision.load(Ordering::Acquire);
            // Counting must follow the load of `revision`, so that no row is removed before it is
            // counted.
            self.count_compactions()?;
            if !is_due {
                continue;
            }
            let began_ms = clock::monotonic_ms();
            let outcome = self.reclaim(revision, is_defragmentation);
            self.status.update(|state| state.reclaiming_since = None);
            match outcome {
                Ok(()) => {
                    self.order.reclaimed_bytes.store(compacted_bytes, Ordering::Release);
                    self.freed.send_modify(|it| *it = Freed { revision, defragmentations, ..*it });
                    let took_ms = clock::monotonic_ms() - began_ms;
                    self.metrics.store.reclaim_ms.observe(took_ms as f64);
                    tracing::info!(
                        revision,
                        took_ms,
                        "the space of compacted history is reclaimed"
                    );
                }
                // No write of a client has failed. If RocksDB cannot recover by itself, the next
                // write says so.
                Err(fault) if fault.is_disk_full() => {
                    tracing::warn!(
                        "no space to reclaim compacted history, core tries again: {fault}"
                    );
                    self.order.note_no_space(&self.freed);
                }
                Err(fault) => return Err(fault),
            }
        }
        Ok(())
    }

    /// Compacts tombstones and merges small files while disk space is plentiful. It stops merging
    /// when an order is due.
    fn tidy_files(&self) -> Result<(), Fault> {
        let engine = self.store.engine();
        let has_space = || self.status.space.level() == Level::Ample;
        if has_space() {
            engine.compact_tombstones(Column::LeaseKeys)?;
        }
        while has_space() {
            let has_merged = engine.merge_small_files();
            if !has_merged || self.order.is_due.load(Ordering::Acquire) {
                break;
            }
        }
        Ok(())
    }

    fn count_compactions(&mut self) -> Result<(), Fault> {
        let (rows, state) = self.store.compacted_rows(&self.counted)?;
        let previous = replace(&mut self.counted, state);
        if state.compacted > previous.compacted {
            self.metrics.store.compacted_keys.inc_by(rows);
            self.metrics.store.compacted_at.set(clock::unix_ms() / 1000);
        }
        Ok(())
    }

    fn reclaim(&self, revision: i64, is_defragmentation: bool) -> Result<(), Fault> {
        // A request for a thorough run that comes after this swap applies to the next run.
        let is_thorough =
            self.order.is_thorough.swap(false, Ordering::AcqRel) || is_defragmentation;
        let how = if is_thorough { Thoroughness::Thorough } else { Thoroughness::Thrifty };
        let pressure = || Pressure {
            is_urgent: self.order.is_urgent.load(Ordering::Acquire),
            free_bytes: self.status.space.left_for_growth(),
        };
        // The sidecar tolerates a slow member while it reclaims space. So the status is set only
        // when the work begins, and not while the run waits for readers.
        let mark_reclaiming =
            || self.status.update(|state| state.reclaiming_since = Some(clock::monotonic_ms()));
        let mut reclaimed = self.store.reclaim_when(pressure, mark_reclaiming, revision, how);
        if reclaimed.is_ok() && is_thorough {
            mark_reclaiming();
            reclaimed = self.store.engine().reclaim_deleted();
        }
        if reclaimed.is_err() {
            // The next attempt must be as thorough as this one.
            self.order.is_thorough.fetch_or(is_thorough, Ordering::AcqRel);
        }
        reclaimed
    }
}
