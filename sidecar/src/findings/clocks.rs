//! Findings about members whose clocks differ from those of the others.

use metastore_messages::words::milliseconds;

use super::{Facts, Finding, Kind};

/// etcd warns at the same difference.
const SKEW_MAX_MS: u64 = 1000;

const ADVICE: &str = "Consensus and leases do not depend on the clocks, but certificates, tokens \
    and the times of backups do. Synchronize the clocks with NTP.";

pub(super) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let reporting = facts.reporting();
    let clocks = reporting.iter().filter_map(|it| Some((&it.name, it.member.clock_offset_ms?)));
    let differ = |one: i64, other: i64| one.abs_diff(other) > SKEW_MAX_MS;
    // The clock with which the most others agree; among equals, the nearest to this member's.
    let dissent = |offset: &i64| {
        (clocks.clone().filter(|(_, other)| differ(*offset, *other)).count(), offset.unsigned_abs())
    };
    let common_ms = clocks.clone().map(|(_, offset)| offset).min_by_key(dissent).unwrap_or(0);
    let finding = |(name, offset_ms): (&String, i64)| {
        let direction = if offset_ms > common_ms { "ahead of" } else { "behind" };
        let skew = milliseconds(offset_ms.abs_diff(common_ms));
        let evidence = format!("its clock is at least {skew} {direction} those of the others");
        Finding::new(Kind::ClockSkew, "Clocks differ", evidence, ADVICE).about(name)
    };
    clocks.clone().filter(|(_, offset)| differ(*offset, common_ms)).map(finding).collect()
}
