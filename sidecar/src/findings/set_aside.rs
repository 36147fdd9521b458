//! The finding about data that a pod has set aside, and keeps until an operator deletes it.

use metastore_backups::shown_time;

use super::{Facts, Finding, Kind};

const ADVICE: &str = "That data stays on the volume. Copy what you need, and then run in that pod: \
    metastore-core delete-set-aside.";

pub(super) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let mut found = Vec::new();
    for member in facts.reporting() {
        let Some(seconds) = member.report.set_aside_unix_seconds else { continue };
        let at = shown_time(seconds.saturating_mul(1000).cast_signed());
        let evidence =
            format!("the data that it set aside at {at} may contain writes that the cluster lacks");
        let finding = Finding::new(Kind::DataSetAside, "Data set aside", evidence, ADVICE);
        found.push(finding.about(&member.name));
    }
    found
}
