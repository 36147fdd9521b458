//! When this member campaigns, and how it transfers the leadership.
//!
//! An election needs two syncs in a row, the candidate's and the voter's. The election timeout does
//! not run while a vote is being synced, so elections also complete on slow disks.

use raft::StateRole;
use raft::eraftpb::{Message, MessageType};

use super::driver::Driver;
use super::status::Role;

/// A sync counts as hung after this many election timeouts. The other members then stop waiting for
/// it.
pub(crate) const HANG_TIMEOUTS: u8 = 5;

impl Driver {
    /// Advances the clock by one tick. An election timeout lasts
    /// [`DriverConfig::election_ticks`](super::DriverConfig) ticks.
    ///
    /// If a leadership transfer fails for good in this tick, returns the id of its target.
    pub fn tick(&mut self) -> Option<u64> {
        self.ticks += 1;
        let one_timeout_ago = self.ticks.saturating_sub(self.election_ticks);
        self.responded_at.retain(|_, tick| *tick >= one_timeout_ago);
        // In a transfer, the leader asks its successor to campaign, and the successor may defer
        // that. The request expires after an election timeout, because by then the leader has
        // aborted the transfer, and accepts writes again.
        self.deferred_campaign.take_if(|(_, tick)| *tick < one_timeout_ago);
        self.tick_unsynced_vote();
        let transfer_target = self.node.raft.lead_transferee;
        self.tick_library();
        match transfer_target {
            // The library has aborted the transfer in this tick.
            Some(target) if !self.is_transferring() => self.repeat_or_fail_transfer(target),
            Some(_) | None => None,
        }
    }

    /// Restarts the aborted transfer to `target`. If no repeats are left, returns `target` instead.
    fn repeat_or_fail_transfer(&mut self, target: u64) -> Option<u64> {
        if self.transfer_repeats == 0 {
            return Some(target);
        }
        self.transfer(target, self.transfer_repeats - 1);
        None
    }

    /// Sets the election timeout, and passes the tick to the raft library.
    ///
    /// The tick that would start a campaign is skipped until two conditions hold. The member can
    /// still vote in the meantime.
    ///
    /// * All committed entries are applied. Otherwise the library would have to read the unapplied
    ///   entries, to check that none of them changes the members.
    /// * The log is synced. Otherwise a sole voter, which wins at once, would lead with a log that
    ///   is not durable.
    fn tick_library(&mut self) {
        let may_campaign = self.is_settled();
        // The library accepts only timeouts below twice `election_ticks`.
        let longest_timeout = 2 * self.election_ticks - 1;
        let timeout = if may_campaign { self.election_timeout() } else { longest_timeout };
        let raft = &mut self.node.raft;
        raft.set_randomized_election_timeout(timeout);
        let would_campaign =
            raft.state != StateRole::Leader && raft.election_elapsed + 1 >= timeout;
        if !would_campaign || may_campaign {
            self.node.tick();
        }
    }

    /// While this member syncs its vote and knows no leader, restarts its election timeout and asks
    /// the candidate to wait. The request is a heartbeat response, because that message
    /// acknowledges neither a vote nor an entry. The requests stop when the sync counts as hung.
    fn tick_unsynced_vote(&mut self) {
        let raft = &mut self.node.raft;
        if !self.unsynced.has_unsynced_vote() || raft.leader_id != 0 {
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
        self.extend_election_for_vote();
    }

    /// Restarts the election timeout, because this member's vote, or a vote for this member, is
    /// being synced.
    pub(super) fn extend_election_for_vote(&mut self) {
        self.node.raft.election_elapsed = 0;
        self.voting_at = Some(self.ticks);
    }

    /// Whether the election of this term may still succeed, because a vote is being synced or was
    /// synced recently. During that time, this member ignores requests for pre-votes.
    pub(super) fn is_voting(&self) -> bool {
        let is_recent = |tick| self.ticks - tick <= self.election_ticks / 2;
        self.unsynced.has_unsynced_vote() || self.voting_at.is_some_and(is_recent)
    }

    /// The election timeout in ticks. It varies by voter and by term, to avoid split votes. A voter
    /// refuses candidates for `election_ticks` after it last heard from the leader. Members do not
    /// tick at the same moment, so the shortest timeout is one tick longer than that.
    fn election_timeout(&self) -> usize {
        let raft = &self.node.raft;
        let voters = &self.node.store().configuration.voters;
        // The voters are put in a pseudo-random order for each term, and their timeouts are spread
        // evenly in that order.
        let own_key = shuffle_key(raft.id, raft.term);
        let voters_before = voters.iter().filter(|id| shuffle_key(**id, raft.term) < own_key);
        // A member that is not a voter may come after all voters. It then shares the last rank.
        let rank = voters_before.count().min(voters.len().saturating_sub(1));
        let shortest = self.election_ticks + 1;
        shortest + rank * (self.election_ticks - 1) / voters.len().max(1)
    }

    /// Campaigns at once if this member is the only voter, instead of waiting for an election
    /// timeout. All committed entries must be applied first, because one of them may add another
    /// voter.
    pub(super) fn campaign_if_alone(&mut self) {
        let raft_status = self.raft_status();
        if raft_status.is_sole_voter && raft_status.role == Role::Follower && self.is_settled() {
            // This fails only if a campaign is already running.
            drop(self.node.campaign());
        }
    }

    /// Transfers the leadership to the voter `to`. The library aborts a transfer after an election
    /// timeout, and [`Self::tick`] then restarts it up to `repeats` times.
    ///
    /// The repeats keep writes blocked while a slow successor syncs its vote. If the leader
    /// accepted writes in that time, the successor would depose the leader, and then lose the
    /// election because of its shorter log.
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

    /// Executes the leader's deferred request to campaign, if there is one, once all committed
    /// entries are applied and the log is synced.
    pub(super) fn campaign_if_requested(&mut self) {
        // A member that has become the sole voter wins at once, so its log must be durable first.
        if self.is_settled()
            && let Some((message, _)) = self.deferred_campaign.take()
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

/// The key by which members are sorted into the pseudo-random order of `term`. The id breaks ties.
/// All members must compute the same order, whatever their library versions, so the SplitMix64
/// mixing function is written out here.
fn shuffle_key(id: u64, term: u64) -> (u64, u64) {
    let mixed = (id ^ term.wrapping_mul(0x9e37_79b9_7f4a_7c15)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    (mixed ^ (mixed >> 31), id)
}
