//! Finds the members that delay the cluster, so that the report of a slow call can name them.
//!
//! On each tick, a member determines which members it waits for. A voter is *late* if it has been
//! silent, or has not synced an entry, for too long. The leader waits for late voters only if the
//! remaining voters are not a majority. It always waits for itself if its own disk is slow, because
//! new proposals wait for its sync. A follower waits for a silent leader. It also receives the
//! leader's list of late members, which is not handled here.

use std::collections::BTreeMap;

use crate::raft::{RaftStatus, Role};

/// A member is late after this many ticks. The leader sends a heartbeat in each tick.
const LATE_TICKS: i64 = 2;

/// A member that others wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Late {
    pub member: u64,
    /// When the wait began, on the monotonic clock of this member.
    pub since_ms: i64,
}

/// What is known of one member. The times are on the monotonic clock of this member.
#[derive(Debug, Clone, Copy)]
struct Seen {
    heard_at_ms: i64,
    /// An index that the member has to reach.
    awaited_index: u64,
    /// When the leader began to wait for that index.
    awaited_since_ms: i64,
}

#[derive(Debug)]
pub(crate) struct Delays {
    own_id: u64,
    /// A member is late after this time.
    late_ms: i64,
    ticked_at_ms: Option<i64>,
    members: BTreeMap<u64, Seen>,
    /// The last known leader.
    leader: u64,
}

impl Delays {
    pub(crate) fn new(own_id: u64, heartbeat_ms: i64) -> Self {
        let late_ms = LATE_TICKS * heartbeat_ms;
        Self { own_id, late_ms, ticked_at_ms: None, members: BTreeMap::new(), leader: 0 }
    }

    /// Records that a packet from `member` has arrived.
    pub(crate) fn record_packet(&mut self, member: u64, now_ms: i64) {
        let new = Seen { heard_at_ms: now_ms, awaited_index: 0, awaited_since_ms: now_ms };
        let seen = self.members.entry(member).or_insert(new);
        seen.heard_at_ms = now_ms;
    }

    /// Returns the members for which this member waits. `voters` has the id and the newest durable
    /// index of each voter, which only the leader knows. `last_index` is the last index of the
    /// local log.
    pub(crate) fn tick(
        &mut self,
        now_ms: i64,
        raft_status: &RaftStatus,
        voters: impl IntoIterator<Item = (u64, u64)>,
        last_index: u64,
    ) -> Vec<Late> {
        let previous_tick = self.ticked_at_ms.replace(now_ms);
        if let Some(ticked_at_ms) = previous_tick
            && now_ms.saturating_sub(ticked_at_ms) > self.late_ms
        {
            // This process was paused, or its thread was busy. So this member is late, and not the
            // others.
            self.members.clear();
            return vec![Late { member: self.own_id, since_ms: ticked_at_ms }];
        }
        if raft_status.leader != 0 {
            self.leader = raft_status.leader;
        }
        if raft_status.role == Role::Leader {
            self.tick_as_leader(now_ms, voters, last_index)
        } else {
            self.tick_as_follower(now_ms)
        }
    }

    /// Returns the last known leader if it is silent.
    fn tick_as_follower(&mut self, now_ms: i64) -> Vec<Late> {
        // Resets the progress: after an election, a follower's position is unknown until it
        // responds.
        for seen in self.members.values_mut() {
            seen.awaited_index = 0;
            seen.awaited_since_ms = now_ms;
        }
        match self.members.get(&self.leader) {
            Some(leader) if now_ms - leader.heard_at_ms > self.late_ms => {
                vec![Late { member: self.leader, since_ms: leader.heard_at_ms }]
            }
            _ => Vec::new(),
        }
    }

    /// Returns the late voters for which the leader waits. See [`Self::tick`] for the parameters.
    fn tick_as_leader(
        &mut self,
        now_ms: i64,
        voters: impl IntoIterator<Item = (u64, u64)>,
        last_index: u64,
    ) -> Vec<Late> {
        let mut voter_count = 0;
        let mut late = Vec::new();
        for (member, durable) in voters {
            voter_count += 1;
            let new =
                Seen { heard_at_ms: now_ms, awaited_index: last_index, awaited_since_ms: now_ms };
            let seen = self.members.entry(member).or_insert(new);
            if member == self.own_id {
                // The leader sends itself no packets, and is never silent.
                seen.heard_at_ms = now_ms;
            }
            if durable >= seen.awaited_index {
                // The voter has reached its target. The next target is the current end of the log.
                seen.awaited_index = last_index;
                seen.awaited_since_ms = now_ms;
            }
            let since_ms = seen.heard_at_ms.min(seen.awaited_since_ms);
            if now_ms - since_ms > self.late_ms {
                late.push(Late { member, since_ms });
            }
        }
        let is_majority_on_time = 2 * (voter_count - late.len()) > voter_count;
        if is_majority_on_time {
            late.retain(|it| it.member == self.own_id);
        }
        late
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: u64 = 1;

    fn raft_status(leader: u64) -> RaftStatus {
        let role = if leader == OWN { Role::Leader } else { Role::Follower };
        RaftStatus { role, leader, ..RaftStatus::default() }
    }

    /// Ticks every 100 ms, and returns the late members of the last tick. `each` runs before every
    /// tick, and returns the durable indexes of the three voters.
    fn run(
        delays: &mut Delays,
        leader: u64,
        until_ms: i64,
        mut each: impl FnMut(&mut Delays, i64) -> [u64; 3],
    ) -> Vec<Late> {
        let mut late = Vec::new();
        for now_ms in (0..=until_ms).step_by(100) {
            let durable = each(delays, now_ms);
            late = delays.tick(now_ms, &raft_status(leader), (1..).zip(durable), 9);
        }
        late
    }

    #[test]
    fn a_leader_waits_for_the_members_that_a_majority_needs() {
        let late = |has: fn(i64) -> [u64; 3], silent: &[u64]| {
            run(&mut Delays::new(OWN, 100), OWN, 1000, |delays, now_ms| {
                let speaks = |member: &u64| now_ms < 500 || !silent.contains(member);
                [2, 3]
                    .iter()
                    .filter(|id| speaks(id))
                    .for_each(|id| delays.record_packet(*id, now_ms));
                has(now_ms)
            })
        };
        let all = |_| [9; 3];
        assert_eq!(late(all, &[]), []);
        assert_eq!(late(all, &[3]), [], "the others are a majority");
        let both = [2, 3].map(|member| Late { member, since_ms: 400 });
        assert_eq!(late(all, &[2, 3]), both);
        let slow_disk = |_| [9, 9, 8];
        assert_eq!(late(slow_disk, &[]), []);
        assert_eq!(
            late(slow_disk, &[2]).len(),
            2,
            "one is silent, and the other one's disk is slow"
        );
        assert_eq!(late(|_| [8, 9, 8], &[])[0].member, OWN, "its own disk is slow");
        let own = [Late { member: OWN, since_ms: 0 }];
        assert_eq!(late(|_| [8, 9, 9], &[]), own, "new proposals wait for its disk");
    }

    #[test]
    fn others_wait_for_the_leader() {
        let mut delays = Delays::new(OWN, 100);
        let late = run(&mut delays, 2, 900, |delays, now_ms| {
            if now_ms <= 300 {
                delays.record_packet(2, now_ms);
            }
            [0; 3]
        });
        assert_eq!(late, [Late { member: 2, since_ms: 300 }]);
        let unknown = delays.tick(1000, &raft_status(0), [], 9);
        assert_eq!(unknown, late, "no other one leads yet");
        delays.record_packet(3, 1100);
        assert_eq!(delays.tick(1100, &raft_status(3), [], 9), []);
    }

    #[test]
    fn a_member_that_was_paused_names_itself() {
        let mut delays = Delays::new(OWN, 100);
        run(&mut delays, 2, 500, |delays, now_ms| {
            delays.record_packet(2, now_ms);
            [0; 3]
        });
        let own = [Late { member: OWN, since_ms: 500 }];
        assert_eq!(delays.tick(1500, &raft_status(2), [], 9), own);
        assert_eq!(
            delays.tick(1600, &raft_status(2), [], 9),
            [],
            "the leader's packets are still to be read"
        );
    }
}
