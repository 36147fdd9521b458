//! Detects members whose logs belong to different histories, although their indexes and terms
//! match. That can happen after volumes are restored from old copies. Members compare their
//! *lineages* (`log/lineage.rs`). A lineage contains one *tenure* for each of the log's newest
//! terms, with a checksum of the term's second entry. The first entry of a term is empty, but the
//! second one is unique, because it contains a random id of the process that proposed it.
//!
//! A leader attaches its lineage to appends until the follower has accepted one, and to ordinary
//! heartbeats. A candidate attaches its lineage to each request for a vote. The receiver refuses a
//! message from another history, so the history of the majority wins.

use metastore_messages::peer as wire;
use raft::eraftpb::{Message, MessageType};
use raft::{ProgressState, StateRole};

use super::driver::Driver;
use super::log::lineage::{Lineage, TENURES_MAX};
use super::wire::{Refused, is_append};

impl Driver {
    /// Whether this member leads, and its term contains only the empty first entry. The caller must
    /// then propose some command before the next iteration, because the checksum of the second
    /// entry identifies the term in the lineage.
    pub fn lacks_second_entry(&self) -> bool {
        let raft = &self.node.raft;
        let before_last = raft.raft_log.last_index().saturating_sub(1);
        // A leader's last entry belongs to its term, so the term has two entries if the entry
        // before it does too.
        let has_second_entry = || raft.raft_log.match_term(before_last, raft.term);
        raft.state == StateRole::Leader && !has_second_entry()
    }

    /// Returns the lineage if its stored copy must be updated when the applied index advances from
    /// `before` to `applied`.
    pub(crate) fn changed_lineage(&self, before: u64, applied: u64) -> Option<Lineage> {
        let lineage = &self.node.store().lineage;
        let has_changed = lineage.encode_if_changed(before, applied).is_some();
        has_changed.then(|| lineage.clone())
    }

    /// Returns the lineage to attach to an outgoing message, if the message needs one.
    pub(super) fn lineage_for(&self, message: &Message) -> Option<wire::Lineage> {
        let raft = &self.node.raft;
        // The library probes a follower until that follower accepts an append.
        let is_probed =
            || raft.prs().get(message.to).is_some_and(|it| it.state == ProgressState::Probe);
        let needs_lineage = match message.get_msg_type() {
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote => true,
            MessageType::MsgAppend => is_probed(),
            // Heartbeats with a context are for linearizable reads, and may be many.
            MessageType::MsgHeartbeat => message.context.is_empty() || is_probed(),
            _ => false,
        };
        // A message of an earlier term gets no lineage, because the entries of that term may have
        // been replaced since the message was created.
        if !needs_lineage || message.term < raft.term {
            return None;
        }
        Some(self.node.store().lineage.to_wire(raft.raft_log.committed))
    }

    /// Returns an error if the message comes from a leader or a candidate with another history. If
    /// that sender is the current leader, this member stops following it.
    pub(super) fn check_history(
        &mut self,
        from: u64,
        message: &wire::Message,
    ) -> Result<(), Refused> {
        let raft = &mut self.node.raft;
        let Some(sender_lineage) = &message.lineage else { return Ok(()) };
        // The library refuses an earlier term by itself, and tells the sender.
        if message.term < raft.term {
            return Ok(());
        }
        if sender_lineage.tenures.len() > TENURES_MAX {
            return Err(Refused::Field("lineage"));
        }
        let is_heartbeat = message.kind == MessageType::MsgHeartbeat as u32;
        let sender_leads = is_append(message) || is_heartbeat;
        // A lagging candidate is not compared: its log may legitimately end in stale entries, and
        // the library does not vote for it anyway.
        let must_compare =
            sender_leads || raft.raft_log.is_up_to_date(message.index, message.log_term);
        // The comparison excludes the entries that the library has not yet handed over to the log
        // (`unstable`), because the lineage does not include them.
        let last_in_lineage = raft.raft_log.unstable.offset - 1;
        let committed = raft.raft_log.committed.min(last_in_lineage);
        if !must_compare || !raft.store().lineage.contradicts(&sender_lineage.tenures, committed) {
            return Ok(());
        }
        if raft.leader_id == from {
            let term = raft.term;
            raft.become_follower(term, raft::INVALID_ID);
        }
        // A majority has accepted the sender's history only if the sender has committed an entry of
        // its own term. Otherwise it may be a deposed leader whose log lacks a committed entry.
        let has_majority = sender_leads && has_committed_in_term(sender_lineage, message.term);
        Err(Refused::OtherHistory { has_majority })
    }
}

/// Whether `term` is the newest term of `lineage`, and its first entry is committed.
fn has_committed_in_term(lineage: &wire::Lineage, term: u64) -> bool {
    let newest = lineage.tenures.last();
    newest.is_some_and(|tenure| tenure.term == term && tenure.first <= lineage.commit)
}
