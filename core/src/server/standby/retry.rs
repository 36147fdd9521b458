//! Decides how a task of a standby continues after it has failed at one member of the source, the
//! cluster that the standby copies.
//!
//! The task tries the source's members in turn. A *round* ends when it has failed at all of them.
//! Only then are the failures reported, and the task pauses for longer.

use std::time::Duration;

use metastore_domain::command::Follow;

use super::session::Failure;
use crate::api::Context;
use crate::api::standby::Task;
use crate::source::SourceError;

/// The pause within a round, and after the first round. It doubles with each further round.
const PAUSE_MIN: Duration = Duration::from_millis(100);
pub(super) const PAUSE_MAX: Duration = Duration::from_secs(3);
/// The longest pause if the standby has failed itself. Each attempt costs the source a watch.
const PAUSE_MAX_LOCAL: Duration = Duration::from_secs(20);
/// The pause after a failure that an operator must fix. Each login costs the source a bcrypt hash.
const PAUSE_REFUSED: Duration = Duration::from_secs(10);
/// This many doublings exceed both maximum pauses. The limit prevents an overflow.
const DOUBLINGS_MAX: u32 = 8;
/// A single URL may be a Kubernetes Service, at which the next connection reaches another member.
const TRIES_OF_ONE_URL: usize = 3;

/// The kinds of failure that [`Retry`] treats differently.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FailureKind {
    /// The standby itself has failed, so another member of the source would not help.
    Local,
    /// The source refuses the standby until an operator intervenes.
    Refused,
    Other,
}

impl FailureKind {
    fn of(failure: &Failure) -> Self {
        match failure {
            Failure::Local(_) => Self::Local,
            Failure::Source(SourceError::Refused(_) | SourceError::Unauthorized(_)) => {
                Self::Refused
            }
            Failure::Source(_) | Failure::Stop { .. } | Failure::Outdated => Self::Other,
        }
    }

    /// Whether a failure of this kind ends a round that now has `failure_count` failures.
    fn ends_round(self, failure_count: usize, url_count: usize) -> bool {
        match self {
            Self::Local => true,
            Self::Other if url_count == 1 => failure_count >= TRIES_OF_ONE_URL,
            Self::Refused | Self::Other => failure_count >= url_count,
        }
    }

    /// The pause after a failure of this kind has ended a round.
    fn pause(self, earlier_failed_rounds: u32) -> Duration {
        let doubled = PAUSE_MIN * 2_u32.pow(earlier_failed_rounds.min(DOUBLINGS_MAX));
        match self {
            Self::Local => doubled.min(PAUSE_MAX_LOCAL),
            Self::Refused => PAUSE_REFUSED,
            Self::Other => doubled.min(PAUSE_MAX),
        }
    }
}

/// The failures since the task last worked.
#[derive(Debug, Default)]
pub(super) struct Retry {
    /// The reason of each member that has failed in this round.
    reasons: Vec<String>,
    /// The command that stops following, if a member's failure in this round calls for that.
    stop: Option<Follow>,
    failed_rounds: u32,
    /// The task's count of successes at the last failure. If it has changed, this state is reset.
    successes: u64,
}

/// What a task does after a failure.
#[derive(Debug)]
pub(super) struct Next {
    /// A command that stops following for good. It is set only after all members have failed,
    /// because a single member may have the wrong data.
    pub stop: Option<Follow>,
    pub pause: Duration,
}

impl Retry {
    /// Records a failure, and decides what follows. Normally the task continues with the next
    /// member after a minimal pause. If all members have failed, or the failure is in the standby
    /// itself, this reports the reasons and returns a growing pause.
    pub(super) fn record_failure(
        &mut self,
        context: &Context,
        task: Task,
        failure: &Failure,
        url_count: usize,
    ) -> Next {
        let successes = context.following.successes(task);
        if successes != self.successes {
            *self = Self { successes, ..Self::default() };
        }
        if let Failure::Stop { revision, reason } = *failure {
            self.stop = Some(Follow::Stop { revision, reason });
        }
        // An outdated proposal is not the member's fault, and does not count towards the round.
        if !matches!(failure, Failure::Outdated) {
            self.reasons.push(failure.to_string());
        }
        let kind = FailureKind::of(failure);
        if !kind.ends_round(self.reasons.len(), url_count) {
            return Next { stop: None, pause: PAUSE_MIN };
        }

        // The round is over, so the next failure begins a new one.
        let mut reasons = std::mem::take(&mut self.reasons);
        let found_stop = self.stop.take();
        reasons.sort();
        reasons.dedup();
        // A local failure can end the round before all members were tried, so it never stops
        // following.
        let stop = if kind == FailureKind::Local { None } else { found_stop };
        if stop.is_none() {
            context.following.fail(task, &reasons.join("; "));
        }
        let pause = kind.pause(self.failed_rounds);
        self.failed_rounds += 1;
        Next { stop, pause }
    }
}
