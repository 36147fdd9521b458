//! Tracks two facts about each voter that could take over the leadership from this member: whether
//! the voter is caught up, and whether a leadership transfer to it has failed recently.

use std::collections::BTreeMap;

use metastore_domain::cluster::leadership::{MINUTE_MS, Replication};
use metastore_messages::failpoints::Limit;

use crate::raft::Follower;

/// The length of a minute, which is the unit of the delays and the backoff of leadership transfers.
/// A test may shorten it.
pub fn scaled_minute_ms() -> i64 {
    Limit::LeadershipMinuteMs.or(MINUTE_MS as usize) as i64
}

#[derive(Debug, Default)]
pub(crate) struct Successors {
    election_timeout_ms: i64,
    /// A voter is caught up if its log contains this index, which was the commit index between a
    /// half and a whole election timeout ago. More lag is not tolerated, because a transfer must
    /// end within one election timeout.
    required: u64,
    /// The next value of `required`, and when it was the commit index.
    next_required: u64,
    next_at_ms: i64,
    /// When a transfer to each voter last failed. A failure is forgotten after a minute.
    failed_at_ms: BTreeMap<u64, i64>,
}

impl Successors {
    pub(crate) fn new(election_timeout_ms: i64) -> Self {
        Self { election_timeout_ms, ..Self::default() }
    }

    /// Advances the index that voters must have reached, and updates the recent failures. `failed`
    /// is the target of a transfer that has timed out at this tick.
    pub(crate) fn tick(&mut self, now_ms: i64, commit: u64, failed: Option<u64>) {
        if now_ms - self.next_at_ms >= self.election_timeout_ms / 2 {
            self.required = std::mem::replace(&mut self.next_required, commit);
            self.next_at_ms = now_ms;
        }
        self.failed_at_ms.retain(|_id, at_ms| now_ms - *at_ms < scaled_minute_ms());
        if let Some(id) = failed {
            self.failed_at_ms.insert(id, now_ms);
        }
    }

    /// Describes `voter` for the ranking of successors.
    pub(crate) fn replication(&self, voter: &Follower, lacks_space: bool) -> Replication {
        Replication {
            id: voter.id,
            matched: voter.matched,
            is_active: voter.is_active,
            is_caught_up: voter.matched >= self.required,
            lacks_space,
            failed_at_ms: self.failed_at_ms.get(&voter.id).copied(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_voter_may_lag_by_half_an_election_timeout_and_a_failure_lasts_for_a_minute() {
        let mut successors = Successors::new(1000);
        // An entry is committed each millisecond.
        for now_ms in (2000..70_000).step_by(100) {
            successors.tick(now_ms, now_ms.unsigned_abs(), (now_ms == 5000).then_some(2));
            let lagging = |lag: u64| {
                let matched = now_ms.unsigned_abs() - lag;
                let voter = Follower { id: 2, votes: true, matched, is_active: true };
                successors.replication(&voter, false)
            };
            assert!(lagging(500).is_caught_up, "{now_ms}");
            assert!(now_ms < 2500 || !lagging(1000).is_caught_up, "{now_ms}");
            assert_eq!(lagging(0).failed_at_ms.is_some(), (5000..65_000).contains(&now_ms));
        }
    }
}
