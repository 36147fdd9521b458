//! What the pings to another member have shown: its own report, the progress of its log, the round
//! trip, and the offset of its clock.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::time::Duration;

use metastore_domain::cluster::stall::{LogEnd, Stall};
use metastore_domain::cluster::stopping::STALLED;
use metastore_domain::cluster::sustained::Sustained;
use metastore_messages::admin::MemberFacts;
use metastore_messages::peer::Introduction;
use prost::Message;

/// The most characters of an error in a report. Another program may have written that text.
const REASON_MAX: usize = 200;
/// A larger report is ignored, because the sidecar limits the size of an observation.
const FACTS_BYTES_MAX: usize = 16 << 10;
/// The shortest of so few round trips excludes most queues, and follows a new route within 6 s.
const RECENT_ROUND_TRIPS: usize = 3;

pub(crate) fn shortened(reason: &str) -> String {
    reason.chars().take(REASON_MAX).collect()
}

/// Times are on the monotonic clock.
#[derive(Debug, Default)]
pub(crate) struct PeerFacts {
    boot: u64,
    /// The newest report of that process. An older release sends none.
    pub reported: Option<ReportedFacts>,
    pub will_report: bool,
    pub applied_index: u64,
    pub stall: Stall,
    /// How far its clock is at least ahead of this member's; negative: behind.
    pub clock_offset_ms: Option<i64>,
    pub last_round_trip: Option<Duration>,
    pub round_trip_us: Sustained,
    /// Those of the newest pings that had a response.
    recent_round_trips: VecDeque<Duration>,
    /// The state at the last sample.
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
    /// `applied` is the newest entry that any member has applied.
    pub(crate) fn record(&mut self, introduction: &Introduction, applied: u64, now_ms: i64) {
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
        self.will_report = introduction.has_facts;
        self.applied_index = introduction.applied_index;
        self.stall.record(LogEnd { boot, index: introduction.last_index }, applied, now_ms);
    }

    /// Whether it receives no entries, or its disk hangs.
    pub(crate) fn is_stalled(&self, now_ms: i64) -> bool {
        Duration::from_millis(self.stall.duration_ms(now_ms)) >= STALLED
            || self.reported.as_ref().is_some_and(|it| it.facts.disk_hangs)
    }

    /// Whether it advances, and has reported that it is ready and reaches the member `own_id`.
    pub(crate) fn is_sound(&self, own_id: u64, now_ms: i64) -> bool {
        let is_sound = |ReportedFacts { facts, .. }: &ReportedFacts| {
            facts.unready.is_empty()
                && facts.links.iter().any(|link| link.to == own_id && link.works)
        };
        !self.is_stalled(now_ms) && self.reported.as_ref().is_some_and(is_sound)
    }

    /// A ping has ended, with or without a response.
    pub(crate) fn record_ping(&mut self, took: Duration, now_ms: i64) {
        self.last_round_trip = Some(took);
        self.round_trip_us.add(now_ms, took.as_micros() as u64, 1);
    }

    pub(crate) fn record_response(&mut self, took: Duration) {
        self.recent_round_trips.push_front(took);
        self.recent_round_trips.truncate(RECENT_ROUND_TRIPS);
    }

    /// `None`: no ping has had a response yet.
    pub(crate) fn recent_round_trip(&self) -> Option<Duration> {
        self.recent_round_trips.iter().min().copied()
    }

    /// The member's clock showed `unix_ms` at some time of the ping, which lasted for `own_ms` by
    /// this member's clock. So a slow network causes no offset.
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
            peer.record(&Introduction { boot, facts, ..Introduction::default() }, 0, now_ms);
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
