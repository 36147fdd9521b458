//! The part of [`Driver`] that receives messages from other members, and decides which of them the
//! raft library gets.

use metastore_messages::peer::Message as WireMessage;
use raft::StateRole;
use raft::eraftpb::{Message, MessageType};

use super::driver::Driver;
use super::wire::{self, Receiver, Refused};

impl Driver {
    /// Validates a message from another member, and passes it to the raft library unless it has to
    /// be ignored or deferred.
    pub fn step(&mut self, from: u64, message: WireMessage) -> Result<(), Refused> {
        self.check_history(from, &message)?;
        let raft = &self.node.raft;
        let receiver = Receiver {
            member: raft.id,
            leader: raft.leader_id,
            leads: raft.state == StateRole::Leader,
            term: raft.term,
            last_index: raft.raft_log.last_index(),
        };
        let Some(mut message) = wire::from_wire(from, message, receiver)? else { return Ok(()) };
        let kind = message.get_msg_type();
        self.record_response(from, &message);
        // A pre-vote is ignored while the current election may still succeed.
        let disrupts_election = kind == MessageType::MsgRequestPreVote && self.is_voting();
        if disrupts_election || !self.unsynced.has_room_for(kind) {
            return Ok(());
        }
        // If too many entries already wait for the disk, the new entries are dropped, and the
        // leader sends them again. Waiting for the disk instead would delay the heartbeat
        // responses.
        let log = self.node.store();
        if log.store.is_congested() {
            message.entries.clear();
        }
        if kind == MessageType::MsgTimeoutNow && !self.has_applied_all() {
            self.deferred_campaign = Some((message, self.ticks));
        } else if !self.is_stale_rejection(from, &message) {
            // The library counts a follower's response towards the quorum here. An error means that
            // the sender is no member any more.
            drop(self.node.step(message));
        }
        Ok(())
    }

    /// Records that the member `from` is active, if `message` is its response to an append or a
    /// heartbeat of the current term.
    fn record_response(&mut self, from: u64, message: &Message) {
        let raft = &self.node.raft;
        let kind = message.get_msg_type();
        if matches!(kind, MessageType::MsgAppendResponse | MessageType::MsgHeartbeatResponse)
            && message.term == raft.term
            && raft.prs().get(from).is_some()
        {
            self.responded_at.insert(from, self.ticks);
            // A voter sends heartbeat responses to a candidate while it syncs its vote.
            if raft.state == StateRole::Candidate && kind == MessageType::MsgHeartbeatResponse {
                self.extend_election_for_vote();
            }
        }
    }

    /// Whether `message` rejects an entry that the follower `from` is known to have. Such a
    /// rejection must not move the follower's next index below its matched index.
    fn is_stale_rejection(&self, from: u64, message: &Message) -> bool {
        let follower = self.node.raft.prs().get(from);
        message.reject
            && message.get_msg_type() == MessageType::MsgAppendResponse
            && follower.is_some_and(|follower| message.index <= follower.matched)
    }
}
