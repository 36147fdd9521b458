//! Publishes the results of a group of entries once a job has written it to the store (`apply.rs`):
//! the outcomes of this member's proposals, the events for watchers, and the times for traces.

use std::sync::Arc;

use metastore_domain::Mutation;
use metastore_domain::auth::Row;

use super::replica::Replica;
use crate::raft::{ProposalId, TraceContext};
use crate::replica::config::ReplicaConfig;
use crate::replica::outputs::{EventBatch, Hold, Outcome, Outputs, ProposalOutcome, Unavailable};
use crate::replica::timing::stages::WriteTimes;
use crate::replica::write::groups::{Decisions, EntryOutcome};

impl Replica {
    /// Publishes the events and the outcomes of a group that is written.
    pub(super) fn publish_group(&mut self, decisions: Decisions, outputs: &mut Outputs) {
        let Decisions { entries, no_ops, events, entry_bytes, is_spilled, footprint, mutations } =
            decisions;
        self.account_for_entries(&entries);
        let applied = (self.config.clock)();
        let earlier_stages = self.entry_times.advance_to(self.applied.index);
        let times = WriteTimes { applied, ..earlier_stages };
        for mutation in &mutations {
            self.follow_mutation(mutation, outputs);
        }
        self.publish_outcomes(entries, times, outputs);
        // This must follow the outcomes, because a proposal from an earlier term counts as lost if
        // it has no outcome yet.
        self.retry_lost_proposals(no_ops, outputs);

        // A spilled change was too large for memory, and was written in parts. It is published even
        // without events, because `footprint` contains the ranges of keys that it has touched.
        if is_spilled || !events.is_empty() {
            let revision = self.revision;
            // The hold keeps the events readable for watchers even after a compaction.
            let hold = Hold::new(&self.store, &self.status);
            let changes =
                Arc::new(EventBatch { events, entry_bytes, revision, is_spilled, footprint, hold });
            // The rows of the next group may have been read before these changes.
            self.next_group = self.next_group.take().and_then(|group| group.with_changes(&changes));
            outputs.events.push(changes);
        }
    }

    /// Returns a test of whether a proposal was made by this member since its last start.
    fn own_proposal_test(&self) -> impl Fn(&ProposalId) -> bool + use<> {
        let ReplicaConfig { member, boot, .. } = self.config;
        move |id: &ProposalId| id.member == member && id.boot == boot
    }

    /// Releases the disk space that this member's proposals had reserved, and updates the metrics.
    fn account_for_entries(&self, entries: &[EntryOutcome]) {
        let is_own = self.own_proposal_test();
        let own_entries = entries.iter().filter(|entry| is_own(&entry.id));
        self.status.space.release(own_entries.map(|entry| entry.id.counter));
        // Entries that are replayed after a start are not counted in the metrics.
        if self.is_recovered() {
            self.status.counters.add(entries.iter().map(|entry| (entry.tally, is_own(&entry.id))));
        }
    }

    /// Ends this member's proposals among `entries` with their outcomes, and records all traces.
    fn publish_outcomes(
        &mut self,
        entries: Vec<EntryOutcome>,
        times: WriteTimes,
        outputs: &mut Outputs,
    ) {
        let is_own = self.own_proposal_test();
        for EntryOutcome { id, trace, result, revision, .. } in entries {
            if let Some(trace) = trace {
                self.record_trace(trace, times, outputs);
            }
            if is_own(&id) {
                self.expiry.proposal_ended(id.counter);
                self.own_proposals.remove_applied(id.counter);
                let outcome = Outcome::Decided { result, revision, times };
                outputs.outcomes.push(ProposalOutcome { counter: id.counter, outcome });
            }
        }
    }

    /// Handles this member's proposals that can no longer be applied. Each is queued again if its
    /// call still waits, and fails otherwise.
    fn retry_lost_proposals(&mut self, no_ops: Vec<ProposalId>, outputs: &mut Outputs) {
        let is_own = self.own_proposal_test();
        let timeout = self.timeout();
        // A no-op that replaces an expired proposal has that proposal's id.
        for ProposalId { counter, .. } in no_ops.into_iter().filter(is_own) {
            let is_dropped = self.own_proposals.handle_no_op(counter, timeout);
            if is_dropped {
                self.give_up(counter, Unavailable::TimedOut, outputs);
            }
        }
        // A proposal that was given to the leader of an earlier term can no longer be committed.
        for counter in self.own_proposals.handle_new_term(self.applied.term, timeout) {
            self.give_up(counter, Unavailable::LeaderFailed, outputs);
        }
    }

    /// Records the times of a traced command that was applied.
    fn record_trace(&mut self, trace: TraceContext, times: WriteTimes, outputs: &mut Outputs) {
        // A replay applies old entries again. Their traces have ended.
        if !self.is_recovered() {
            return;
        }
        // The other members may commit an entry before this member has synced it.
        let is_synced = times.synced > 0;
        if is_synced {
            outputs.traced.push((trace, times));
        } else {
            self.unsynced_traces.push((trace, times));
        }
        if self.leads() && !self.is_alone() {
            self.replications.track(self.applied.index, trace, times.appended);
        }
    }

    /// Passes a written mutation on to lease expiry, to the outputs, or to the *steady time*, the
    /// clock by which the members agree on the age of history.
    fn follow_mutation(&mut self, mutation: &Mutation, outputs: &mut Outputs) {
        match mutation {
            Mutation::RemoveLease { id } => self.expiry.lease_ended(*id),
            Mutation::Compacted { revision } => outputs.compacted = Some(*revision),
            // A mark records the leader's steady time. The other members adopt that time. The
            // leader's own clock may only go back to it, so that newer entries do not look too old.
            Mutation::Mark { unix_ms, .. } => {
                let is_own_mark = self.leads_in() == Some(self.applied.term);
                if is_own_mark {
                    self.steady_time.set_back_to_own_mark(*unix_ms);
                } else {
                    self.steady_time.set_to_mark(*unix_ms);
                }
                self.set_time();
            }
            // Every change of users or roles also writes the row `Switch`.
            Mutation::Auth(row) => outputs.changed_rights |= matches!(**row, Row::Switch(_)),
            Mutation::SetTakeOver(_)
            | Mutation::SetHandOver(_)
            | Mutation::SetLive { .. }
            | Mutation::SetValue { .. }
            | Mutation::RemoveLive { .. }
            | Mutation::RemoveLiveRange { .. }
            | Mutation::LogEvent(_)
            | Mutation::LogBirth { .. }
            | Mutation::Attach { .. }
            | Mutation::Detach { .. }
            | Mutation::DetachUntil { .. }
            | Mutation::SetLease { .. }
            | Mutation::SetLeaseLeft { .. }
            | Mutation::SetAlarms(_)
            | Mutation::SetMember(_)
            | Mutation::RemoveMember { .. }
            | Mutation::SetStandby(_)
            | Mutation::SetLevel(_)
            | Mutation::Unmark { .. } => {}
        }
    }
}
