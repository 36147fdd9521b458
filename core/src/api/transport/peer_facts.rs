//! Records what this member has learned from its pings to one peer: the peer's report on its own
//! health (its *facts*), the progress of its log, the round trip, and the offset of its clock.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::time::Duration;

use metastore_domain::cluster::stall::{LogEnd, Stall};
use metastore_domain::cluster::stopping::STALLED;
use metastore_domain::cluster::sustained::Sustained;
use metastore_messages::admin::MemberFacts;
use metastore_messages::peer::Introduction;
use prost::Message;

/// Error texts in a report are cut to this many characters, because another program may have
/// written them.
const REASON_MAX: usize = 200;
/// A larger report is ignored, because the sidecar accepts only a limited amount of status data
/// from core.
const FACTS_BYTES_MAX: usize = 16 << 10;
/// The recent round trip is the minimum of this many pings. That filters out most queueing delays,
/// and still reflects a changed network route within 6 s.
const RECENT_ROUND_TRIPS: usize = 3;

/// Cuts an error text to the length that a report may contain.
pub(crate) fn shortened(reason: &str) -> String {
    reason.chars().take(REASON_MAX).collect()
}

/// What this member knows about one peer. Times are on the monotonic clock.
#[derive(Debug, Default)]
pub(crate) struct PeerFacts {
    /// The random id of the peer's current process.
    boot: u64,
    /// The newest report of that process.
    pub reported: Option<ReportedFacts>,
    pub applied_index: u64,
    /// For how long the peer has been behind without receiving entries.
    pub stall: Stall,
    /// How far the peer's clock is ahead of this member's, or behind if it is negative. The true
    /// difference is at least this large.
    pub clock_offset_ms: Option<i64>,
    /// The duration of the newest ping, whether or not it was answered.
    pub last_round_trip: Option<Duration>,
    /// The durations of all pings of the last minute.
    pub round_trip_us: Sustained,
    /// The round trips of the newest answered pings.
    recent_round_trips: VecDeque<Duration>,
    /// The state of the connection at the last periodic sample.
    pub connection: Option<ConnectionState>,
}

#[derive(Debug)]
pub(crate) struct ReportedFacts {
    pub facts: MemberFacts,
    /// When the report arrived.
    pub at_ms: i64,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct ConnectionState {
    pub is_connected: bool,
    pub since_ms: i64,
}

impl PeerFacts {
    /// Records the peer's response to a ping. `applied` is the highest index that any member has
    /// applied.
    pub(crate) fn record_introduction(
        &mut self,
        introduction: &Introduction,
        applied: u64,
        now_ms: i64,
    ) {
        let boot = introduction.boot;
        if self.boot != boot {
            self.boot = boot;
            self.reported = None;
            self.clock_offset_ms = None;
        }
        if let Some(facts) = &introduction.facts
            && facts.encoded_len() <= FACTS_BYTES_MAX
        {
            self.reported = Some(ReportedFacts { facts: facts.clone(), at_ms: now_ms });
        }
        self.applied_index = introduction.applied_index;
        self.stall.record(LogEnd { boot, index: introduction.last_index }, applied, now_ms);
    }

    /// Whether the peer is behind and receives no entries, or has reported that its disk hangs.
    pub(crate) fn is_stalled(&self, now_ms: i64) -> bool {
        Duration::from_millis(self.stall.duration_ms(now_ms)) >= STALLED
            || self.reported.as_ref().is_some_and(|it| it.facts.disk_hangs)
    }

    /// Whether the peer is not stalled, and has reported that it is ready and can reach the member
    /// `own_id`.
    pub(crate) fn is_sound(&self, own_id: u64, now_ms: i64) -> bool {
        let reports_no_problem = |ReportedFacts { facts, .. }: &ReportedFacts| {
            facts.unready.is_empty()
                && facts.links.iter().any(|link| link.to == own_id && link.works)
        };
        !self.is_stalled(now_ms) && self.reported.as_ref().is_some_and(reports_no_problem)
    }

    /// Records the duration of a ping, whether or not it was answered.
    pub(crate) fn record_ping(&mut self, took: Duration, now_ms: i64) {
        self.last_round_trip = Some(took);
        self.round_trip_us.add(now_ms, took.as_micros() as u64, 1);
    }

    /// Records the round trip of an answered ping.
    pub(crate) fn record_round_trip(&mut self, took: Duration) {
        self.recent_round_trips.push_front(took);
        self.recent_round_trips.truncate(RECENT_ROUND_TRIPS);
    }

    /// The shortest recent round trip, or `None` if no ping has been answered yet.
    pub(crate) fn recent_round_trip(&self) -> Option<Duration> {
        self.recent_round_trips.iter().min().copied()
    }

    /// Records the offset of the peer's clock, which showed `unix_ms` at some time during a ping.
    /// `own_ms` spans that ping on this member's clock. Only the distance from that span counts, so
    /// that a slow network is not mistaken for an offset.
    pub(crate) fn record_clock(&mut self, unix_ms: i64, own_ms: RangeInclusive<i64>) {
        let nearest_ms = unix_ms.max(*own_ms.start()).min(*own_ms.end());
        self.clock_offset_ms = Some(unix_ms.saturating_sub(nearest_ms));
    }

    pub(crate) fn record_connection(&mut self, is_connected: bool, now_ms: i64) {
        if self.connection.is_none_or(|it| it.is_connected != is_connected) {
            self.connection = Some(ConnectionState { is_connected, since_ms: now_ms });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_lasts_until_the_member_restarts() {
        let mut peer = PeerFacts::default();
        let huge = MemberFacts { unready: "x".repeat(FACTS_BYTES_MAX), ..MemberFacts::default() };
        for (now_ms, boot, facts, expected) in [
            (1, 7, Some(MemberFacts::default()), Some(1)),
            (2, 7, None, Some(1)),
            (3, 7, Some(huge), Some(1)),
            (4, 8, None, None),
        ] {
            peer.record_introduction(
                &Introduction { boot, facts, ..Introduction::default() },
                0,
                now_ms,
            );
            assert_eq!(peer.reported.as_ref().map(|it| it.at_ms), expected);
        }
    }

    #[test]
    fn the_offset_of_a_clock_excludes_the_round_trip() {
        for (unix_ms, expected) in [(1000, 0), (2500, 0), (9000, 6000), (400, -600)] {
            let mut peer = PeerFacts::default();
            peer.record_clock(unix_ms, 1000..=3000);
            assert_eq!(peer.clock_offset_ms, Some(expected));
        }
    }
}
