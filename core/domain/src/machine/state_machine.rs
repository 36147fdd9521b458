//! The state machine: it takes one command and returns its effects.
//!
//! A cluster is either a *primary*, which accepts writes, or a *standby*, which copies another
//! cluster, its *source*. In a *take-over*, a standby becomes the primary. If the source is also
//! metastore, it takes part by a *hand-over*, which makes it a standby.

use super::level::{LEVEL_AUTH, LEVEL_FIRST, LEVEL_HAND_OVER, LEVEL_STANDBY, LEVEL_TAKE_OVER};
use super::marks::Marks;
use crate::alarm::{Alarm, Alarms};
use crate::auth::{Auth, Caller, Row};
use crate::cluster::membership::{MemberChange, Membership};
use crate::command::{Command, Follow, SourceRevision, TokenChange};
use crate::effects::{Effects, Mutation, Response};
use crate::lease::Leases;
use crate::mvcc::{self, Change, Totals, Writer};
use crate::role::{self, Claim, HandOver, Phase, SourceKind, Standby, Stop, TakeOver};
use crate::{Fault, Overlay, Rejection, Revision, View, standby, txn};

/// The replicated state that is small enough to keep in memory. The rest is behind [`View`].
#[derive(Debug, Clone, PartialEq)]
pub struct Machine {
    /// The newest revision.
    pub revision: i64,
    /// The revision of the newest compaction: reads below it fail, reads at it succeed. −1 before
    /// the first compaction.
    pub compacted: i64,
    pub totals: Totals,
    pub leases: Leases,
    pub alarms: Alarms,
    pub membership: Membership,
    pub marks: Marks,
    pub auth: Auth,
    /// `None`: the cluster is a primary.
    pub standby: Option<Standby>,
    /// The newest attempt of this cluster to take over from its source.
    pub take_over: Option<TakeOver>,
    /// The newest hand-over by this cluster.
    pub hand_over: Option<HandOver>,
}

/// The result of a command that is not a [`Fault`]. A rejection is the same on every member,
/// whereas a fault stops only this member.
type Outcome = Result<Response, Rejection>;

impl Default for Machine {
    fn default() -> Self {
        Self {
            revision: Revision::FIRST,
            compacted: -1,
            totals: Totals::default(),
            leases: Leases::default(),
            alarms: Alarms::default(),
            membership: Membership::default(),
            marks: Marks::default(),
            auth: Auth::default(),
            standby: None,
            take_over: None,
            hand_over: None,
        }
    }
}

impl Machine {
    /// Applies one command. `proposed_at` is the leader's steady time, in milliseconds.
    ///
    /// On return, the mutations are already visible in `overlay` and in `self`. If the caller
    /// cannot write them, the member must stop.
    pub fn apply<V: View>(
        &mut self,
        overlay: &mut Overlay<'_, V>,
        proposed_at: i64,
        caller: &Caller,
        command: Command,
    ) -> Result<Effects, Fault> {
        let mut change = Change::default();
        let level_before = self.level();

        // The rights may have changed since the command was proposed.
        let first_key = |lease, from: &[u8]| overlay.first_lease_key(lease, from);
        let authorized = self.auth.tables.check(caller, &command, &first_key)?;
        let allowed = authorized
            .map_err(Rejection::Auth)
            .and_then(|()| self.check_role(&command))
            .and_then(|()| self.check_alarms(&command));
        let outcome = match allowed {
            Ok(()) => self.execute(overlay, command, &mut change)?,
            Err(rejection) => Err(rejection),
        };

        // A command that changed keys creates a revision. A spilled change was too large for
        // memory, so its events are on disk instead of in `events`.
        if change.is_spilled || !change.events.is_empty() {
            self.revision += 1;
            self.marks.note(proposed_at, self.revision, &mut change.mutations);
        }
        if self.level() != level_before {
            change.mutations.push(Mutation::SetLevel(self.level()));
        }
        let Change { mutations, events, is_spilled, footprint, tally } = change;
        let revision = self.revision;
        Ok(Effects { outcome, revision, mutations, events, is_spilled, footprint, tally })
    }

    /// The lowest feature level (version of the rules) that this state requires. No command lowers
    /// it.
    pub fn level(&self) -> u32 {
        let has_requested_hand_over =
            self.take_over.is_some_and(|it| it.source_kind == SourceKind::Metastore);
        if self.hand_over.is_some() || has_requested_hand_over {
            LEVEL_HAND_OVER
        } else if self.take_over.is_some() {
            LEVEL_TAKE_OVER
        } else if self.standby.is_some() {
            LEVEL_STANDBY
        } else if self.auth.tables.is_used() {
            LEVEL_AUTH
        } else {
            LEVEL_FIRST
        }
    }

    /// Refuses a command that the cluster's role as a standby or a new primary does not allow.
    fn check_role(&self, command: &Command) -> Result<(), Rejection> {
        if self.standby.is_some() && command.needs_primary() {
            Err(Rejection::Standby)
        } else if matches!(command, Command::Auth(_)) && self.is_settling() {
            Err(Rejection::Settling)
        } else {
            Ok(())
        }
    }

    /// Whether this cluster has just taken over: it accepts writes, but still copies the last
    /// changes of users from its former source.
    fn is_settling(&self) -> bool {
        self.take_over.is_some_and(|it| it.phase == Phase::Settling)
    }

    /// Refuses what a raised alarm forbids.
    fn check_alarms(&self, command: &Command) -> Result<(), Rejection> {
        match command {
            _ if command.grows() => self.alarms.refuse_growth(),
            Command::Put(_)
            | Command::DeleteRange(_)
            | Command::Txn(_)
            | Command::Compact { .. }
            | Command::LeaseGrant { .. }
            | Command::Follow(_)
            | Command::LeaseRevoke { .. } => self.alarms.refuse_everything(),
            Command::LeaseCheckpoint(_)
            | Command::RaiseAlarm { .. }
            | Command::ClearAlarm { .. }
            | Command::PublishMember { .. }
            | Command::ChangeMember(_)
            | Command::Auth(_)
            | Command::Tokens(_) => Ok(()),
        }
    }

    /// Runs a command that has passed the checks, and collects its mutations and events in
    /// `change`.
    fn execute<V: View>(
        &mut self,
        overlay: &mut Overlay<'_, V>,
        command: Command,
        change: &mut Change,
    ) -> Result<Outcome, Fault> {
        Ok(match command {
            Command::Put(put) => {
                let written = self.write_keys(overlay, change, |writer, leases| {
                    mvcc::put::apply(writer, leases, put)
                })?;
                written.map(|previous| Response::Put { previous })
            }
            Command::DeleteRange(delete) => {
                let deleted = self.write_keys(overlay, change, |writer, _| {
                    mvcc::delete::range(writer, &delete)
                })?;
                Ok(Response::DeleteRange(deleted))
            }
            Command::Txn(txn) => {
                let now = self.revision;
                let compacted = self.compacted;
                let evaluated = self.write_keys(overlay, change, |writer, leases| {
                    txn::evaluate::run(writer, &txn::Context { leases, now, compacted }, txn)
                })?;
                evaluated.map(Response::Txn)
            }
            Command::Compact { revision } => self.compact(overlay, revision, change)?,
            Command::LeaseGrant { id, ttl } => self.grant_lease(id, ttl, change),
            Command::LeaseRevoke { id, limit } => self.revoke_lease(overlay, id, limit, change)?,
            Command::LeaseCheckpoint(leases) => {
                for (id, left) in leases {
                    if let Some(ttl) = self.leases.checkpoint(id, left) {
                        change.mutations.push(Mutation::SetLeaseLeft { id, ttl, left });
                    }
                }
                Ok(Response::LeaseCheckpoint)
            }
            Command::RaiseAlarm { member, kind, cause } => {
                Ok(self.raise_alarm(Alarm { member, kind, cause }, change))
            }
            Command::ClearAlarm { member, kind, cause } => {
                let cleared = Alarms::new(self.alarms.clear(member, kind, cause));
                change.mutations.push(Mutation::SetAlarms(self.alarms.clone()));
                Ok(Response::Alarms(cleared.listed()))
            }
            Command::PublishMember { id, name, client_urls } => {
                Ok(self.publish_member(id, name, client_urls, change))
            }
            Command::ChangeMember(member) => self.change_member(member, change),
            Command::Auth(auth) => {
                store_auth_rows(self.auth.change(auth).map_err(Rejection::Auth), change)
            }
            Command::Tokens(tokens) => self.change_tokens(tokens, change),
            Command::Follow(follow) => {
                // The response is `Follow` also if the command has copied users or a compaction.
                self.follow(overlay, follow, change)?.map(|_| Response::Follow)
            }
        })
    }

    /// Applies a command that copies a change from the source, or that changes the cluster's role.
    fn follow<V: View>(
        &mut self,
        overlay: &mut Overlay<'_, V>,
        command: Follow,
        change: &mut Change,
    ) -> Result<Outcome, Fault> {
        let Some(standby) = self.standby.filter(|it| it.stopped.is_none()) else {
            return Ok(self.follow_without_source(command, change));
        };
        Ok(match command {
            Follow::Revision(revision) => self.copy_revision(overlay, standby, revision, change)?,
            Follow::Compact { revision } => self.compact(overlay, revision, change)?,
            Follow::Leases { granted, ended } => {
                change.mutations =
                    standby::leases::update(&mut self.leases, overlay, granted, ended)?;
                Ok(Response::Follow)
            }
            Follow::Users(users) => store_auth_rows(self.auth.follow(*users), change),
            Follow::Compared(comparison) => {
                self.update_standby(Standby { comparison: Some(comparison), ..standby }, change);
                Ok(Response::Follow)
            }
            Follow::Stop { revision, reason } if revision == self.revision => {
                self.update_standby(Standby { stopped: Some(reason), ..standby }, change);
                Ok(Response::Follow)
            }
            Follow::Stop { .. } | Follow::HandOver(_) => Err(Rejection::OutOfOrder),
            Follow::TakeOver { attempt, change: step } => self.take_over(attempt, &step, change),
        })
    }

    /// Like [`Self::follow`], for a primary, or for a standby that has stopped following.
    fn follow_without_source(&mut self, command: Follow, change: &mut Change) -> Outcome {
        match command {
            Follow::TakeOver { attempt, change: step } => self.take_over(attempt, &step, change),
            Follow::HandOver(claim) => self.hand_over(&claim, change),
            Follow::Users(users) if self.is_settling() => {
                store_auth_rows(self.auth.follow(*users), change)
            }
            _ => Err(Rejection::OutOfOrder),
        }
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
        // These are added last, because `write_keys` replaces `change`.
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
    fn take_over(&mut self, attempt: u64, step: &role::Change, change: &mut Change) -> Outcome {
        let after = TakeOver::after(self.take_over, self.standby, self.revision, attempt, step)?;
        if let role::Change::Finish { leases, may_renew } = step {
            change.mutations = standby::leases::extend(&mut self.leases, leases);
            // The source was not seen to step down, and may still renew leases, so give them extra
            // time.
            if *may_renew {
                change.mutations.extend(standby::leases::double_remaining_times(&mut self.leases));
            }
        }
        if after.serves() && self.standby.is_some() {
            self.standby = None;
            change.mutations.push(Mutation::SetStandby(None));
        }
        self.take_over = Some(after);
        change.mutations.push(Mutation::SetTakeOver(self.take_over));
        Ok(Response::Follow)
    }

    /// Makes this primary a standby of the cluster that sent `claim`, provided that the claim is
    /// current and that its sender can still copy everything that it lacks.
    fn hand_over(&mut self, claim: &Claim, change: &mut Change) -> Outcome {
        let is_primary = self.standby.is_none() && !self.is_settling();
        let can_catch_up =
            claim.can_catch_up(self.compacted, self.revision, self.auth.tables.version());
        if !is_primary || !can_catch_up {
            return Err(Rejection::OutOfOrder);
        }
        let after = HandOver::after(self.hand_over, claim).ok_or(Rejection::OutOfOrder)?;
        self.hand_over = Some(after);
        let source_bump = self.take_over.and_then(|it| it.source_bump);
        self.standby = Some(Standby { source_bump, ..Standby::of(claim.successor.cluster_id) });
        change.mutations = standby::leases::clear_checkpoints(&mut self.leases);
        change.mutations.push(Mutation::SetStandby(self.standby));
        change.mutations.push(Mutation::SetHandOver(self.hand_over));
        Ok(Response::Follow)
    }

    fn change_tokens(&mut self, tokens: TokenChange, change: &mut Change) -> Outcome {
        let is_login = matches!(tokens, TokenChange::Issue { .. });
        let rows = self.auth.change_tokens(tokens)?;
        let evictions = if is_login { self.auth.tokens.choose_evictions(&rows) } else { None };
        let response = store_auth_rows(Ok(rows), change)?;
        Ok(evictions.map_or(response, Response::Evictions))
    }

    fn raise_alarm(&mut self, alarm: Alarm, change: &mut Change) -> Response {
        // Ignore an alarm of a removed member: no member would ever clear it.
        if !self.membership.removed.contains(&alarm.member) {
            self.alarms.raise(alarm);
            change.mutations.push(Mutation::SetAlarms(self.alarms.clone()));
        }
        Response::Alarms(vec![alarm])
    }

    /// Stores the name and the client URLs of a member. Does nothing if the member was removed.
    fn publish_member(
        &mut self,
        id: u64,
        name: String,
        client_urls: Vec<String>,
        change: &mut Change,
    ) -> Response {
        if let Some(member) = self.membership.members.get_mut(&id) {
            member.name = name;
            member.client_urls = client_urls;
            change.mutations.push(Mutation::SetMember(member.clone()));
        }
        Response::PublishMember
    }

    fn change_member(&mut self, member_change: MemberChange, change: &mut Change) -> Outcome {
        let removed_id = match &member_change {
            MemberChange::Remove { id } => Some(*id),
            _ => None,
        };
        let member_after = self.membership.change(member_change)?;
        if let Some(member) = member_after {
            change.mutations.push(Mutation::SetMember(member));
        }
        if let Some(id) = removed_id {
            change.mutations.push(Mutation::RemoveMember { id });
            let had_alarms = self.alarms.forget(id);
            if had_alarms {
                change.mutations.push(Mutation::SetAlarms(self.alarms.clone()));
            }
        }
        Ok(Response::ChangeMember)
    }

    /// Runs `rule`, which writes keys at the next revision, and replaces `change` with what it
    /// wrote.
    fn write_keys<V: View, T>(
        &mut self,
        overlay: &mut Overlay<'_, V>,
        change: &mut Change,
        rule: impl FnOnce(&mut Writer<'_, '_, V>, &Leases) -> Result<T, Fault>,
    ) -> Result<T, Fault> {
        let mut writer = Writer::new(overlay, &mut self.totals, self.revision + 1);
        let result = rule(&mut writer, &self.leases)?;
        *change = writer.finish();
        Ok(result)
    }

    fn compact<V: View>(
        &mut self,
        overlay: &Overlay<'_, V>,
        revision: i64,
        change: &mut Change,
    ) -> Result<Outcome, Fault> {
        if let Err(rejection) = mvcc::compact::check(revision, self.compacted, self.revision) {
            return Ok(Err(rejection));
        }
        let unreadable = overlay.dead_until(revision)?;
        self.totals.forget(unreadable);
        self.compacted = revision;
        change.mutations.push(Mutation::Compacted { revision });
        self.marks.forget(revision, &mut change.mutations);
        Ok(Ok(Response::Compact))
    }

    fn grant_lease(&mut self, id: i64, ttl: i64, change: &mut Change) -> Outcome {
        self.leases.grant(id, ttl)?;
        change.mutations.push(Mutation::SetLease { id, ttl });
        Ok(Response::LeaseGrant { id, ttl })
    }

    /// Ends a lease and deletes its keys, in order, in one revision. If the lease has more keys
    /// than `limit`, the rest and the lease stay for the next revocation, and the lease takes no
    /// new keys.
    fn revoke_lease<V: View>(
        &mut self,
        overlay: &mut Overlay<'_, V>,
        id: i64,
        limit: i64,
        change: &mut Change,
    ) -> Result<Outcome, Fault> {
        if !self.leases.contains(id) {
            return Ok(Err(Rejection::LeaseNotFound(id)));
        }
        // A limit of 0 or less means that all keys are deleted.
        let keys_max = match usize::try_from(limit) {
            Ok(0) | Err(_) => usize::MAX,
            Ok(limit) => limit,
        };
        let has_deleted_all = self.write_keys(overlay, change, |writer, _| {
            mvcc::delete::of_lease(writer, id, keys_max)
        })?;
        if has_deleted_all {
            self.leases.remove(id);
            change.mutations.push(Mutation::RemoveLease { id });
        } else {
            self.leases.set_ending(id);
            change.mutations.push(Mutation::SetLease { id, ttl: 0 });
        }
        Ok(Ok(Response::LeaseRevoke))
    }
}

fn store_auth_rows(rows: Result<Vec<Row>, Rejection>, change: &mut Change) -> Outcome {
    change.mutations.extend(rows?.into_iter().map(|row| Mutation::Auth(Box::new(row))));
    Ok(Response::Auth)
}
