//! How members prove to each other that they have the same history. `log/lineage.rs` compares two
//! of them.
//!
//! A leader sends its lineage until a follower has accepted an entry, and a candidate with each
//! request for a vote. The receiver takes no message that comes with another history. So the
//! history of the majority wins. Members of earlier releases send no lineage, and ignore it.

use metastore_messages::peer as wire;
use raft::eraftpb::{Message, MessageType};
use raft::{ProgressState, StateRole};

use super::driver::Driver;
use super::log::lineage::{Lineage, TENURES_MAX};
use super::wire::{Refused, is_append};

impl Driver {
    /// Whether this member leads, and its term has only its first entry, which is empty. The caller
    /// must propose any command before the next iteration: its entry names this leadership.
    pub fn lacks_second_entry(&self) -> bool {
        let raft = &self.node.raft;
        let before_last = raft.raft_log.last_index().saturating_sub(1);
        raft.state == StateRole::Leader && !raft.raft_log.match_term(before_last, raft.term)
    }

    /// The lineage, if the store needs another one when it goes from the entry `before` to
    /// `applied`.
    pub(crate) fn changed_lineage(&self, before: u64, applied: u64) -> Option<Lineage> {
        let lineage = &self.node.store().lineage;
        let has_changed = lineage.changed(before, applied).is_some();
        has_changed.then(|| lineage.clone())
    }

    /// The lineage that goes with a message of this member.
    pub(super) fn lineage_for(&self, message: &Message) -> Option<wire::Lineage> {
        let raft = &self.node.raft;
        let is_probed =
            || raft.prs().get(message.to).is_some_and(|it| it.state == ProgressState::Probe);
        let is_due = match message.get_msg_type() {
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote => true,
            MessageType::MsgAppend => is_probed(),
            // Heartbeats with a context are for linearizable reads, and may be many.
            MessageType::MsgHeartbeat => message.context.is_empty() || is_probed(),
            _ => false,
        };
        // A message of an earlier term may leave after entries of that term were replaced.
        if !is_due || message.term < raft.term {
            return None;
        }
        Some(self.node.store().lineage.to_wire(raft.raft_log.committed))
    }

    /// Refuses a leader or a candidate of another history.
    pub(super) fn check_history(
        &mut self,
        from: u64,
        message: &wire::Message,
    ) -> Result<(), Refused> {
        let raft = &mut self.node.raft;
        let Some(other) = &message.lineage else { return Ok(()) };
        // The library refuses an earlier term by itself, and tells the sender.
        if message.term < raft.term {
            return Ok(());
        }
        if other.tenures.len() > TENURES_MAX {
            return Err(Refused::Field("lineage"));
        }
        let leads = is_append(message) || message.kind == MessageType::MsgHeartbeat as u32;
        // A candidate that lags may have a stale end of its log. The library does not vote for it.
        let counts = leads || raft.raft_log.is_up_to_date(message.index, message.log_term);
        // The lineage lacks the entries that have come since the last iteration.
        let committed = raft.raft_log.committed.min(raft.raft_log.unstable.offset - 1);
        if !counts || !raft.store().lineage.contradicts(&other.tenures, committed) {
            return Ok(());
        }
        if raft.leader_id == from {
            let term = raft.term;
            raft.become_follower(term, 0);
        }
        // Until it has committed an entry of its term, a leader may be a deposed one whose log
        // lacks a committed entry.
        let newest = other.tenures.last().filter(|it| it.term == message.term);
        let has_majority = leads && newest.is_some_and(|it| it.first <= other.commit);
        Err(Refused::OtherHistory { has_majority })
    }
}
