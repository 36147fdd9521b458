//! Findings about a standby (a live copy of another cluster) that does not follow its source.

use metastore_messages::words::milliseconds;

use super::{Facts, Finding, Kind, Severity};

/// A standby is reported if it lags by more than this. It usually lags by milliseconds.
pub const LAG_LONG_MS: u64 = 30_000;

const NEW_COPY: &str =
    "Reads return old or wrong data. The standby needs a new copy of its source.";
const NOT_FOLLOWING: &str = "Reads may return old data. The findings here or at the leader give \
    the reason; see docs/operations/standby.md, \"When following fails\".";

pub(super) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let Some(standby) = facts.current().and_then(|response| response.standby.as_ref()) else {
        return Vec::new();
    };
    let failing = standby.failures.iter().map(|failure| {
        let kind = Kind::StandbyTaskFailing;
        let title = "Standby task fails";
        Finding::new(kind, title, &failure.reason, NOT_FOLLOWING).about(facts.own_name())
    });
    let mut found: Vec<_> = failing.collect();
    // A lost connection fails several tasks with the same reason, which is reported only once.
    found.dedup();
    let critical = |kind, title, evidence| {
        Finding::new(kind, title, evidence, NEW_COPY).at(Severity::Critical)
    };
    let lag_ms = u64::try_from(standby.lag_ms).unwrap_or(0);
    if !standby.stopped.is_empty() {
        found.push(critical(Kind::StandbyStopped, "Standby has stopped", standby.stopped.as_str()));
    } else if standby.hashes_agree == Some(false) {
        let evidence = "the standby's hash is not that of its source";
        found.push(critical(Kind::StandbyDiffers, "Standby differs", evidence));
    } else if lag_ms > LAG_LONG_MS {
        let evidence = format!("it is {} behind its source", milliseconds(lag_ms));
        let finding = Finding::new(Kind::StandbyLagging, "Standby lags", evidence, NOT_FOLLOWING);
        found.push(finding.about(facts.own_name()));
    }
    found
}
