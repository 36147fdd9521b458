//! When this member campaigns, and how it transfers the leadership.
//!
//! An election needs two syncs in a row, the candidate's and the voter's. The time in which a vote
//! is being synced counts towards no election timeout, so elections also complete on slow disks.

use raft::StateRole;
use raft::eraftpb::{Message, MessageType};

use super::driver::Driver;
use super::status::Role;

/// A sync that takes this many election timeouts hangs, so the other members stop waiting for it.
pub(crate) const HANG_TIMEOUTS: u8 = 5;

impl Driver {
    /// Counts one tick of the clock, of which [`DriverConfig::election_ticks`](super::DriverConfig)
    /// make a timeout. Returns the target of a transfer that this member has given up.
    pub fn tick(&mut self) -> Option<u64> {
        self.ticks += 1;
        let since = self.ticks.saturating_sub(self.election_ticks);
        self.responded_at.retain(|_, tick| *tick >= since);
        // The leader has given the transfer up by now, and takes writes again.
        self.timeout_now.take_if(|(_, tick)| *tick < since);
        self.follow_own_vote();
        // This member must not campaign before it has applied all committed entries and synced its
        // log: the library would read all entries to look for a change of members, and a sole voter
        // wins at once, also with a log that is not durable. Until then the tick that would start a
        // campaign is skipped. The member can still vote.
        let is_ready = self.is_settled();
        let longest = 2 * self.election_ticks - 1;
        let timeout = if is_ready { self.election_timeout() } else { longest };
        let raft = &mut self.node.raft;
        raft.set_randomized_election_timeout(timeout);
        let would_campaign =
            raft.state != StateRole::Leader && raft.election_elapsed + 1 >= timeout;
        let successor = raft.lead_transferee;
        if !would_campaign || is_ready {
            self.node.tick();
        }
        if self.is_transferring() {
            return None;
        }
        let to = successor?;
        let Some(repeats) = self.transfer_repeats.checked_sub(1) else { return Some(to) };
        self.transfer(to, repeats);
        None
    }

    /// While this member syncs its vote, it asks the candidate to wait. It does so with heartbeat
    /// responses, which promise nothing, and which candidates of earlier releases ignore.
    fn follow_own_vote(&mut self) {
        let raft = &mut self.node.raft;
        if !self.unsynced.has_vote() || raft.leader_id != 0 {
            self.vote_ticks = 0;
            return;
        }
        self.vote_ticks += 1;
        let has_candidate = raft.vote != 0 && raft.vote != raft.id;
        if has_candidate && self.vote_ticks <= usize::from(HANG_TIMEOUTS) * self.election_ticks {
            let mut message = Message::default();
            message.set_msg_type(MessageType::MsgHeartbeatResponse);
            message.to = raft.vote;
            message.term = raft.term;
            raft.msgs.push(message);
        }
        self.wait_for_vote();
    }

    /// Restarts the election timeout, because a vote of this member, or for it, is being synced.
    pub(super) fn wait_for_vote(&mut self) {
        self.node.raft.election_elapsed = 0;
        self.voting_at = Some(self.ticks);
    }

    /// Whether the election of this term may still succeed. This member then supports no later one.
    pub(super) fn is_voting(&self) -> bool {
        let is_recent = |tick| self.ticks - tick <= self.election_ticks / 2;
        self.unsynced.has_vote() || self.voting_at.is_some_and(is_recent)
    }

    /// The election timeout in ticks. It varies by voter and by term, to avoid split votes. A voter
    /// refuses candidates for `election_ticks` after it last heard from the leader. Members do not
    /// tick at the same moment, so the shortest timeout is one tick longer than that.
    fn election_timeout(&self) -> usize {
        let raft = &self.node.raft;
        let voters = &self.node.store().configuration.voters;
        // All members must compute the same order, also with different versions of a library. So
        // the mixing function of SplitMix64 is written out.
        let order = |id: u64| {
            let mixed = (id ^ raft.term.wrapping_mul(0x9e37_79b9_7f4a_7c15))
                .wrapping_mul(0xbf58_476d_1ce4_e5b9);
            (mixed ^ (mixed >> 31), id)
        };
        let rank = voters.iter().filter(|id| order(**id) < order(raft.id)).count();
        let rank = rank.min(voters.len().saturating_sub(1));
        let first = self.election_ticks + 1;
        first + rank * (self.election_ticks - 1) / voters.len().max(1)
    }

    /// Elects this member at once when it is the only one that votes. Otherwise it would wait for
    /// an election timeout. First it applies all committed entries: one of them may have made other
    /// members voters.
    pub(super) fn campaign_if_alone(&mut self) {
        let raft_status = self.raft_status();
        if raft_status.is_sole_voter && raft_status.role == Role::Follower && self.is_settled() {
            // This fails only if a campaign is already running.
            drop(self.node.campaign());
        }
    }

    /// Transfers the leadership to a voter. The library aborts the transfer after an election
    /// timeout, and it then begins again, `repeats` times. If the leader took writes while a slow
    /// successor syncs its vote, that one would depose it, and then lose with its shorter log.
    pub fn transfer(&mut self, to: u64, repeats: u32) {
        self.transfer_repeats = repeats;
        // A follower would send the request to the leader, which refuses it.
        if self.node.raft.state == StateRole::Leader {
            self.node.transfer_leader(to);
        }
    }

    /// Whether a leadership transfer is under way: this member takes no proposals meanwhile.
    pub fn is_transferring(&self) -> bool {
        self.node.raft.lead_transferee.is_some()
    }

    /// Follows the leader's request to campaign, which has waited until all committed entries are
    /// applied.
    pub(super) fn campaign_if_requested(&mut self) {
        // A member that has become the sole voter wins at once, so its log must be durable first.
        if self.is_settled()
            && let Some((message, _)) = self.timeout_now.take()
        {
            drop(self.node.step(message));
        }
    }

    pub(super) fn has_applied_all(&self) -> bool {
        let log = &self.node.raft.raft_log;
        log.applied == log.committed
    }

    /// Whether this member has applied all committed entries, and synced its log.
    fn is_settled(&self) -> bool {
        self.has_applied_all() && !self.is_syncing()
    }
}
