//! Findings about members that are slow. Core reports only figures that have lasted for 30 s.
//!
//! A member's `report` is what it says about itself, and `listed` is its entry in the member list
//! of this sidecar's core.

use metastore_messages::admin::Link;
use metastore_messages::words::{microseconds, milliseconds};

use super::facts::{Reporting, SYNC_SLOW_US};
use super::links::is_stalled;
use super::pairs::{self, Pair};
use super::{Facts, Finding, Kind};

/// The threshold of a slow disk for a member whose CPU is throttled. It is higher, because
/// throttling also prolongs a sync.
const SYNC_SLOW_THROTTLED_US: u64 = 1_000_000;
/// A member is reported if at least this part of its clients' calls times out.
const TIMED_OUT_PERMILLE: u64 = 10;
/// A member is reported if it applies writes at least this much later than the others.
const LAG_LONG_MS: u64 = 5000;
/// A link with a longer round trip is slow. This is the threshold of etcd's alert, and 1.5 times
/// the default heartbeat interval.
const ROUND_TRIP_SLOW_US: u64 = 150_000;
/// Multiplying a heartbeat interval in milliseconds by this gives 1.5 intervals in microseconds.
const ROUND_TRIP_US_PER_HEARTBEAT_MS: u64 = 1500;

// The advice of each finding, which states its effect and what to do.
const CPU_ADVICE: &str = "Its clients wait, and all clients do while it leads. Raise its CPU limit \
    or remove it. As the leader, it steps aside only if another voter is far less throttled.";
const DISK_ADVICE: &str = "Its clients wait, and all writes do if the quorum needs it. Find what \
    else uses its volume, or move the member to a faster one.";
const NETWORK_ADVICE: &str = "Calls that need these members wait for the network. Look for packet \
    loss or a saturated link, and keep the leadership at a near member: \
    METASTORE_LEADER_PRIORITY.";
const BEHIND_ADVICE: &str = "Its linearizable reads wait, and its serializable reads return old \
    data. Check its disk, its CPU and its network, or write less.";
const TIMEOUTS_ADVICE: &str = "If no finding above gives the cause, read the recent slow calls on \
    that member's page, and look for packet loss between it and the leader.";

pub(super) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let members = facts.reporting();
    let mut found = Vec::new();
    for member in &members {
        let of_member = [cpu(member), disk(facts, member), behind(member), timeouts(member)];
        found.extend(of_member.into_iter().flatten().map(|finding| finding.about(&member.name)));
    }
    found.extend(network(facts, &members));
    found
}

fn cpu(member: &Reporting<'_>) -> Option<Finding> {
    if !member.is_throttled() {
        return None;
    }
    let percent = member.report.throttled_permille / 10;
    let evidence = format!("its CPU limit pauses it in {percent} % of the scheduler's periods");
    Some(Finding::new(Kind::CpuThrottled, "CPU is throttled", evidence, CPU_ADVICE))
}

fn disk(facts: &Facts<'_>, member: &Reporting<'_>) -> Option<Finding> {
    let limit_us = if member.is_throttled() { SYNC_SLOW_THROTTLED_US } else { SYNC_SLOW_US };
    if member.report.sync_us <= limit_us {
        return None;
    }
    // The newest duration is shown if it is longer, because at first the reported figure still
    // includes the faster syncs from before the slowdown.
    let newest_sync_us = member.listed.sync_us.unwrap_or(0);
    let sync_us = member.report.sync_us.max(newest_sync_us);
    let others = facts.members().iter().filter(|other| other.id != member.listed.id);
    let fastest_other_us = others.filter_map(|other| other.sync_us).min();
    let comparison = fastest_other_us
        .filter(|sync_us| *sync_us <= SYNC_SLOW_US)
        .map(|sync_us| format!("; another member's takes {}", microseconds(sync_us)));
    let evidence = format!(
        "its disk takes {} for a sync{}",
        microseconds(sync_us),
        comparison.unwrap_or_default()
    );
    Some(Finding::new(Kind::SlowDisk, "Slow disk", evidence, DISK_ADVICE))
}

fn behind(member: &Reporting<'_>) -> Option<Finding> {
    let lag_ms = member.report.lag_ms;
    if lag_ms < LAG_LONG_MS {
        return None;
    }
    let evidence = format!("it applies writes at least {} after the others", milliseconds(lag_ms));
    Some(Finding::new(Kind::MemberBehind, "A member is behind", evidence, BEHIND_ADVICE))
}

fn timeouts(member: &Reporting<'_>) -> Option<Finding> {
    let permille = member.report.timed_out_permille;
    if permille < TIMED_OUT_PERMILLE {
        return None;
    }
    let evidence = format!("{} % of its clients' calls time out", (permille / 10).min(100));
    Some(Finding::new(Kind::CallsTimeOut, "Calls time out", evidence, TIMEOUTS_ADVICE))
}

/// Reports slow links. The links of a throttled or stalled member are skipped: its pings are late
/// for that reason, and it has a finding of its own.
fn network(facts: &Facts<'_>, members: &[Reporting<'_>]) -> Vec<Finding> {
    let is_skipped = |id| {
        facts.member(id).is_some_and(is_stalled)
            || members.iter().any(|member| member.listed.id == id && member.is_throttled())
    };
    let mut slow = Vec::new();
    for from in members.iter().filter(|from| !is_skipped(from.listed.id)) {
        // The limit rises to 1.5 heartbeat intervals, because a long interval shows that the
        // operator expects a slow network.
        let heartbeat_ms = from.report.settings.map_or(0, |it| it.heartbeat_interval_ms);
        let heartbeat_limit_us = heartbeat_ms.saturating_mul(ROUND_TRIP_US_PER_HEARTBEAT_MS);
        let limit_us = ROUND_TRIP_SLOW_US.max(heartbeat_limit_us);
        let is_slow = |link: &&Link| link.failure.is_empty() && link.round_trip_us > limit_us;
        let links = from.report.links.iter().filter(is_slow);
        let links = links.filter(|link| !is_skipped(link.to));
        slow.extend(links.filter_map(|link| Pair::new(facts, from.listed, link)));
    }
    let finding = |group: pairs::Group<'_>| {
        let least_us = group.pairs.iter().map(|pair| pair.link.round_trip_us).min().unwrap_or(0);
        let evidence = format!(
            "a round trip between it and {} takes {}",
            group.others(),
            microseconds(least_us)
        );
        Finding::new(Kind::SlowNetwork, "Slow network", evidence, NETWORK_ADVICE)
            .about(&group.member)
    };
    pairs::by_member(facts, slow).into_iter().map(finding).collect()
}
