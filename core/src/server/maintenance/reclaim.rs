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
/// While space is short, a thorough run starts at most this often.
const THOROUGH_MS: i64 = 5_000;
/// The factor from bytes of history to bytes on the disk. The key of a deleted version is stored in
/// up to 5 rows.
const HISTORY_COPIES: u64 = 5;
/// How often the thread looks for small files and tombstones.
const TIDY_INTERVAL: Duration = Duration::from_secs(2);

/// Returns how many bytes must be reclaimable to justify a run, if `kept` bytes remain.
fn threshold_bytes(kept: i64) -> i64 {
    WORTH_BYTES.max(kept / 4)
}

/// The current order for the thread `reclaim`, which both threads share.
#[derive(Debug)]
struct Task {
    /// Space is to be reclaimed. Otherwise the thread only counts a compaction.
    is_due: AtomicBool,
    /// The history up to this revision is to be reclaimed.
    revision: AtomicI64,
    /// The bytes of all compacted history when the task was given.
    compacted_bytes: AtomicI64,
    /// The `compacted_bytes` of the last finished task.
    reclaimed_bytes: AtomicI64,
    /// The number of defragmentations that were asked for when the task was given.
    defragmentations: AtomicU64,
    /// The next run is to be thorough, because space is short. A defragmentation is always
    /// thorough.
    is_thorough: AtomicBool,
    /// The last attempt failed for lack of disk space, and must be repeated.
    is_to_repeat: AtomicBool,
    /// Disk space is short, or a client waits for the space. The run then waits at most a minute
    /// for readers that still use the compacted history.
    is_needed: AtomicBool,
}

/// Decides when space is reclaimed.
pub(super) struct Reclamation {
    context: Arc<Context>,
    task: Arc<Task>,
    wake: SyncSender<()>,
    freed: watch::Sender<Freed>,
    /// The highest revision for which a client had requested a physical compaction before this
    /// round's flush. Each request causes only one task, however long that task takes.
    wanted: i64,
    /// The number of defragmentations that clients had requested before this round's flush.
    defragmentations: u64,
    /// The state when a lack of space last caused a thorough run: the applied index, the bytes of
    /// all compacted history, and the time on the monotonic clock.
    thorough_index: u64,
    thorough_bytes: i64,
    thorough_at: i64,
    /// The compacted revision for which the thread was last woken.
    compacted: i64,
}

/// Starts the thread.
pub(crate) fn start(
    context: &Arc<Context>,
    store: Store,
    freed: watch::Sender<Freed>,
    faults: mpsc::Sender<Fault>,
) -> Result<Reclamation, Fault> {
    let kept = context.replica.status.kept_history_bytes();
    let compacted_bytes = context.replica.status.compacted_history_bytes();
    let counted = store.newest().state()?;
    let task = Arc::new(Task {
        is_due: AtomicBool::new(false),
        revision: AtomicI64::new(-1),
        // The count at the last task is not stored, so it is estimated by rounding down to a
        // multiple of the threshold. If the count began anew at each start, a member that restarts
        // often would never reclaim any space.
        compacted_bytes: AtomicI64::new(compacted_bytes - compacted_bytes % threshold_bytes(kept)),
        reclaimed_bytes: AtomicI64::new(compacted_bytes),
        defragmentations: AtomicU64::new(0),
        is_thorough: AtomicBool::new(false),
        is_to_repeat: AtomicBool::new(false),
        is_needed: AtomicBool::new(false),
    });
    // One pending wake-up is enough, because the thread then reads the newest task.
    let (wake, called) = sync_channel(1);
    let mut thread = Thread {
        store,
        metrics: Arc::clone(&context.telemetry.metrics),
        counted,
        status: Arc::clone(&context.replica.status),
        task: Arc::clone(&task),
        freed: freed.clone(),
    };
    spawn("reclaim".to_owned(), move || {
        if let Err(fault) = thread.run(&called) {
            drop(faults.blocking_send(fault));
        }
    })?;
    Ok(Reclamation {
        context: Arc::clone(context),
        task,
        wake,
        freed,
        wanted: -1,
        defragmentations: 0,
        thorough_index: 0,
        thorough_bytes: 0,
        thorough_at: clock::monotonic_ms(),
        compacted: counted.compacted,
    })
}

impl Reclamation {
    /// Takes note of new requests from clients, updates the task's flags, and returns whether to
    /// reclaim space now. That is the case if enough history was compacted, a client waits for the
    /// space, space is short, or the last attempt failed. It must be called once in each round.
    pub(super) fn plan_round(&mut self) -> bool {
        let reclaim = &self.context.replica.reclaim;
        let wanted = reclaim.wanted.load(Ordering::Acquire);
        let has_new_compaction = wanted > self.wanted;
        self.wanted = wanted;
        let asked = reclaim.defragmentations.load(Ordering::Acquire);
        let has_new_defragmentation = asked > self.defragmentations;
        self.defragmentations = asked;
        let has_new_request = has_new_defragmentation || has_new_compaction;

        let kept = self.context.replica.status.kept_history_bytes();
        let compacted = self.context.replica.status.compacted_history_bytes();
        let is_worth_it =
            compacted - self.task.compacted_bytes.load(Ordering::Acquire) > threshold_bytes(kept);
        let needs_thorough_run =
            self.is_thorough_run_due() || (has_new_compaction && self.is_disk_short());
        if needs_thorough_run {
            self.thorough_index = self.context.replica.status.applied_index();
            self.thorough_bytes = compacted;
            self.thorough_at = clock::monotonic_ms();
            self.task.is_thorough.store(true, Ordering::Release);
        }

        let freed = *self.freed.borrow();
        let has_waiting_client = freed.revision < wanted || freed.defragmentations < asked;
        let is_needed = has_waiting_client || self.refuses_writes() || self.is_disk_short();
        self.task.is_needed.store(is_needed, Ordering::Release);
        let is_to_repeat = self.task.is_to_repeat.swap(false, Ordering::AcqRel);
        has_new_request || is_worth_it || needs_thorough_run || is_to_repeat
    }

    /// Tells the thread to reclaim the history up to `compacted`. The record of that compaction
    /// must be durable.
    pub(crate) fn begin(&self, compacted: i64) {
        self.task.revision.fetch_max(compacted, Ordering::AcqRel);
        let compacted_bytes = self.context.replica.status.compacted_history_bytes();
        self.task.compacted_bytes.store(compacted_bytes, Ordering::Release);
        // This is stored after `revision`, and the thread loads the two in the opposite order. A
        // thread that sees this defragmentation therefore also sees its revision.
        self.task.defragmentations.store(self.defragmentations, Ordering::Release);
        self.task.is_due.store(true, Ordering::Release);
        let _is_awake = self.wake.try_send(());
    }

    /// Wakes the thread if there is a new compaction to count.
    pub(super) fn follow_compaction(&mut self) {
        let compacted = self.context.replica.status.compacted();
        if replace(&mut self.compacted, compacted) < compacted {
            let _is_awake = self.wake.try_send(());
        }
    }

    /// Estimates the most disk space that history takes, including compacted history that is not
    /// reclaimed yet.
    pub(super) fn history_disk_bytes(&self) -> u64 {
        let kept = self.context.replica.status.kept_history_bytes();
        let compacted = self.context.replica.status.compacted_history_bytes();
        let unreclaimed = compacted - self.task.reclaimed_bytes.load(Ordering::Acquire);
        u64::try_from(kept + unreclaimed).unwrap_or(0) * HISTORY_COPIES
    }

    /// Records that the disk had space for a flush, which must come before space is reclaimed.
    pub(super) fn note_space(&self) {
        self.freed.send_if_modified(|it| std::mem::take(&mut it.lacks_space));
    }

    /// Records that the disk has no space for a flush. The next round tries again.
    pub(super) fn note_no_space(&self) {
        self.task.note_no_space(&self.freed);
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
        let kept = status.logical_bytes();
        let deleted = self.context.replica.quota.physical_bytes() - kept;
        let is_full = self.refuses_writes() && deleted > threshold_bytes(kept);
        let compacted_bytes = status.compacted_history_bytes();
        let is_compacted = compacted_bytes > self.thorough_bytes;
        let has_reason = is_full || (is_compacted && status.space.has_refused_lately(now));
        has_reason
            && status.applied_index() > self.thorough_index
            && now - self.thorough_at > THOROUGH_MS
    }
}

impl Task {
    /// Tells the waiting clients that there is no space, and makes the next round try again.
    fn note_no_space(&self, freed: &watch::Sender<Freed>) {
        self.is_to_repeat.store(true, Ordering::Release);
        freed.send_modify(|it| it.lacks_space = true);
    }
}

struct Thread {
    store: Store,
    metrics: Arc<Metrics>,
    /// The state up to which compactions are counted.
    counted: StateRow,
    status: Arc<MemberStatus>,
    task: Arc<Task>,
    freed: watch::Sender<Freed>,
}

impl Thread {
    fn run(&mut self, called: &Receiver<()>) -> Result<(), Fault> {
        while called.recv_timeout(TIDY_INTERVAL) != Err(RecvTimeoutError::Disconnected) {
            self.tidy_files()?;
            let is_due = self.task.is_due.swap(false, Ordering::AcqRel);
            let compacted_bytes = self.task.compacted_bytes.load(Ordering::Acquire);
            let defragmentations = self.task.defragmentations.load(Ordering::Acquire);
            let is_defragmentation = defragmentations > self.freed.borrow().defragmentations;
            let revision = self.task.revision.load(Ordering::Acquire);
            // Counting must follow the load of `revision`, so that no row is removed before it is
            // counted.
            self.count_compactions()?;
            if !is_due {
                continue;
            }
            let since = clock::monotonic_ms();
            let outcome = self.reclaim(revision, is_defragmentation);
            self.status.update(|state| state.reclaiming_since = None);
            match outcome {
                Ok(()) => {
                    self.task.reclaimed_bytes.store(compacted_bytes, Ordering::Release);
                    self.freed.send_modify(|it| *it = Freed { revision, defragmentations, ..*it });
                    let took_ms = clock::monotonic_ms() - since;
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
                    self.task.note_no_space(&self.freed);
                }
                Err(fault) => return Err(fault),
            }
        }
        Ok(())
    }

    /// Compacts tombstones and merges small files while disk space is plentiful. It stops merging
    /// when a task is due.
    fn tidy_files(&self) -> Result<(), Fault> {
        let engine = self.store.engine();
        let has_space = || self.status.space.level() == Level::Ample;
        if has_space() {
            engine.compact_tombstones(Column::LeaseKeys)?;
        }
        while has_space() {
            let has_merged = engine.merge_small_files();
            if !has_merged || self.task.is_due.load(Ordering::Acquire) {
                break;
            }
        }
        Ok(())
    }

    fn count_compactions(&mut self) -> Result<(), Fault> {
        let (rows, state) = self.store.compacted_rows(&self.counted)?;
        if replace(&mut self.counted, state).compacted < state.compacted {
            self.metrics.store.compacted_keys.inc_by(rows);
            self.metrics.store.compacted_at.set(clock::unix_ms() / 1000);
        }
        Ok(())
    }

    fn reclaim(&self, revision: i64, is_defragmentation: bool) -> Result<(), Fault> {
        // A request for a thorough run that comes after this swap applies to the next run.
        let is_thorough = self.task.is_thorough.swap(false, Ordering::AcqRel) || is_defragmentation;
        let how = if is_thorough { Thoroughness::Thorough } else { Thoroughness::Thrifty };
        let pressure = || Pressure {
            is_needed: self.task.is_needed.load(Ordering::Acquire),
            free_bytes: self.status.space.left_for_growth(),
        };
        // The sidecar tolerates a slow member while it reclaims space. So the status is set only
        // when the work begins, and not while the run waits for readers.
        let begin =
            || self.status.update(|state| state.reclaiming_since = Some(clock::monotonic_ms()));
        let mut reclaimed = self.store.reclaim_when(pressure, begin, revision, how);
        if reclaimed.is_ok() && is_thorough {
            begin();
            reclaimed = self.store.engine().reclaim_deleted();
        }
        if reclaimed.is_err() {
            // The next attempt must be as thorough as this one.
            self.task.is_thorough.fetch_or(is_thorough, Ordering::AcqRel);
        }
        reclaimed
    }
}
