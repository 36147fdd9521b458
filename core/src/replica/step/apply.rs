//! Applies committed entries: decides each of them, writes their changes together, and only then
//! publishes events and outcomes.

use std::sync::Arc;

use super::replica::Replica;
use crate::domain::auth::Row;
use crate::domain::{Effects, Fault, Mutation};
use crate::raft::{Members, ProposalId};
use crate::replica::config::ReplicaConfig;
use crate::replica::outputs::{EventBatch, Outcome, Outputs, ProposalOutcome, Unavailable};
use crate::replica::status::Operation;
use crate::replica::timing::write_times::WriteTimes;
use crate::replica::write::groups::{Decided, Decoded, decide, in_groups};

impl Replica {
    /// The second part of an iteration: applies the committed entries in groups, and returns
    /// whether there were any.
    pub fn apply_committed(&mut self, outputs: &mut Outputs) -> Result<bool, Fault> {
        if self.committed.is_empty() {
            return Ok(false);
        }
        let entries = std::mem::take(&mut self.committed);
        self.status.add_applied_bytes(entries.iter().map(|entry| entry.payload.len()).sum());
        in_groups(entries, |group| self.apply_group(group, outputs))?;
        Ok(true)
    }

    fn apply_group(&mut self, group: Vec<Decoded>, outputs: &mut Outputs) -> Result<(), Fault> {
        let mut left = group.into_iter();
        while left.len() > 0 {
            let before = self.applied.index;
            // `MemberStatus` reports all of it as a disk read. So the liveness probe would not
            // notice a rule that never returns, but a restart would not help either: it applies the
            // same entry again.
            self.status.enter(Operation::StoreRead);
            let Self { store, machine, writer, applied, .. } = self;
            let decided = decide(store, machine, writer, applied, &mut left)?;
            if let Some(lineage) = self.driver.changed_lineage(before, self.applied.index) {
                self.writer.set_lineage(&lineage);
            }
            self.write_group(&decided)?;
            outputs.wrote = true;
            self.publish_group(decided, outputs);
        }
        Ok(())
    }

    /// Writes all changes of the group at once, with the applied index, and then makes the new
    /// revision visible.
    fn write_group(&mut self, decided: &[Decided]) -> Result<(), Fault> {
        // Before the write: a client that finds the keys of a lease deleted must find the lease
        // ended.
        let mut changes_members = false;
        for mutation in decided.iter().flat_map(|entry| &entry.effects.mutations) {
            self.leases.follow(mutation, self.now_ms);
            changes_members |=
                matches!(mutation, Mutation::SetMember(_) | Mutation::RemoveMember { .. });
        }
        let members = changes_members.then(|| {
            let (voters, learners) = self.machine.membership.roles();
            Members { voters, learners }
        });
        if let Some(members) = &members {
            self.status.enter(Operation::LogSync);
            self.driver.sync_commit(self.applied.index)?;
            self.writer.set_configuration(members);
        }
        // Before the write: a reader that sees these rows must see the rights that hold for them.
        self.status.set_auth(&self.machine.auth);
        self.writer.write(&self.machine, self.applied)?;
        if let Some(members) = &members {
            // Must follow the write: after a crash the raft library starts with the stored members.
            self.driver.follow_members(members)?;
        }
        self.status.make_visible(self.machine.revision, self.machine.compacted);
        self.status.set_apply(self.now_ms);
        // Before the outcomes: a client that has its response may request these numbers next.
        self.status.set_machine(&self.machine);
        Ok(())
    }

    /// Publishes the events and the outcomes of a group that is written.
    fn publish_group(&mut self, decided: Vec<Decided>, outputs: &mut Outputs) {
        let ReplicaConfig { member, boot, .. } = self.config;
        let is_own = |id: &ProposalId| id.member == member && id.boot == boot;
        let own = decided.iter().map(|entry| entry.id).filter(is_own);
        self.status.space.release(own.map(|id| id.counter));
        let times = WriteTimes { applied: (self.config.clock)(), ..self.stage_times };
        let (mut events, mut is_spilled) = (Vec::new(), false);
        for Decided { id, trace, effects } in decided {
            for mutation in &effects.mutations {
                self.follow_mutation(mutation, outputs);
            }
            // A replay applies old entries again. Their traces have ended.
            let trace = trace.filter(|_| self.is_recovered());
            if let Some(trace) = trace {
                // The other members may commit an entry before this member has synced it.
                let is_synced = times.synced > 0;
                let traced =
                    if is_synced { &mut outputs.traced } else { &mut self.unsynced_traces };
                traced.push((trace, times));
                if self.leads() && !self.is_alone() {
                    self.replications.watch(self.applied.index, trace, times.appended);
                }
            }
            events.extend(effects.events);
            is_spilled |= effects.is_spilled;
            if is_own(&id) {
                self.expiry.proposal_ended(id.counter);
                self.own.applied(id.counter);
                let Effects { outcome: result, revision, .. } = effects;
                let outcome = Outcome::Decided { result, revision, times };
                outputs.outcomes.push(ProposalOutcome { counter: id.counter, outcome });
            }
        }
        // Must run after the loop above: own proposals of earlier terms that remain now are lost.
        let since_ms = self.now_ms - self.timeout_ms();
        for counter in self.own.term_began(self.applied.term, since_ms) {
            self.give_up(counter, Unavailable::LeaderFailed, outputs);
        }
        if is_spilled || !events.is_empty() {
            let revision = self.machine.revision;
            outputs.events.push(Arc::new(EventBatch { events, revision, is_spilled }));
        }
    }

    /// Passes a written mutation on to lease expiry, to the outputs or to the steady time.
    fn follow_mutation(&mut self, mutation: &Mutation, outputs: &mut Outputs) {
        match mutation {
            Mutation::RemoveLease { id } => self.expiry.lease_ended(*id),
            Mutation::Compacted { revision } => outputs.compacted = Some(*revision),
            Mutation::Mark { unix_ms, .. } => {
                self.time.set_to_mark(*unix_ms);
                self.set_time();
            }
            Mutation::Auth(row) => outputs.changed_rights |= matches!(**row, Row::Switch(_)),
            Mutation::SetLive { .. }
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
            | Mutation::Unmark { .. } => {}
        }
    }
}
