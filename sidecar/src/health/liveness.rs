//! The checks of the probe `live`, whose failure makes Kubernetes restart core.
//!
//! Liveness fails only on positive evidence that lasted for the whole window: core answered before
//! and does not answer any more, or its loops make no progress although core reports no long
//! operation (such as a sync), or its reads of its own store fail. It never fails because of a lost
//! quorum, a full or slow disk, an alarm, or a pause of the sidecar itself.

use std::time::Duration;

use metastore_messages::admin::{ObserveResponse, Phase};

use super::observation::Observation;
use super::response::{declares_operation, is_same_process, phase};
use super::trend::Streak;
use super::verdict::{Check, Part, Probe, Reading, Status};
use crate::admin::client::CoreError;

/// Liveness fails only after this many consecutive bad observations. Fewer prove nothing, because
/// the sidecar or the machine may have been paused between two observations.
const BAD_OBSERVATIONS_MIN: u32 = 3;

/// Each public method builds the check of the same name.
pub(super) struct LivenessChecks<'a> {
    pub observation: &'a Observation,
    /// How long a problem must last before a check fails.
    pub window: Duration,
    /// Whether core's newest response is fresh. In a stale response a failure still counts, and a
    /// success becomes unknown.
    pub is_response_fresh: bool,
}

impl LivenessChecks<'_> {
    /// Fails if core was silent for the whole window. The silence is measured up to the last failed
    /// call, not up to now: while the sidecar does not call core, it has no evidence.
    pub(super) fn answering(&self) -> Check {
        let silence = self.observation.silence.as_ref();
        let lasted = silence.map(|silence| silence.until.duration_since(silence.since));
        let lasted = lasted.unwrap_or_default();
        let is_proven = silence.is_some_and(|silence| {
            // A core that never answered and does not listen has not been started yet: the startup
            // probe decides about it. A core that accepts a connection and says nothing hangs.
            let was_there =
                self.observation.latest.is_some() || matches!(silence.cause, CoreError::Silent(_));
            was_there && silence.calls >= BAD_OBSERVATIONS_MIN && lasted >= self.window
        });
        let status = match silence {
            Some(silence) if is_proven => Status::Failed(format!(
                "core has not answered for {}s: {}",
                lasted.as_secs(),
                silence.cause
            )),
            Some(_) | None => Status::Ok,
        };
        Check::new("answering", Part::Store, &[Probe::Live], status)
            .with_reading(Reading::seconds(lasted, self.window))
    }

    /// Fails if the consensus loop is stuck in two consecutive responses of the same process. One
    /// is not enough: after a pause of the whole machine, core may answer before its loop runs
    /// again.
    pub(super) fn ticking(&self) -> Check {
        let stuck = |response| stuck_for(response).filter(|age| *age > self.window);
        let previous = self.observation.previous.as_ref();
        let status = self.response_with_liveness().map_or(Status::Unknown, |newest| {
            let previous = previous.filter(|previous| is_same_process(previous, newest));
            match (stuck(newest), previous.and_then(stuck)) {
                (Some(age), Some(_)) => Status::Failed(format!(
                    "the consensus loop has not moved for {}s",
                    age.as_secs()
                )),
                _ => self.ok_if_fresh(),
            }
        });
        let liveness =
            self.response_with_liveness().and_then(|response| response.liveness.as_ref());
        let age = liveness.map(|liveness| Duration::from_millis(liveness.tick_age_ms));
        Check::new("ticking", Part::Raft, &[Probe::Live, Probe::Health], status)
            .with_reading(age.map(|age| Reading::seconds(age, self.window)))
    }

    pub(super) fn applying(&self) -> Check {
        let streak = self.observation.trend.unapplied.as_ref();
        let (status, reading) = self.judge_streak(streak, |seconds| {
            format!("committed entries wait, and core has applied none for {seconds}s")
        });
        Check::new("applying", Part::Raft, &[Probe::Live, Probe::Health], status)
            .with_reading(reading)
    }

    /// Fails only when core's local reads have failed for the whole window. The name is etcd's.
    pub(super) fn serializable_read(&self) -> Check {
        let streak = self.observation.trend.failed_reads.as_ref();
        let (status, reading) =
            self.judge_streak(streak, |seconds| format!("local reads have failed for {seconds}s"));
        Check::new("serializable_read", Part::Store, &[Probe::Live], status).with_reading(reading)
    }

    fn ok_if_fresh(&self) -> Status {
        if self.is_response_fresh { Status::Ok } else { Status::Unknown }
    }

    /// Core's newest response, however old it is, if it has the field `liveness`.
    fn response_with_liveness(&self) -> Option<&ObserveResponse> {
        self.observation.response().filter(|response| response.liveness.is_some())
    }

    /// The status and the duration of a streak of bad responses. The status is a failure, with the
    /// text `reason(seconds)`, once the streak has [`BAD_OBSERVATIONS_MIN`] responses and covers
    /// the window.
    fn judge_streak(
        &self,
        streak: Option<&Streak>,
        reason: impl FnOnce(u64) -> String,
    ) -> (Status, Option<Reading>) {
        if self.response_with_liveness().is_none() {
            return (Status::Unknown, None);
        }
        let lasted = streak.map(|streak| streak.until.duration_since(streak.since));
        let lasted = lasted.unwrap_or_default();
        let is_enough = streak.is_some_and(|streak| streak.responses >= BAD_OBSERVATIONS_MIN);
        let status = if is_enough && lasted >= self.window {
            Status::Failed(reason(lasted.as_secs()))
        } else {
            self.ok_if_fresh()
        };
        (status, Some(Reading::seconds(lasted, self.window)))
    }
}

/// How long the consensus loop has been stuck while it should move: while core serves and
/// reports no long operation.
fn stuck_for(response: &ObserveResponse) -> Option<Duration> {
    let liveness = response.liveness.as_ref()?;
    let should_move = match phase(response) {
        Phase::Serving | Phase::Draining => !declares_operation(response),
        Phase::Unspecified
        | Phase::Starting
        | Phase::Opening
        | Phase::Restoring
        | Phase::Migrating
        | Phase::Replaying
        | Phase::Faulted => false,
    };
    should_move.then(|| Duration::from_millis(liveness.tick_age_ms))
}
