//! Findings about lost sidecars, and about the compaction that depends on them.
//!
//! A sidecar is *lost* if its core expects it but hears nothing from it. Core expects a sidecar if
//! one has called since core started, or if the member is a pod.

use std::time::Duration;

use metastore_messages::words::{counted, duration, milliseconds};
use metastore_settings::compaction as policy;

use super::facts::Reporting;
use super::{Facts, Finding, Kind};
use crate::compaction::{Outcome, stand_in};

/// How long a restart or an election may delay a compaction. This is added to the time after which
/// a compaction is overdue.
const RUN_DELAY_MAX: Duration = Duration::from_secs(60);

const ADVICE_LOST: &str = "It has no probes, page or backups, and nothing warns of its disk. Read \
    the end of the sidecar's log, and start it. If the member is to run without one, restart its \
    core.";
const ADVICE_LOST_IN_POD: &str = "The pod is not ready, and nothing warns of its disk. Read the \
    sidecar's log: kubectl logs POD -c sidecar --previous.";
const ADVICE_OVERDUE: &str = "History grows until core refuses writes. Read the last run on the \
    leader's page. To compact now, run: etcdctl compact REVISION.";

pub(super) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let advice = if facts.tunable.is_in_pod { ADVICE_LOST_IN_POD } else { ADVICE_LOST };
    let lost = |member: &Reporting<'_>| {
        let sidecar = member.report.sidecar.as_ref()?;
        let is_lost = sidecar.is_expected && stand_in::is_silent(sidecar);
        // This member's own sidecar is running this code, so it is not lost.
        if !is_lost || facts.is_own(member.listed) {
            return None;
        }
        let evidence = format!(
            "its core has heard nothing from its sidecar for {}",
            milliseconds(sidecar.silent_ms)
        );
        let finding = Finding::new(Kind::SidecarLost, "A sidecar is lost", evidence, advice);
        Some(finding.about(&member.name))
    };
    facts.reporting().iter().filter_map(lost).chain(overdue(facts)).collect()
}

/// Advice that names the members that have had no sidecar since their start.
pub(super) fn advice_on_missing(members: &[Reporting<'_>]) -> Option<String> {
    let has_none = |member: &&Reporting<'_>| {
        member.report.sidecar.as_ref().is_some_and(|it| !it.is_expected && stand_in::is_silent(it))
    };
    let names: Vec<_> =
        members.iter().filter(has_none).map(|member| member.name.as_str()).collect();
    (!names.is_empty()).then(|| {
        format!("no sidecar runs beside {}: start one, unless that is intended", names.join(", "))
    })
}

/// Reports history that should have been compacted two runs ago. If this member and the leader
/// have different retentions, the longer one counts. A standby is not checked.
fn overdue(facts: &Facts<'_>) -> Option<Finding> {
    let response = facts.current().filter(|response| response.standby.is_none())?;
    let leader_sidecar = stand_in::of_leader(response)?;
    let leader_retention = leader_sidecar.retention.as_ref()?;
    let retention = policy::keeping_both(&facts.tunable.compaction, leader_retention)?;

    let delay = retention.check_interval.saturating_mul(2).saturating_add(RUN_DELAY_MAX);
    let history = response.history.as_ref()?;
    let revisions = policy::overdue(history, &retention, delay)?;

    let last_outcome = facts.compaction.last.as_ref().map(|run| &run.outcome);
    let failure = last_outcome.filter(|outcome| matches!(outcome, Outcome::Failed(_)));
    let evidence = format!(
        "{} should have been compacted {} ago{}",
        counted(revisions, "revision", "revisions"),
        duration(delay),
        failure.map(|outcome| format!("; the last run here {outcome}")).unwrap_or_default()
    );
    Some(Finding::new(Kind::CompactionOverdue, "Compaction is overdue", evidence, ADVICE_OVERDUE))
}
