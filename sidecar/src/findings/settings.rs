//! Advice about the settings and the machine. Unlike a finding, advice does not indicate a current
//! problem, and may remain for months.

use metastore_messages::admin::{ClusterMember, CommonSettings};
use metastore_messages::words::{bytes, count, milliseconds};

use super::facts::Reporting;
use super::{Facts, sidecars};
use crate::health::response::voters;

/// Formats the value of one setting.
type Shown = fn(&CommonSettings) -> String;

/// The settings that should be equal on all members. Their rounded, formatted values are compared,
/// so the default quotas of volumes that differ by a few blocks count as equal.
const COMMON: [(&str, Shown); 5] = [
    ("METASTORE_HEARTBEAT_INTERVAL", |it| milliseconds(it.heartbeat_interval_ms)),
    ("METASTORE_ELECTION_TIMEOUT", |it| milliseconds(it.election_timeout_ms)),
    ("METASTORE_QUOTA_BACKEND_BYTES", |it| it.quota_bytes.try_into().map_or("none".into(), bytes)),
    ("METASTORE_MAX_REQUEST_BYTES", |it| bytes(it.max_request_bytes)),
    ("METASTORE_MAX_TXN_OPS", |it| count(it.max_txn_ops)),
];

/// Returns all advice, one sentence each. Advice about the whole cluster comes first.
pub(super) fn advice(facts: &Facts<'_>) -> Vec<String> {
    let reporting = facts.reporting();
    let is_finding = |warning: &&String| {
        let mut reports = reporting.iter().map(|member| member.report);
        reports.any(|report| [&report.damage, &report.refuses_connections].contains(warning))
    };
    let of_core = facts.current().into_iter().flat_map(|response| &response.warnings);
    let of_programs = facts.settings.iter().chain(of_core.filter(|warning| !is_finding(warning)));

    let mut all = Vec::new();
    if let Some(sentence) = even_voters(facts.members()) {
        all.push(sentence);
    }
    all.extend(COMMON.iter().filter_map(|(name, shown)| difference(&reporting, name, *shown)));
    if let Some(sentence) = sidecars::advice(&reporting) {
        all.push(sentence);
    }
    for sentence in of_programs.cloned().chain(facts.backup.advice()) {
        // Both programs may warn of the same setting.
        if !all.contains(&sentence) {
            all.push(sentence);
        }
    }
    all.sort_by_key(|sentence| is_about_a_value(sentence));
    all
}

/// Whether a sentence begins like `METASTORE_X="1": …`. Such advice is sorted last, so that it does
/// not hide a recent event, such as a refused change of the settings.
fn is_about_a_value(sentence: &str) -> bool {
    let subject = sentence.split_once(['=', ':']).map_or("", |(subject, _)| subject);
    ["METASTORE_", "ETCD_"].iter().any(|it| subject.starts_with(*it)) && !subject.contains(' ')
}

fn difference(members: &[Reporting<'_>], name: &str, shown: Shown) -> Option<String> {
    let values = members.iter().filter_map(|it| Some((&it.name, shown(&it.report.settings?))));
    let (_, first) = values.clone().next()?;
    if values.clone().all(|(_, value)| value == first) {
        return None;
    }
    let listed: Vec<_> = values.map(|(member, value)| format!("{member}: {value}")).collect();
    Some(format!("the members differ in {name} ({}): give all the same value", listed.join(", ")))
}

fn even_voters(members: &[ClusterMember]) -> Option<String> {
    let voters = voters(members).count();
    (voters > 0 && voters.is_multiple_of(2)).then(|| {
        let survived = voters / 2 - 1;
        let fewer = voters - 1;
        format!(
            "the cluster has {voters} voting members, of which {survived} may be down at once, as \
             with {fewer}: add or remove one"
        )
    })
}
