//! Decides when the thread `reclaim` (`reclaim.rs`) frees the disk space of compacted history.
//!
//! In each of its rounds, the thread `upkeep` calls [`Reclamation::plan_round`]. If a run is due,
//! it flushes the store, so that the compaction is durable, and calls [`Reclamation::assign_run`].
//!
//! Clients can request a run with a defragmentation, or with a *physical* compaction: one whose
//! response waits until the space is free.

use std::mem::replace;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};

use metastore_domain::Fault;
use metastore_domain::alarm::AlarmKind;
use tokio::sync::{mpsc, watch};

use super::reclaim::{Assignment, Thread};
use crate::api::{Context, Freed};
use crate::clock;
use crate::replica::{Level, Unfit};
use crate::server::threads::spawn;
use crate::store::Store;

/// Less compacted history than this is not worth reclaiming, because reclaiming rewrites files.
const RECLAIMABLE_BYTES_MIN: i64 = 16 << 20;
/// A run must also be able to free one byte for this many bytes that remain.
const KEPT_BYTES_PER_FREED_BYTE: i64 = 4;
/// The initial value of a revision that no run or client has set yet.
const NO_REVISION: i64 = -1;
/// While space is short, a thorough run starts at most this often.
const THOROUGH_INTERVAL_MS: i64 = 5_000;
/// The factor from bytes of history to bytes on the disk. The key of a deleted version is stored in
/// up to 5 rows.
const HISTORY_COPIES: u64 = 5;

/// Returns how many bytes must be reclaimable to justify a run, if `kept_bytes` bytes remain.
/// Rewriting a file copies the rows that remain, so the threshold grows with them.
fn threshold_bytes(kept_bytes: i64) -> i64 {
    RECLAIMABLE_BYTES_MIN.max(kept_bytes / KEPT_BYTES_PER_FREED_BYTE)
}

/// Decides when space is reclaimed.
pub(super) struct Reclamation {
    context: Arc<Context>,
    assignment: Arc<Assignment>,
    wake: SyncSender<()>,
    /// What has been freed so far. Clients that wait for space watch it.
    freed: watch::Sender<Freed>,
    /// The highest revision for which a client had requested a physical compaction before this
    /// round's flush. Each request causes only one run, however long that run takes.
    requested_revision: i64,
    /// The number of defragmentations that clients had requested before this round's flush.
    requested_defragmentations: u64,
    last_thorough_run: ThoroughRun,
    /// The compacted revision for which the thread was last woken.
    woken_for_revision: i64,
}

/// The member's state when a lack of space caused a thorough run.
struct ThoroughRun {
    applied_index: u64,
    /// The bytes of all compacted history.
    compacted_bytes: i64,
    /// The time on the monotonic clock.
    at_ms: i64,
}

/// The kinds of requests that clients have made since the previous round.
struct NewRequests {
    has_physical_compaction: bool,
    has_defragmentation: bool,
}

/// Starts the thread `reclaim`, and returns the value that controls it.
pub(crate) fn start(
    context: &Arc<Context>,
    store: Store,
    freed: watch::Sender<Freed>,
    faults: mpsc::Sender<Fault>,
) -> Result<Reclamation, Fault> {
    let kept_bytes = context.replica.status.kept_history_bytes();
    let compacted_bytes = context.replica.status.compacted_history_bytes();
    let state = store.newest().state()?;
    let assignment = Arc::new(Assignment {
        is_due: AtomicBool::new(false),
        revision: AtomicI64::new(NO_REVISION),
        // The count at the last run is not stored, so it is estimated by rounding down to a
        // multiple of the threshold. If the count restarted at each start, a member that restarts
        // often would never reclaim any space.
        compacted_bytes: AtomicI64::new(
            compacted_bytes - compacted_bytes % threshold_bytes(kept_bytes),
        ),
        reclaimed_bytes: AtomicI64::new(compacted_bytes),
        requested_defragmentations: AtomicU64::new(0),
        is_thorough: AtomicBool::new(false),
        must_repeat: AtomicBool::new(false),
        is_urgent: AtomicBool::new(false),
    });
    // One pending wake-up is enough, because the thread then reads the newest assignment.
    let (wake, wake_ups) = sync_channel(1);
    let mut thread = Thread {
        store,
        metrics: Arc::clone(&context.telemetry.metrics),
        counted_state: state,
        status: Arc::clone(&context.replica.status),
        assignment: Arc::clone(&assignment),
        freed: freed.clone(),
    };
    spawn("reclaim".to_owned(), move || {
        if let Err(fault) = thread.serve(&wake_ups) {
            drop(faults.blocking_send(fault));
        }
    })?;
    Ok(Reclamation {
        context: Arc::clone(context),
        assignment,
        wake,
        freed,
        requested_revision: NO_REVISION,
        requested_defragmentations: 0,
        last_thorough_run: ThoroughRun {
            applied_index: 0,
            compacted_bytes: 0,
            at_ms: clock::monotonic_ms(),
        },
        woken_for_revision: state.compacted,
    })
}

impl Reclamation {
    /// Takes note of new requests from clients, updates the assignment's flags, and returns whether
    /// to reclaim space now. That is the case if a client has made a new request, enough history
    /// was compacted, a thorough run is needed, or the last run or its flush failed. It must be
    /// called once in each round.
    pub(super) fn plan_round(&mut self) -> bool {
        let new_requests = self.take_new_requests();
        let status = &self.context.replica.status;
        let kept_bytes = status.kept_history_bytes();
        let compacted_bytes = status.compacted_history_bytes();
        let new_bytes = compacted_bytes - self.assignment.compacted_bytes.load(Ordering::Acquire);
        let is_worth_it = new_bytes > threshold_bytes(kept_bytes);

        let needs_thorough_run = self.is_thorough_run_due()
            || (new_requests.has_physical_compaction && self.is_disk_short());
        if needs_thorough_run {
            self.make_next_run_thorough(compacted_bytes);
        }

        let is_urgent = self.has_waiting_client() || self.refuses_writes() || self.is_disk_short();
        self.assignment.is_urgent.store(is_urgent, Ordering::Release);

        let must_repeat = self.assignment.must_repeat.swap(false, Ordering::AcqRel);
        let has_new_request =
            new_requests.has_defragmentation || new_requests.has_physical_compaction;
        has_new_request || is_worth_it || needs_thorough_run || must_repeat
    }

    /// Reads what clients have requested, and remembers it so that each request is new only once.
    fn take_new_requests(&mut self) -> NewRequests {
        let requests = &self.context.replica.reclaim;
        let revision = requests.wanted.load(Ordering::Acquire);
        let defragmentations = requests.requested_defragmentations.load(Ordering::Acquire);
        let new_requests = NewRequests {
            has_physical_compaction: revision > self.requested_revision,
            has_defragmentation: defragmentations > self.requested_defragmentations,
        };
        self.requested_revision = revision;
        self.requested_defragmentations = defragmentations;
        new_requests
    }

    fn make_next_run_thorough(&mut self, compacted_bytes: i64) {
        self.last_thorough_run = ThoroughRun {
            applied_index: self.context.replica.status.applied_index(),
            compacted_bytes,
            at_ms: clock::monotonic_ms(),
        };
        self.assignment.is_thorough.store(true, Ordering::Release);
    }

    fn has_waiting_client(&self) -> bool {
        let freed = *self.freed.borrow();
        freed.revision < self.requested_revision
            || freed.completed_defragmentations < self.requested_defragmentations
    }

    /// Tells the thread to reclaim the history up to `revision`. The record of that compaction must
    /// be durable.
    pub(super) fn assign_run(&self, revision: i64) {
        self.assignment.revision.fetch_max(revision, Ordering::AcqRel);
        let compacted_bytes = self.context.replica.status.compacted_history_bytes();
        self.assignment.compacted_bytes.store(compacted_bytes, Ordering::Release);
        // This is stored after `revision`, and the thread loads the two in the opposite order. A
        // thread that sees this defragmentation therefore also sees its revision.
        self.assignment
            .requested_defragmentations
            .store(self.requested_defragmentations, Ordering::Release);
        self.assignment.is_due.store(true, Ordering::Release);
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
        let unreclaimed = compacted_bytes - self.assignment.reclaimed_bytes.load(Ordering::Acquire);
        u64::try_from(kept_bytes + unreclaimed).unwrap_or(0) * HISTORY_COPIES
    }

    /// Records that the disk had space for a flush, which must come before space is reclaimed.
    pub(super) fn note_space(&self) {
        self.freed.send_if_modified(|freed| {
            let lacked_space = freed.lacks_space;
            freed.lacks_space = false;
            lacked_space
        });
    }

    /// Records that the disk has no space for a flush. The next round tries again.
    pub(super) fn note_no_space(&self) {
        self.assignment.note_no_space(&self.freed);
    }

    /// Whether the disk is getting full, or a delete was recently refused for lack of space.
    fn is_disk_short(&self) -> bool {
        let space = &self.context.replica.status.space;
        space.level() != Level::Ample || space.has_refused_lately(clock::monotonic_ms())
    }

    /// Whether writes are refused, because of the alarm NOSPACE or a full disk.
    fn refuses_writes(&self) -> bool {
        let status = &self.context.replica.status;
        status.has_alarm(AlarmKind::NoSpace) || status.unfit() == Some(Unfit::DiskFull)
    }

    /// Whether a thorough run is due, because space is short and there are deleted rows to reclaim.
    ///
    /// Under the alarm NOSPACE the store does not grow, so RocksDB rewrites no files by itself, and
    /// deleted rows would keep their space. The same holds while deletes are refused for lack of
    /// space. Returns `true` at most once in [`THOROUGH_INTERVAL_MS`], and only if entries were
    /// applied since the last time.
    fn is_thorough_run_due(&self) -> bool {
        let status = &self.context.replica.status;
        let now = clock::monotonic_ms();
        let logical_bytes = status.logical_bytes();
        let deleted_bytes = self.context.replica.quota.physical_bytes() - logical_bytes;
        let is_full_of_deleted_rows =
            self.refuses_writes() && deleted_bytes > threshold_bytes(logical_bytes);
        let last = &self.last_thorough_run;
        let has_compacted_more = status.compacted_history_bytes() > last.compacted_bytes;
        let could_unblock_deletes = has_compacted_more && status.space.has_refused_lately(now);
        let has_reason = is_full_of_deleted_rows || could_unblock_deletes;
        has_reason
            && status.applied_index() > last.applied_index
            && now - last.at_ms > THOROUGH_INTERVAL_MS
    }
}
