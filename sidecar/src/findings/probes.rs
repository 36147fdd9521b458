//! Builds the finding for the most serious of this member's failing probes.

use metastore_messages::words::duration;

use super::links::Quorum;
use super::{Facts, Finding, Kind, Severity};
use crate::health::Probe;
use crate::health::checks::advice;

const REMOVED: &str = "This member was removed from its cluster, and does not start on this data. \
    See docs/operations/members.md, \"A member exits with code 65\".";
const STANDBY_FULL: &str = "The standby has paused following, and serves old data. Give it more \
    space before the source compacts; the list of alarms has the commands.";
const NO_QUORUM: &str = "Writes and linearizable reads fail. Start the missing members, or repair \
    the network. If their data is lost, see docs/operations/recovery.md, \"When a majority is \
    lost\".";
const NO_QUORUM_IN_POD: &str = "Writes and linearizable reads fail. Check why the missing pods are \
    down: kubectl describe pod POD. If they do not exist, scale the StatefulSet back to the number \
    of members. If their volumes are lost, name the surviving pod in the \
    chart's value recoverFrom: docs/operations/recovery.md, \"When a majority is lost\".";

/// Returns `None` if no probe fails. Outside a pod, a member that was removed from its cluster gets
/// the advice for that case, whichever probe fails.
pub(super) fn finding(facts: &Facts<'_>) -> Option<Finding> {
    let mut found = most_serious(facts)?;
    if is_removed(facts) && !facts.tunable.is_in_pod {
        REMOVED.clone_into(&mut found.advice);
    }
    Some(found)
}

fn most_serious(facts: &Facts<'_>) -> Option<Finding> {
    let member = facts.own_name();
    if let Some(dead) = failure(facts, Probe::Live, Kind::CoreDown, "Not alive") {
        return Some(dead.about(member));
    }
    if let Some(silent) = silence(facts) {
        return Some(silent.about(member));
    }
    if let Some(starting) = failure(facts, Probe::Startup, Kind::Starting, "Starting") {
        return Some(starting.at(Severity::Warning).about(member));
    }
    if let Some(of_cluster) = no_quorum(facts) {
        return Some(of_cluster);
    }
    if let Some(unready) = failure(facts, Probe::Ready, Kind::NotReady, "Not ready") {
        return Some(unready.about(member));
    }
    let unhealthy = failure(facts, Probe::Health, Kind::NotHealthy, "Not healthy")?;
    Some(unhealthy.about(member))
}

/// A critical finding for the first failing check of `probe`, if there is one.
fn failure(facts: &Facts<'_>, probe: Probe, kind: Kind, title: &str) -> Option<Finding> {
    let mut checks = facts.verdict.checks_of(probe);
    let (check, reason) = checks.find_map(|check| Some((check.name, check.failure()?)))?;
    let advice = match check {
        "space" if facts.is_standby() => STANDBY_FULL,
        _ => advice(check, facts.tunable.is_in_pod),
    };
    Some(Finding::new(kind, title, reason, advice).at(Severity::Critical))
}

/// Core has not responded yet, or not recently.
fn silence(facts: &Facts<'_>) -> Option<Finding> {
    if facts.verdict.is_observed() {
        return None;
    }
    let cause = facts.observation.silence.as_ref().map(|silence| silence.cause.to_string());
    let advice = advice("observed", facts.tunable.is_in_pod);
    let Some(age) = facts.verdict.age else {
        let reason = facts.verdict.reason(Probe::Startup).unwrap_or_default();
        let evidence =
            cause.map_or_else(|| reason.to_owned(), |cause| format!("{reason}: {cause}"));
        return Some(Finding::new(Kind::CoreDown, "Waiting for core", evidence, advice));
    };
    let cause = cause.as_deref().unwrap_or("the sidecar has not asked it since");
    let evidence = format!("core last responded {} ago: {cause}", duration(age));
    let finding = Finding::new(Kind::CoreDown, "Core is not responding", evidence, advice);
    Some(finding.at(Severity::Critical))
}

/// This member has no leader, and reaches too few voters to elect one.
fn no_quorum(facts: &Facts<'_>) -> Option<Finding> {
    let quorum = Quorum::of(facts.members());
    let mut checks = facts.verdict.checks_of(Probe::Health);
    let lacks_majority = quorum.spare().is_none();
    let is_lost = !quorum.unreachable.is_empty()
        && lacks_majority
        && checks.any(|check| check.name == "linearizable_read" && check.failure().is_some());
    if !is_lost {
        return None;
    }
    let evidence = format!(
        "{}, and no leader: no contact with {}",
        quorum.in_words(),
        quorum.unreachable.join(", ")
    );
    let advice = if facts.tunable.is_in_pod { NO_QUORUM_IN_POD } else { NO_QUORUM };
    let finding = Finding::new(Kind::NoQuorum, "No quorum", evidence, advice);
    Some(finding.at(Severity::Critical))
}

/// Whether this member is missing from core's last member list. A removal can go unnoticed, because
/// core may exit before the sidecar has seen the new list.
fn is_removed(facts: &Facts<'_>) -> bool {
    let consensus = facts.observation.response().and_then(|response| response.consensus.as_ref());
    consensus.is_some_and(|consensus| {
        !consensus.members.is_empty() && !consensus.members.iter().any(|it| facts.is_own(it))
    })
}
