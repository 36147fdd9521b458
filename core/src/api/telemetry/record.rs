//! Records the timing and the sizes of a call while it runs. When the call has ended, the record
//! feeds the log of slow calls, the traces, and the histograms of stages.

use std::ops::Range;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::time::Instant;

use super::rpc_metrics::RpcMetrics;
use super::trace_ids::TraceIds;
use crate::api::limits::Connection;
use crate::clock;
use crate::replica::{MemberStatus, WriteTimes};

/// Points that a call passes, in this order. No call passes all of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// The whole request has arrived.
    Received,
    /// The call's wait for a rate limit, or for a permit, has ended.
    Admitted,
    /// A linearizable read has finished waiting for all acknowledged writes to be applied.
    Linearized,
    /// bcrypt has computed or verified the hash of a password.
    Hashed,
    /// The keys were read. For a long response, only the first keys were.
    Read,
    /// The command is in the queue to the thread `consensus`.
    Proposed,
    /// The thread `consensus` has taken the command.
    Taken,
    Appended,
    Synced,
    Committed,
    Applied,
    /// The member or the client has given up waiting.
    NoOutcome,
    /// The response has been built.
    Answered,
}

impl Stage {
    const COUNT: usize = Self::Answered as usize + 1;

    /// In their order.
    pub const ALL: [Self; Self::COUNT] = [
        Self::Received,
        Self::Admitted,
        Self::Linearized,
        Self::Hashed,
        Self::Read,
        Self::Proposed,
        Self::Taken,
        Self::Appended,
        Self::Synced,
        Self::Committed,
        Self::Applied,
        Self::NoOutcome,
        Self::Answered,
    ];

    /// Whether each member of a cluster passes this stage for the same command.
    pub const fn is_passed_by_every_member(self) -> bool {
        matches!(self, Self::Appended | Self::Synced | Self::Committed | Self::Applied)
    }

    /// Whether the time before this point may include waiting for other members.
    const fn needs_members(self) -> bool {
        self.is_passed_by_every_member() || matches!(self, Self::Linearized | Self::NoOutcome)
    }

    /// The name of the activity that ends at this point.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Received => "receive",
            Self::Admitted => "wait for turn",
            Self::Linearized => "read index",
            Self::Hashed => "password",
            Self::Read => "read",
            Self::Proposed => "check",
            Self::Taken => "queue",
            Self::Appended => "append",
            Self::Synced => "sync",
            Self::Committed => "commit",
            Self::Applied => "apply",
            Self::NoOutcome => "wait without an outcome",
            Self::Answered => "answer",
        }
    }
}

/// The value of `CallRecord::proposal` after the call was cancelled.
const WITHDRAWN: u64 = u64::MAX;

/// The record of one call.
#[derive(Debug)]
pub struct CallRecord {
    pub rpc: &'static RpcMetrics,
    pub connection: Arc<Connection>,
    /// When the client stops waiting for the response.
    pub deadline: Option<Instant>,
    /// `None`: the call is not traced, and its client has sent no trace either.
    pub trace: Option<TraceIds>,
    /// When the request's headers arrived, in microseconds of the monotonic clock.
    pub received_at: i64,
    /// For each stage, the microseconds from `received_at` to its end, or 0 if the call has not
    /// passed it.
    stage_ends_us: [AtomicU32; Stage::COUNT],
    /// The counter (the sequence number) of the call's newest proposal. It is 0 before the first
    /// proposal, and [`WITHDRAWN`] after a cancellation.
    proposal: AtomicU64,
    pub request_bytes: AtomicU64,
    pub response_bytes: AtomicU64,
    /// The names of the members for which the cluster waited during the call. Set only for slow
    /// calls.
    pub late_members: OnceLock<Vec<String>>,
}

/// The time that a call spent on one stage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Span {
    pub stage: Stage,
    /// Microseconds of the monotonic clock.
    pub from: i64,
    pub to: i64,
}

impl Span {
    /// The four stages through which a member takes an entry of the raft log, in order.
    pub fn of_write(times: WriteTimes) -> [Self; 4] {
        let WriteTimes { taken, appended, synced, committed, applied } = times;
        let span = |stage, from, to| Self { stage, from, to };
        [
            span(Stage::Appended, taken, appended),
            span(Stage::Synced, appended, synced),
            span(Stage::Committed, synced, committed),
            span(Stage::Applied, committed, applied),
        ]
    }
}

impl CallRecord {
    pub fn new(
        rpc: &'static RpcMetrics,
        connection: Arc<Connection>,
        deadline: Option<Instant>,
        trace: Option<TraceIds>,
    ) -> Self {
        Self {
            rpc,
            connection,
            deadline,
            trace,
            received_at: clock::monotonic_us(),
            stage_ends_us: [const { AtomicU32::new(0) }; Stage::COUNT],
            proposal: AtomicU64::new(0),
            request_bytes: AtomicU64::new(0),
            response_bytes: AtomicU64::new(0),
            late_members: OnceLock::new(),
        }
    }

    /// Records that the call passes `stage` now.
    pub fn pass(&self, stage: Stage) {
        self.pass_at(stage, clock::monotonic_us());
    }

    pub fn pass_at(&self, stage: Stage, at: i64) {
        // The minimum is 1, because 0 means that the stage was not passed.
        let since = u32::try_from(at - self.received_at).unwrap_or(u32::MAX).max(1);
        if let Some(passed) = self.stage_ends_us.get(stage as usize) {
            passed.store(since, Ordering::Relaxed);
        }
    }

    /// The microseconds from `received_at` to the end of `stage`, or 0 if it was not passed.
    fn passed_us(&self, stage: Stage) -> u32 {
        self.stage_ends_us.get(stage as usize).map_or(0, |passed| passed.load(Ordering::Relaxed))
    }

    /// How long the call has waited for rate limits and for a slot in the proposal queue.
    pub fn admission_wait(&self) -> Duration {
        let received = self.passed_us(Stage::Received);
        let admitted = self.passed_us(Stage::Admitted);
        Duration::from_micros(admitted.saturating_sub(received).into())
    }

    /// Records that the client has given up, unless the response was made already.
    pub fn abandon(&self) {
        if self.passed_us(Stage::Answered) == 0 {
            self.pass(Stage::NoOutcome);
        }
    }

    /// Records the call's next proposal. Returns `false` after [`Self::withdraw`], in which case
    /// the proposal must not be submitted.
    pub fn try_record_proposal(&self, counter: u64) -> bool {
        let unless_withdrawn = |before| (before != WITHDRAWN).then_some(counter);
        self.proposal.try_update(Ordering::Relaxed, Ordering::Relaxed, unless_withdrawn).is_ok()
    }

    /// Forbids further proposals of this call, and returns the counter of its newest one.
    pub fn withdraw(&self) -> Option<u64> {
        let newest = self.proposal.swap(WITHDRAWN, Ordering::Relaxed);
        (newest != 0 && newest != WITHDRAWN).then_some(newest)
    }

    /// Records the stages of a write, which the thread `consensus` has timed.
    pub fn record_write(&self, times: WriteTimes) {
        self.pass_at(Stage::Taken, times.taken);
        for span in Span::of_write(times) {
            self.pass_at(span.stage, span.to);
        }
    }

    /// The time from the arrival of the whole request to the newest stage, in microseconds. It
    /// excludes the waits for admission, and the time that a slow client takes to send or to read.
    pub fn processing_us(&self) -> u32 {
        let period = self.work_period_us();
        period.end - period.start
    }

    /// When the time of [`Self::processing_us`] began and ended, in microseconds since
    /// `received_at`.
    fn work_period_us(&self) -> Range<u32> {
        let received = self.passed_us(Stage::Received);
        let from = received.max(self.passed_us(Stage::Admitted));
        if received == 0 {
            // The request has not arrived completely, so no work was done.
            return from..from;
        }
        let later = Stage::ALL.into_iter().skip(Stage::Admitted as usize + 1);
        let to = later.map(|stage| self.passed_us(stage)).fold(from, u32::max);
        from..to
    }

    /// Notes for which members the cluster waited during the call, if the call needed other
    /// members.
    pub fn note_late_members(&self, status: &MemberStatus) {
        if self.spans().any(|span| span.stage.needs_members()) {
            let period = self.work_period_us();
            let monotonic_ms = |since: u32| (self.received_at + i64::from(since)) / 1000;
            let late = status.late_members(monotonic_ms(period.start), monotonic_ms(period.end));
            // `set` cannot fail, because a call ends only once.
            drop(self.late_members.set(late));
        }
    }

    /// The names in `late_members`, joined as in `m1, m2`.
    pub fn late_member_names(&self) -> String {
        self.late_members.get().map(|names| names.join(", ")).unwrap_or_default()
    }

    /// The stages that the call has passed, in order. Each span begins where the previous one ends.
    pub fn spans(&self) -> impl Iterator<Item = Span> {
        let mut from = 0;
        Stage::ALL.into_iter().zip(&self.stage_ends_us).filter_map(move |(stage, passed)| {
            let to = passed.load(Ordering::Relaxed);
            let at = |since: u32| self.received_at + i64::from(since);
            let span = Span { stage, from: at(from), to: at(to) };
            // Skip a stage that was not passed. Also skip a stage that seems to end before it
            // began, which can happen because different threads read the clock.
            if to <= from {
                return None;
            }
            from = to;
            Some(span)
        })
    }
}
