//! Applies the [`Follow`] commands, which copy another cluster or change this cluster's role.
//!
//! A *standby* copies another cluster, its *source*. In a *take-over*, the standby becomes the
//! *primary*, which accepts writes. If the source is also metastore, it takes part by a
//! *hand-over*, which makes it a standby.

use super::state_machine::{Machine, Outcome, store_auth_rows};
use crate::command::{Follow, SourceRevision};
use crate::effects::{Mutation, Response, Spill};
use crate::mvcc::Change;
use crate::role::{Change as TakeOverStep, Claim, HandOver, Standby, Stop, TakeOver};
use crate::{Fault, Overlay, Rejection, View, standby};

impl Machine {
    /// Applies a command that copies a change from the source, or that changes the cluster's role.
    pub(super) fn follow<V: View>(
        &mut self,
        overlay: &mut Overlay<'_, V>,
        command: Follow,
        change: &mut Change,
    ) -> Result<Outcome, Fault> {
        let Some(standby) = self.standby.filter(|it| it.stopped.is_none()) else {
            return self.apply_while_not_following(command, overlay.spill(), change);
        };
        Ok(match command {
            Follow::Revision(revision) => self.copy_revision(overlay, standby, revision, change)?,
            Follow::Compact { revision } => self.compact(overlay, revision, change)?,
            Follow::Leases { granted, ended } => {
                let updates = standby::leases::update(&mut self.leases, overlay, granted, ended)?;
                change.mutations.extend(updates);
                Ok(Response::Follow)
            }
            Follow::Users(users) => {
                self.auth.follow(*users).map(|rows| store_auth_rows(rows, change))
            }
            Follow::Compared(comparison) => {
                self.update_standby(Standby { comparison: Some(comparison), ..standby }, change);
                Ok(Response::Follow)
            }
            Follow::Stop { revision, reason } if revision == self.revision => {
                self.update_standby(Standby { stopped: Some(reason), ..standby }, change);
                Ok(Response::Follow)
            }
            Follow::Stop { .. } | Follow::HandOver(_) => Err(Rejection::OutOfOrder),
            Follow::TakeOver { attempt, change: step } => {
                self.take_over(attempt, &step, overlay.spill(), change)?
            }
        })
    }

    /// Like [`Self::follow`], for a primary, or for a standby that has stopped following.
    fn apply_while_not_following(
        &mut self,
        command: Follow,
        spill: Option<&dyn Spill>,
        change: &mut Change,
    ) -> Result<Outcome, Fault> {
        Ok(match command {
            Follow::TakeOver { attempt, change: step } => {
                self.take_over(attempt, &step, spill, change)?
            }
            Follow::HandOver(claim) => self.hand_over(&claim, spill, change)?,
            // A new primary still copies the last changes of users from its former source.
            Follow::Users(users) if self.is_settling() => {
                self.auth.follow(*users).map(|rows| store_auth_rows(rows, change))
            }
            _ => Err(Rejection::OutOfOrder),
        })
    }

    /// Writes the next revision of the source.
    fn copy_revision<V: View>(
        &mut self,
        overlay: &mut Overlay<'_, V>,
        standby: Standby,
        revision: SourceRevision,
        change: &mut Change,
    ) -> Result<Outcome, Fault> {
        if revision.number != self.revision + 1 {
            return Ok(Err(Rejection::OutOfOrder));
        }
        let fits_stored_keys = standby::revision::follows(overlay, &revision)?;
        if !fits_stored_keys {
            // The command is rejected, but it still records that the standby has diverged.
            self.update_standby(Standby { stopped: Some(Stop::Diverged), ..standby }, change);
            return Ok(Err(Rejection::OutOfOrder));
        }
        let lease_mutations = standby::leases::add_leases_of_puts(&mut self.leases, &revision);
        self.write_keys(overlay, change, |writer, _| {
            standby::revision::write(writer, revision.changes)
        })?;
        // These are added last, because `write_keys` overwrites `change`.
        change.mutations.extend(lease_mutations);
        Ok(Ok(Response::Follow))
    }

    /// Stores `standby`, unless it equals the current state.
    fn update_standby(&mut self, standby: Standby, change: &mut Change) {
        if self.standby != Some(standby) {
            self.standby = Some(standby);
            change.mutations.push(Mutation::SetStandby(self.standby));
        }
    }

    /// Applies one step of a take-over attempt.
    fn take_over(
        &mut self,
        attempt: u64,
        step: &TakeOverStep,
        spill: Option<&dyn Spill>,
        change: &mut Change,
    ) -> Result<Outcome, Fault> {
        let after =
            TakeOver::after_change(self.take_over, self.standby, self.revision, attempt, step);
        let after = match after {
            Ok(after) => after,
            Err(rejection) => return Ok(Err(rejection)),
        };
        if let TakeOverStep::Finish { leases, may_renew } = step {
            change.mutations.extend(standby::leases::extend(&mut self.leases, leases));
            // The source was not seen to step down, and may still renew leases, so give them extra
            // time.
            if *may_renew {
                let mutations = &mut change.mutations;
                standby::leases::double_remaining_times(&mut self.leases, spill, mutations)?;
            }
        }
        if after.has_succeeded() && self.standby.is_some() {
            self.standby = None;
            change.mutations.push(Mutation::SetStandby(None));
        }
        self.take_over = Some(after);
        change.mutations.push(Mutation::SetTakeOver(self.take_over));
        Ok(Ok(Response::Follow))
    }

    /// Makes this primary a standby of the cluster that sent `claim`, provided that the claim is
    /// current and that its sender can still copy everything that it lacks.
    fn hand_over(
        &mut self,
        claim: &Claim,
        spill: Option<&dyn Spill>,
        change: &mut Change,
    ) -> Result<Outcome, Fault> {
        let is_primary = self.standby.is_none() && !self.is_settling();
        let can_catch_up =
            claim.can_catch_up(self.compacted, self.revision, self.auth.tables.version());
        if !is_primary || !can_catch_up {
            return Ok(Err(Rejection::OutOfOrder));
        }
        let Some(after) = HandOver::after_claim(self.hand_over, claim) else {
            return Ok(Err(Rejection::OutOfOrder));
        };
        self.hand_over = Some(after);
        // `source_bump` is the revision to which a restore had raised this cluster's former source.
        // It is kept because it is an input of HashKV, whose results must not change.
        let source_bump = self.take_over.and_then(|it| it.source_bump);
        self.standby = Some(Standby { source_bump, ..Standby::of(claim.successor.cluster_id) });
        standby::leases::clear_checkpoints(&mut self.leases, spill, &mut change.mutations)?;
        change.mutations.push(Mutation::SetStandby(self.standby));
        change.mutations.push(Mutation::SetHandOver(self.hand_over));
        Ok(Ok(Response::Follow))
    }
}
