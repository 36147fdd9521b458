//! Advice about the settings and the machine. Unlike a finding, advice does not indicate a current
//! problem, and may remain for months.

use metastore_messages::admin::{ClusterMember, CommonSettings};
use metastore_messages::words::{bytes, count, milliseconds};

use super::facts::Reporting;
use super::{Facts, sidecars};
use crate::health::response::voters;

/// Formats the value of one setting.
type FormatValue = fn(&CommonSettings) -> String;

/// The settings that should be equal on all members. Their rounded, formatted values are compared,
/// so the default quotas of volumes that differ by a few blocks count as equal.
const COMMON_SETTINGS: [(&str, FormatValue); 5] = [
    ("METASTORE_HEARTBEAT_INTERVAL", |it| milliseconds(it.heartbeat_interval_ms)),
    ("METASTORE_ELECTION_TIMEOUT", |it| milliseconds(it.election_timeout_ms)),
    ("METASTORE_QUOTA_BACKEND_BYTES", format_quota),
    ("METASTORE_MAX_REQUEST_BYTES", |it| bytes(it.max_request_bytes)),
    ("METASTORE_MAX_TXN_OPS", |it| count(it.max_txn_ops)),
];

fn format_quota(settings: &CommonSettings) -> String {
    // A negative value means that there is no quota.
    u64::try_from(settings.quota_bytes).map_or("none".into(), bytes)
}

/// Returns all advice, one sentence each. Advice about the whole cluster comes first, and advice
/// about the value of a single variable comes last.
pub(super) fn advice(facts: &Facts<'_>) -> Vec<String> {
    let reporting_members = facts.reporting();
    let mut sentences = Vec::new();
    sentences.extend(advice_on_even_voters(facts.members()));
    for (variable, format_value) in COMMON_SETTINGS {
        sentences.extend(advice_on_difference(&reporting_members, variable, format_value));
    }
    sentences.extend(sidecars::advice_on_missing(&reporting_members));

    let sidecar_warnings = facts.settings.iter().cloned();
    let core_warnings = core_warnings(facts, &reporting_members);
    for sentence in sidecar_warnings.chain(core_warnings).chain(facts.backup.advice()) {
        // Both programs may warn of the same setting.
        if !sentences.contains(&sentence) {
            sentences.push(sentence);
        }
    }
    // The sort is stable, so it only moves the advice about values to the end.
    sentences.sort_by_key(|sentence| is_about_a_value(sentence));
    sentences
}

/// The warnings in core's current response, except those that are findings.
fn core_warnings(facts: &Facts<'_>, members: &[Reporting<'_>]) -> Vec<String> {
    let Some(response) = facts.current() else { return Vec::new() };
    response.warnings.iter().filter(|warning| !is_finding(warning, members)).cloned().collect()
}

/// Whether a warning of core repeats a member's report of damage or of refused connections. Both
/// are current problems, and so are findings.
fn is_finding(warning: &str, members: &[Reporting<'_>]) -> bool {
    members.iter().any(|member| {
        member.report.damage == warning || member.report.refuses_connections == warning
    })
}

/// Whether a sentence begins like `METASTORE_X="1": …`. Such advice is sorted last, so that it does
/// not hide a recent event, such as a refused change of the settings.
fn is_about_a_value(sentence: &str) -> bool {
    let subject = sentence.split_once(['=', ':']).map_or("", |(subject, _)| subject);
    ["METASTORE_", "ETCD_"].iter().any(|it| subject.starts_with(*it)) && !subject.contains(' ')
}

/// Lists each member's value of `variable`, unless all values are equal. Members that do not report
/// their settings are left out.
fn advice_on_difference(
    members: &[Reporting<'_>],
    variable: &str,
    format_value: FormatValue,
) -> Option<String> {
    let mut values = Vec::new();
    for member in members {
        if let Some(settings) = &member.report.settings {
            values.push((&member.name, format_value(settings)));
        }
    }
    let (_, first) = values.first()?;
    if values.iter().all(|(_, value)| value == first) {
        return None;
    }
    let listed: Vec<_> =
        values.iter().map(|(member, value)| format!("{member}: {value}")).collect();
    let listed = listed.join(", ");
    Some(format!("the members differ in {variable} ({listed}): give all the same value"))
}

/// An even number of voters tolerates no more failures than a cluster with one voter less.
fn advice_on_even_voters(members: &[ClusterMember]) -> Option<String> {
    let voters = voters(members).count();
    (voters > 0 && voters.is_multiple_of(2)).then(|| {
        let tolerated_failures = voters / 2 - 1;
        let one_less = voters - 1;
        format!(
            "the cluster has {voters} voting members, of which {tolerated_failures} may be down at \
             once, as with {one_less}: add or remove one"
        )
    })
}
