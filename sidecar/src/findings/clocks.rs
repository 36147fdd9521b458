//! Findings about members whose clocks differ from those of the others.

use metastore_messages::words::milliseconds;

use super::{Facts, Finding, Kind};

/// Two clocks that differ by more than this disagree. etcd warns at the same difference.
const SKEW_MAX_MS: u64 = 1000;

const ADVICE: &str = "Consensus and leases do not depend on the clocks, but certificates, tokens \
    and the times of backups do. Synchronize the clocks with NTP.";

pub(super) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let reporting = facts.reporting();
    let offsets = || reporting.iter().filter_map(|it| it.listed.clock_offset_ms);
    let differ = |one: i64, other: i64| one.abs_diff(other) > SKEW_MAX_MS;
    let dissenters = |offset: i64| offsets().filter(|other| differ(offset, *other)).count();
    // Each offset is relative to this member's clock. The reference is the clock with which the
    // fewest others disagree. In a tie, it is the clock nearest to this member's.
    let common_ms = offsets().min_by_key(|it| (dissenters(*it), it.unsigned_abs())).unwrap_or(0);

    let mut found = Vec::new();
    for other in &reporting {
        if let Some(offset_ms) = other.listed.clock_offset_ms
            && differ(offset_ms, common_ms)
        {
            let direction = if offset_ms > common_ms { "ahead of" } else { "behind" };
            let skew = milliseconds(offset_ms.abs_diff(common_ms));
            let evidence = format!("its clock is at least {skew} {direction} those of the others");
            let finding = Finding::new(Kind::ClockSkew, "Clocks differ", evidence, ADVICE);
            found.push(finding.about(&other.name));
        }
    }
    found
}
