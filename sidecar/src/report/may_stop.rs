//! The part of the report that says whether this member can be stopped without costing the quorum.
//! If core responds, it makes that decision, and this module only puts it into words. Otherwise the
//! sidecar decides. No I/O.

use std::collections::BTreeSet;

use metastore_messages::admin::{Absence, AbsentVoter, Consensus, StopCheck, StopOutcome};
use serde::{Deserialize, Serialize};

use crate::findings::{Finding, Kind};
use crate::health::{Observation, Verdict};
use crate::wall_clock::ms;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MayStop {
    pub allowed: bool,
    pub reason: String,
    /// What an allowed stop would cost.
    pub warning: Option<String>,
    /// The voters that do not count towards the quorum because they store no new entries or lack a
    /// connection to another voter. The rollout controller acts on this list.
    pub impaired: Vec<String>,
    /// The age of the oldest fact on which the answer relies.
    pub age_ms: u64,
}

impl MayStop {
    fn yes(reason: &str, warning: Option<String>) -> Self {
        Self { allowed: true, reason: reason.to_owned(), warning, ..Self::default() }
    }

    fn no(reason: &str) -> Self {
        Self { allowed: false, reason: reason.to_owned(), ..Self::default() }
    }
}

/// Returns `None` if core's response contains no `consensus` or no decision, for example because
/// a later release of core has made one that this sidecar does not know.
pub(super) fn may_stop(
    observation: &Observation,
    verdict: &Verdict,
    findings: &[Finding],
) -> Option<MayStop> {
    if observation.is_core_absent() {
        let never_reached = "this sidecar has never reached core, which may be running with \
                             another admin socket; look at the status of another member";
        // Nothing listens on the admin socket. That proves that core has stopped only if core has
        // responded on this socket before.
        let has_ever_responded = observation.response().is_some();
        return Some(if has_ever_responded {
            MayStop::yes("its core is not running", None)
        } else {
            MayStop::no(never_reached)
        });
    }
    let current = if verdict.is_observed() { observation.response() } else { None };
    let Some(response) = current else {
        let reason = "its core does not respond to the sidecar, but may still vote; look at the \
                      status of another member";
        return Some(MayStop::no(reason));
    };
    let age_ms = verdict.age.map_or(0, ms);
    let consensus = response.consensus.as_ref()?;
    if consensus.members.is_empty() {
        return Some(MayStop {
            age_ms,
            ..MayStop::yes("it is starting, and does not vote yet", None)
        });
    }

    let check = consensus.stop_check.as_ref()?;
    let slow_members = slow_others(findings, &consensus.name);
    let mut answer = in_words(check, slow_members)?;
    answer.impaired = impaired_voters(consensus, check);
    answer.age_ms = age_ms.saturating_add(check.age_ms);
    let has_expired = findings.iter().any(|finding| finding.kind == Kind::CertificateExpired);
    if answer.allowed && answer.warning.is_none() && has_expired {
        let expired = "a certificate has expired, so the member may not reconnect; renew it first";
        answer.warning = Some(expired.to_owned());
    }
    Some(answer)
}

/// The names for [`MayStop::impaired`]. A voter that is only not ready or behind
/// (`Absence::Unavailable`) is not impaired.
fn impaired_voters(consensus: &Consensus, check: &StopCheck) -> Vec<String> {
    // A member that has not reported yet, as after a start, is not known to be impaired.
    let has_reported =
        |name: &str| consensus.members.iter().any(|it| it.name == name && it.facts.is_some());
    let is_impaired =
        |voter: &&AbsentVoter| voter.absence() != Absence::Unavailable && has_reported(&voter.name);
    check.absent.iter().filter(is_impaired).map(|it| it.name.clone()).collect()
}

/// Puts core's decision into words; `None` if core has made none. `slow` lists the other members
/// that are slow.
fn in_words(check: &StopCheck, slow: Option<String>) -> Option<MayStop> {
    Some(match check.outcome() {
        StopOutcome::Unspecified => return None,
        StopOutcome::Spare => {
            let warning = slow.map(|names| format!("writes may then wait for {names}"));
            MayStop::yes("the other voters are a quorum", warning)
        }
        StopOutcome::NoVoter => MayStop::yes("it is not a voter", None),
        StopOutcome::TooFewVoters => {
            let warning = "a cluster of one or two voters serves no writes while one is stopped";
            MayStop::yes("all voters are present", Some(warning.to_owned()))
        }
        StopOutcome::OutsideQuorum => {
            let warning = "it has no leader or receives no entries; find the cause first";
            MayStop::yes("it is not part of a quorum", Some(warning.to_owned()))
        }
        StopOutcome::Electing => MayStop::no("it has no leader at the moment; ask again"),
        StopOutcome::Needed => {
            let absent: Vec<_> = check.absent.iter().map(absence).collect();
            MayStop::no(&format!("the quorum needs it, because {}", absent.join(", and ")))
        }
    })
}

fn absence(voter: &AbsentVoter) -> String {
    let name = &voter.name;
    match voter.absence() {
        Absence::Unspecified | Absence::Unavailable => format!("{name} is not ready or is behind"),
        Absence::Unreachable => format!("{name} is unreachable"),
        Absence::Stalled => format!("{name} stores no new entries"),
        // The fault may be at either end.
        Absence::Unlinked => {
            format!("a connection between {name} and another remaining voter does not work")
        }
    }
}

/// The names of the other members that are slow.
fn slow_others(findings: &[Finding], own_name: &str) -> Option<String> {
    let is_slow = |finding: &&Finding| {
        matches!(finding.kind, Kind::SlowDisk | Kind::CpuThrottled | Kind::SlowNetwork)
    };
    let names = findings.iter().filter(is_slow).filter_map(|finding| finding.member.as_deref());
    let names: BTreeSet<_> = names.filter(|name| *name != own_name).collect();
    (!names.is_empty()).then(|| Vec::from_iter(names).join(", "))
}

#[cfg(test)]
mod tests {
    use metastore_messages::admin::MemberFacts;

    use super::*;
    use crate::admin::client::CoreError;
    use crate::report::samples::{Sample, members};

    fn sample(outcome: StopOutcome, absence: Option<Absence>) -> Sample {
        Sample::with(|response| {
            members(response, 3, 0);
            let voter = |it: Absence| AbsentVoter { name: "m2".to_owned(), absence: it.into() };
            let absent = absence.map(voter).into_iter().collect();
            let consensus = response.consensus.as_mut().unwrap();
            consensus.stop_check = Some(StopCheck { outcome: outcome.into(), absent, age_ms: 700 });
            consensus.members[2].facts = Some(MemberFacts::default());
            consensus.members[1].facts =
                Some(MemberFacts { sync_us: 900_000, ..Default::default() });
        })
    }

    #[test]
    fn each_outcome_has_its_answer() {
        for (outcome, allowed, warning) in [
            (StopOutcome::Spare, true, Some("writes may then wait for m1")),
            (StopOutcome::NoVoter, true, None),
            (StopOutcome::TooFewVoters, true, Some("a cluster of one or two")),
            (StopOutcome::OutsideQuorum, true, Some("it has no leader")),
            (StopOutcome::Electing, false, None),
        ] {
            let answer = sample(outcome, None).report().may_stop.unwrap();
            assert_eq!((answer.allowed, answer.warning.is_some()), (allowed, warning.is_some()));
            assert!(answer.warning.unwrap_or_default().starts_with(warning.unwrap_or_default()));
            assert_eq!(answer.age_ms, 700);
        }
        let answer = sample(StopOutcome::Needed, Some(Absence::Stalled)).report().may_stop.unwrap();
        assert_eq!(answer.reason, "the quorum needs it, because m2 stores no new entries");
        assert_eq!((answer.allowed, answer.impaired), (false, vec!["m2".to_owned()]));
    }

    #[test]
    fn a_silent_core_may_still_vote_and_an_absent_one_does_not() {
        let mut silent = sample(StopOutcome::Spare, None).silent(5);
        assert!(!silent.report().may_stop.unwrap().allowed);
        let now = silent.start + silent.age;
        silent.observation.record_failure(now, now, CoreError::Absent);
        assert!(silent.report().may_stop.unwrap().allowed);
        assert_eq!(Sample::with(|it| members(it, 3, 0)).report().may_stop, None);
    }
}
