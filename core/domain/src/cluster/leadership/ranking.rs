//! The order in which a leader prefers the other voters as its successor.
//!
//! A member is *degraded* if its disk or its CPU is far slower than another voter's. A measurement
//! is *sustained* if it has lasted for most of the last minute ([`crate::cluster::sustained`]).

use std::cmp::Reverse;
use std::time::Duration;

/// A member can count as degraded only if it reaches one of these two thresholds. They equal the
/// thresholds of the sidecar's findings `slow_disk` and `cpu_throttled`, so an operator sees a
/// finding for each degraded member.
const SYNC_SLOW_US: u64 = 100_000;
const THROTTLED_PERMILLE: u64 = 500;
/// A member is far slower than another if its measurement is this many times as high.
const FAR_SLOWER_FACTOR: u64 = 3;

/// A member's measurements of its disk and CPU. The default value means that nothing is known.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Speed {
    /// The sustained duration of a log sync. It is 0 if the member has made too few syncs, as after
    /// a start or a partition.
    pub sync_us: u64,
    /// The duration of the newest sync, or 0 if the member has made none.
    pub newest_sync_us: u64,
    /// The sustained CPU throttling. It is `None` if the member has not run long enough.
    pub throttled_permille: Option<u64>,
}

impl Speed {
    pub fn has_slower_disk(self, other: Self) -> bool {
        let other_us = if other.sync_us > 0 { other.sync_us } else { other.newest_sync_us };
        other_us > 0 && self.sync_us > SYNC_SLOW_US.max(other_us.saturating_mul(FAR_SLOWER_FACTOR))
    }

    pub fn is_more_throttled(self, other: Self) -> bool {
        match (self.throttled_permille, other.throttled_permille) {
            (Some(own), Some(other)) => {
                own >= THROTTLED_PERMILLE.max(other.saturating_mul(FAR_SLOWER_FACTOR))
            }
            _ => false,
        }
    }

    /// Whether this member is degraded in comparison with `other`, in its disk or in its CPU.
    /// Members that are equally slow are not degraded, because no transfer would help.
    pub fn is_far_slower(self, other: Self) -> bool {
        self.has_slower_disk(other) || self.is_more_throttled(other)
    }
}

/// What a voter has recently reported. The default value means that it has reported nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Report {
    pub priority: i32,
    pub speed: Speed,
    pub majority_round_trip: Option<Duration>,
    /// The members to which it has no connection.
    pub unlinked: Vec<u64>,
    /// It serves clients, and applies entries promptly.
    pub is_ready: bool,
    /// The voter's disk hangs, or the voter has not responded in time to a ping since this report.
    pub hangs: bool,
    /// The voter is damaged or stopping, or its StatefulSet was scaled down to exclude it.
    pub is_unfit: bool,
    /// The voter belongs to a standby cluster, and cannot reach the cluster that the standby
    /// copies.
    pub lacks_source: bool,
}

/// What the leader knows of a voter from consensus.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Replication {
    pub id: u64,
    /// The newest entry that is durable there.
    pub matched: u64,
    /// It has responded within the last election timeout.
    pub is_active: bool,
    pub is_caught_up: bool,
    pub lacks_space: bool,
    /// When a transfer to it failed, if that was recently.
    pub failed_at_ms: Option<i64>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Voter {
    pub replication: Replication,
    pub report: Report,
}

/// A voter with its assessment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    pub id: u64,
    /// The voter would make a good leader: it responds, is fit, caught up, connected, ready and not
    /// degraded, reaches its source if it has one, and has not recently failed a transfer.
    pub is_sound: bool,
    pub report: Report,
}

/// The fields are compared in this order, and a greater value is better.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// A voter that is silent or hangs cannot take over at all. An unfit one can, as a last resort,
    /// so this ranks above `is_fit`.
    responds: bool,
    is_fit: bool,
    /// Voters without a recent failed transfer come first, and then the voter whose failure is the
    /// oldest, so that retries rotate among the voters.
    failure: Reverse<Option<i64>>,
    log: Log,
    is_sound: bool,
    priority: i32,
    /// Fractions of a millisecond are noise.
    round_trip_ms: Reverse<u128>,
    matched: u64,
}

/// How much of the log a voter has. Writes wait while a successor catches up, so this ranks above
/// soundness and priority.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Log {
    Behind { matched: u64 },
    CaughtUp,
}

/// Orders the voters other than the leader, the best first.
pub fn rank(leader_id: u64, leader_speed: Speed, voters: &[Voter]) -> Vec<Candidate> {
    // Only the speeds of caught-up voters serve as a reference. A voter that receives no entries
    // makes no syncs, so its measurements are stale.
    let working = voters.iter().filter(|voter| voter.replication.is_caught_up);
    let speeds: Vec<_> = working.map(|voter| voter.report.speed).chain([leader_speed]).collect();
    let assess = |voter: &Voter| {
        let Voter { replication, report } = voter;
        let responds = replication.is_active && !report.hangs;
        let is_fit = !report.is_unfit && !replication.lacks_space;
        let is_degraded = speeds.iter().any(|other| report.speed.is_far_slower(*other));
        let is_sound = responds
            && is_fit
            && replication.failed_at_ms.is_none()
            && replication.is_caught_up
            && is_connected(voter, leader_id, voters)
            && report.is_ready
            && !report.lacks_source
            && !is_degraded;
        let matched = replication.matched;
        let rank = Rank {
            responds,
            is_fit,
            failure: Reverse(replication.failed_at_ms),
            log: if replication.is_caught_up { Log::CaughtUp } else { Log::Behind { matched } },
            is_sound,
            priority: report.priority,
            round_trip_ms: Reverse(report.majority_round_trip.unwrap_or(Duration::MAX).as_millis()),
            matched,
        };
        (rank, Candidate { id: replication.id, is_sound, report: report.clone() })
    };
    let mut assessed: Vec<_> = voters.iter().map(assess).collect();
    assessed.sort_by_key(|(rank, _)| Reverse(*rank));
    assessed.into_iter().map(|(_, candidate)| candidate).collect()
}

/// Whether `voter` has connections, in both directions, with all voters that the leader reaches.
/// Otherwise a transfer to it would cut one of them off.
fn is_connected(voter: &Voter, leader_id: u64, voters: &[Voter]) -> bool {
    let lacks_link = |from: &Voter, to: &Voter| from.report.unlinked.contains(&to.replication.id);
    let mut active = voters.iter().filter(|other| other.replication.is_active);
    !voter.report.unlinked.contains(&leader_id)
        && !active.any(|other| lacks_link(voter, other) || lacks_link(other, voter))
}

/// The time in which a member would reach a majority of the `voters`, including itself.
/// `round_trips` contains its round trip to each other voter that it reaches. Returns `None` if it
/// reaches no majority.
pub fn majority_round_trip(voters: usize, mut round_trips: Vec<Duration>) -> Option<Duration> {
    round_trips.push(Duration::ZERO);
    round_trips.sort_unstable();
    round_trips.get(voters / 2).copied()
}
