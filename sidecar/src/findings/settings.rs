//! Advice about the settings and the machine. It is no problem, and may stand for months.

use metastore_messages::admin::ClusterMember;

use super::Facts;

/// One sentence each. What concerns the whole cluster comes first.
pub(super) fn advice(facts: &Facts<'_>) -> Vec<String> {
    let reporting = facts.reporting();
    let is_finding = |warning: &&String| {
        let mut reports = reporting.iter().map(|member| member.facts);
        reports.any(|report| [&report.damage, &report.refuses_connections].contains(warning))
    };
    let of_core = facts.current().into_iter().flat_map(|response| &response.warnings);
    let of_programs = facts.settings.iter().chain(of_core.filter(|warning| !is_finding(warning)));
    let mut all: Vec<_> = even_voters(facts.members()).into_iter().collect();
    for sentence in of_programs.cloned().chain(facts.backup.advice()) {
        // Both programs may warn of the same setting.
        if !all.contains(&sentence) {
            all.push(sentence);
        }
    }
    all.sort_by_key(|sentence| is_about_a_value(sentence));
    all
}

/// Whether a sentence begins like `METASTORE_X="1": …`. Such advice must not hide what has just
/// happened, such as a change that was refused.
fn is_about_a_value(sentence: &str) -> bool {
    let subject = sentence.split_once(['=', ':']).map_or("", |(subject, _)| subject);
    ["METASTORE_", "ETCD_"].iter().any(|it| subject.starts_with(*it)) && !subject.contains(' ')
}

fn even_voters(members: &[ClusterMember]) -> Option<String> {
    let voters = members.iter().filter(|member| !member.is_learner).count();
    (voters > 0 && voters.is_multiple_of(2)).then(|| {
        let (survived, fewer) = (voters / 2 - 1, voters - 1);
        format!(
            "the cluster has {voters} voting members, of which {survived} may be down at once, as \
             with {fewer}: add or remove one"
        )
    })
}
