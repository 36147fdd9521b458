//! Computes the result of each health check from what the sidecar has observed of core.
//! `evaluate_tests.rs` is the specification. The table shows which probes each check affects.
//! The checks of the probe `live` are in `liveness.rs`.
//!
//! | check | startup | live | ready | health |
//! |---|---|---|---|---|
//! | `observed`: core's newest response is new enough | × | | × | × |
//! | `answering`: core responds to calls | | × | | |
//! | `ticking`, `applying`: its loops make progress | | × | | × |
//! | `opened`: the store is open, or a restore, migration or replay makes progress | × | | | |
//! | `serving`: core is neither starting nor draining, nor sends its clients to other members | | | × | × |
//! | `data_corruption`: there is no such alarm | | | × | × |
//! | `space`: there is no alarm for lack of space, and none of an unknown kind | | | | × |
//! | `accepting`: core accepts new connections | | | × | × |
//! | `linearizable_read`: core knows a leader, and has recently completed such a read | | | mode `quorum` | × |
//! | `serializable_read`: core can read its own store | × | for the window | × | × |
//! | `non_learner` | | | × | |
//! | `caught_up`: core has applied nearly all entries once since its start | | | × | |
//! | `disk_responds`: no call of core to its disk hangs | | | | × |
//! | `writable`: core can write to the data directory | | | | × |
//! | `disk` (`disk/check.rs`): there is enough free space | | | | × |
//!
//! A member that falls behind after it had caught up stays ready while its reads complete: moving
//! its clients to another member would make that one slow (KEP-4331). A member that has just
//! started is not ready until it has caught up, because a rollout would otherwise restart the next
//! member too early.
//!
//! A missing leader or a failed local read counts after several consecutive responses (`trend.rs`);
//! all other facts count at once. A check whose field core has not sent is `unknown`, which
//! fails no probe. In a phase that this sidecar does not know, core is not ready, but it is not
//! restarted.

use std::time::Duration;

use metastore_messages::admin::{AlarmKind, Consensus, Liveness, ObserveResponse, Phase, Role};
use metastore_settings::{HealthSettings, ReadinessMode};
use tokio::time::Instant;

use super::liveness::LivenessChecks;
use super::observation::Observation;
use super::response::{is_same_process, lag_behind_leader, phase, phase_in_words};
use super::trend::{Debounced, LAG_MAX, Thresholds};
use super::verdict::{Check, OBSERVED, Part, Probe, Reading, Status, Verdict};
use crate::admin::client::CoreError;

/// For 10 s after its start, a member may not have heard from an existing leader yet.
const LEADER_HEARD_MS: u64 = 10_000;

/// Evaluates all checks for an observation.
pub fn evaluate(observation: &Observation, settings: &HealthSettings, now: Instant) -> Verdict {
    let age = observation.latest.as_ref().map(|latest| now.duration_since(latest.at));
    let observed = observed_status(observation, age, settings.observation_max_age);
    let fresh_response = if observed == Status::Ok { observation.response() } else { None };
    let state = StateChecks { observation, settings, fresh_response, response_age: age };
    let liveness = LivenessChecks {
        observation,
        window: settings.liveness_window,
        is_response_fresh: fresh_response.is_some(),
    };

    let checks = [
        state.observed(observed),
        liveness.answering(),
        liveness.ticking(),
        liveness.applying(),
        state.opened(),
        state.serving(),
        state.accepting(),
        state.data_corruption(),
        state.space(),
        state.linearizable_read(),
        state.non_learner(),
        state.serializable_read(),
        liveness.serializable_read(),
        state.caught_up(),
        state.disk_responds(),
        state.writable(),
    ];
    // A check without an age of its own is as old as core's response.
    let checks = checks.into_iter().map(|check| match check.age {
        None => check.with_age(age),
        Some(_) => check,
    });
    Verdict { checks: checks.collect(), age, role: observation.role() }
}

/// The checks that do not affect liveness. Each method builds the check of the same name: it names
/// the probes, and takes the status from the function `<name>_status` below.
struct StateChecks<'a> {
    observation: &'a Observation,
    settings: &'a HealthSettings,
    /// Core's newest response, if the check `observed` succeeds.
    fresh_response: Option<&'a ObserveResponse>,
    /// The age of core's newest response, whether it is fresh or not.
    response_age: Option<Duration>,
}

impl StateChecks<'_> {
    fn observed(&self, status: Status) -> Check {
        let age_max = self.settings.observation_max_age;
        Check::new(OBSERVED, Part::Store, &[Probe::Startup, Probe::Ready, Probe::Health], status)
            .with_reading(self.response_age.map(|age| Reading::seconds(age, age_max)))
    }

    fn opened(&self) -> Check {
        let status = self.status_by(|response| opened_status(response, self.observation));
        Check::new("opened", Part::Store, &[Probe::Startup], status)
    }

    fn serving(&self) -> Check {
        Check::new(
            "serving",
            Part::Store,
            &[Probe::Ready, Probe::Health],
            self.status_by(serving_status),
        )
    }

    fn accepting(&self) -> Check {
        let status = accepting_status(self.consensus_while_serving());
        Check::new("accepting", Part::Store, &[Probe::Ready, Probe::Health], status)
    }

    fn data_corruption(&self) -> Check {
        let status = self.status_by(data_corruption_status);
        Check::new("data_corruption", Part::Store, &[Probe::Ready, Probe::Health], status)
    }

    fn space(&self) -> Check {
        Check::new("space", Part::Disk, &[Probe::Health], self.status_by(space_status))
    }

    fn linearizable_read(&self) -> Check {
        let probes: &[Probe] = match self.settings.readiness_mode {
            ReadinessMode::Quorum => &[Probe::Ready, Probe::Health],
            ReadinessMode::Local => &[Probe::Health],
        };
        let consensus = self.consensus_while_serving();
        let leader_trend = self.observation.trend.leader;
        let thresholds = Thresholds::from(self.settings);
        let status = linearizable_read_status(consensus, leader_trend);
        Check::new("linearizable_read", Part::Raft, probes, status)
            .with_reading(consensus.is_some().then(|| contrary_responses(leader_trend, thresholds)))
    }

    fn non_learner(&self) -> Check {
        let consensus = self.fresh_response.and_then(|response| response.consensus.as_ref());
        Check::new("non_learner", Part::Raft, &[Probe::Ready], non_learner_status(consensus))
    }

    fn serializable_read(&self) -> Check {
        let probes = &[Probe::Startup, Probe::Ready, Probe::Health];
        let read_trend = self.observation.trend.local_read;
        let thresholds = Thresholds::from(self.settings);
        let liveness = self.fresh_response.and_then(|response| response.liveness.as_ref());
        let status = serializable_read_status(self.fresh_response, read_trend);
        Check::new("serializable_read", Part::Store, probes, status)
            .with_reading(liveness.is_some().then(|| contrary_responses(read_trend, thresholds)))
            .with_age(read_age(liveness, self.response_age))
    }

    fn caught_up(&self) -> Check {
        let status = caught_up_status(self.fresh_response, self.observation.trend.has_caught_up);
        let lag = self.fresh_response.map(lag_behind_leader);
        Check::new("caught_up", Part::Raft, &[Probe::Ready], status)
            .with_reading(lag.map(|lag| Reading::count(lag, LAG_MAX, "entries")))
    }

    fn disk_responds(&self) -> Check {
        let liveness = self.fresh_response.and_then(|response| response.liveness.as_ref());
        let status = liveness.map_or(Status::Unknown, disk_responds_status);
        Check::new("disk_responds", Part::Disk, &[Probe::Health], status)
    }

    fn writable(&self) -> Check {
        Check::new("writable", Part::Disk, &[Probe::Health], self.status_by(writable_status))
    }

    /// Applies `rule` to the fresh response. Without one, the status is unknown.
    fn status_by(&self, rule: impl FnOnce(&ObserveResponse) -> Status) -> Status {
        self.fresh_response.map_or(Status::Unknown, rule)
    }

    fn consensus_while_serving(&self) -> Option<&Consensus> {
        let response = self.fresh_response.filter(|response| phase(response) == Phase::Serving)?;
        response.consensus.as_ref()
    }
}

/// Fails at once if core does not listen, and otherwise if no response is newer than `age_max`.
fn observed_status(observation: &Observation, age: Option<Duration>, age_max: Duration) -> Status {
    let Some(age) = age else {
        return Status::Failed(match &observation.refusal {
            None => "core has not answered yet".to_owned(),
            Some(refusal) => refusal.to_string(),
        });
    };
    if observation.is_core_absent() {
        return Status::Failed(CoreError::Absent.to_string());
    }
    ok_if(age <= age_max, || "stale".to_owned())
}

/// A restore, migration or replay with progress counts as opened: a restart would begin it again.
fn opened_status(response: &ObserveResponse, observation: &Observation) -> Status {
    match phase(response) {
        Phase::Serving | Phase::Draining => Status::Ok,
        Phase::Restoring | Phase::Migrating | Phase::Replaying
            if makes_progress(response, observation) =>
        {
            Status::Ok
        }
        // This sidecar does not know the phase. Restarting core would not help.
        Phase::Unspecified => Status::Unknown,
        Phase::Starting
        | Phase::Opening
        | Phase::Restoring
        | Phase::Migrating
        | Phase::Replaying
        | Phase::Faulted => Status::Failed(phase_in_words(response)),
    }
}

fn makes_progress(response: &ObserveResponse, observation: &Observation) -> bool {
    let done = |it: &ObserveResponse| it.process.as_ref().map(|process| process.progress_done);
    observation.previous.as_ref().is_some_and(|previous| {
        is_same_process(previous, response)
            && phase(previous) == phase(response)
            && done(previous) < done(response)
    })
}

fn serving_status(response: &ObserveResponse) -> Status {
    if phase(response) != Phase::Serving {
        return Status::Failed(phase_in_words(response));
    }
    // `unfit` is the reason why core sends its clients to other members, and is otherwise empty.
    let unfit_reason = response.consensus.as_ref().map_or("", |consensus| &consensus.unfit);
    ok_if(unfit_reason.is_empty(), || unfit_reason.to_owned())
}

fn data_corruption_status(response: &ObserveResponse) -> Status {
    let raised = response.alarms.iter().any(|alarm| alarm.kind() == AlarmKind::Corrupt);
    ok_if(!raised, || "ALARM CORRUPT".to_owned())
}

/// Fails for any alarm other than CORRUPT. All messages are the same as etcd's.
fn space_status(response: &ObserveResponse) -> Status {
    let raised = |kind| response.alarms.iter().any(|alarm| alarm.kind() == kind);
    if raised(AlarmKind::Nospace) {
        return Status::Failed("ALARM NOSPACE".to_owned());
    }
    ok_if(!raised(AlarmKind::Unspecified), || "ALARM UNKNOWN".to_owned())
}

/// Unknown while core does not serve: then the check `serving` fails.
fn linearizable_read_status(consensus: Option<&Consensus>, leader: Debounced) -> Status {
    match consensus {
        None => Status::Unknown,
        Some(_) if !leader.holds() => Status::Failed("RAFT NO LEADER".to_owned()),
        // Core reports a failed read only after waiting longer than an election takes, so the
        // failure counts at once.
        Some(Consensus { read_failure, .. }) => {
            ok_if(read_failure.is_empty(), || format!("RANGE ERROR:{read_failure}"))
        }
    }
}

fn accepting_status(consensus: Option<&Consensus>) -> Status {
    let failure = consensus.map(|consensus| &consensus.accept_failure);
    failure.map_or(Status::Unknown, |why| ok_if(why.is_empty(), || why.clone()))
}

fn non_learner_status(consensus: Option<&Consensus>) -> Status {
    match consensus.map(Consensus::role) {
        None | Some(Role::Unspecified) => Status::Unknown,
        Some(Role::Learner) => Status::Failed("the member is a learner".to_owned()),
        Some(Role::Follower | Role::Candidate | Role::Leader) => Status::Ok,
    }
}

/// Core reads its own store only while it serves.
fn serializable_read_status(
    fresh_response: Option<&ObserveResponse>,
    local_read: Debounced,
) -> Status {
    match fresh_response {
        Some(response) if response.liveness.is_some() && phase(response) == Phase::Serving => {
            ok_if(local_read.holds(), || "RANGE ERROR:a local read failed".to_owned())
        }
        Some(_) | None => Status::Unknown,
    }
}

/// The age of core's last local read: its age in the response, plus the `age` of the response.
fn read_age(liveness: Option<&Liveness>, age: Option<Duration>) -> Option<Duration> {
    Some(Duration::from_millis(liveness?.local_read_age_ms) + age?)
}

fn caught_up_status(fresh_response: Option<&ObserveResponse>, has_caught_up: bool) -> Status {
    let Some(response) = fresh_response.filter(|response| phase(response) == Phase::Serving) else {
        return Status::Unknown;
    };
    let Some(consensus) = &response.consensus else { return Status::Unknown };
    // Without a leader, a member receives no more entries, so it has caught up once it has applied
    // nearly all that it knows of.
    let uptime_ms = response.process.as_ref().map_or(0, |process| process.uptime_ms);
    let has_no_leader = consensus.leader_id == 0 && uptime_ms > LEADER_HEARD_MS;
    let lag = lag_behind_leader(response);
    if has_caught_up || (has_no_leader && lag <= LAG_MAX) {
        return Status::Ok;
    }
    let applied = consensus.applied_index;
    Status::Failed(format!("catching up, {applied} of {} entries applied", applied + lag))
}

fn disk_responds_status(liveness: &Liveness) -> Status {
    let seconds = liveness.operation_age_ms / 1000;
    ok_if(!liveness.disk_hangs, || {
        format!("the disk of this member hangs: a {} has taken {seconds}s", liveness.operation)
    })
}

/// Unknown before core serves: core tests its data directory only after it has opened it.
fn writable_status(response: &ObserveResponse) -> Status {
    match response.disk {
        Some(disk) if phase(response) == Phase::Serving => {
            ok_if(disk.writable, || "the data directory is not writable".to_owned())
        }
        Some(_) | None => Status::Unknown,
    }
}

/// How many consecutive responses contradict the debounced value, and how many would flip it.
fn contrary_responses(fact: Debounced, thresholds: Thresholds) -> Reading {
    let needed = if fact.holds() { thresholds.failures } else { thresholds.successes };
    // The word "answers" is published in JSON, so it must not be changed.
    Reading::count(fact.contrary().into(), needed.into(), "answers")
}

fn ok_if(fact: bool, reason: impl FnOnce() -> String) -> Status {
    if fact { Status::Ok } else { Status::Failed(reason()) }
}

#[cfg(test)]
#[path = "evaluate_tests.rs"]
mod tests;
