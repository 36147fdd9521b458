//! The state machine: it takes one command and returns its effects.
//!
//! A cluster is either a *primary*, which accepts writes, or a *standby*, which copies another
//! cluster, its *source*. `follow.rs` applies the commands that copy the source, and those that
//! exchange the two roles.

use super::level::{LEVEL_AUTH, LEVEL_FIRST, LEVEL_HAND_OVER, LEVEL_STANDBY, LEVEL_TAKE_OVER};
use super::marks::Marks;
use crate::alarm::{Alarm, Alarms};
use crate::auth::{Auth, Caller, Row};
use crate::cluster::membership::{MemberChange, Membership};
use crate::command::{Command, TokenChange};
use crate::effects::{Effects, Mutation, Response};
use crate::lease::Leases;
use crate::mvcc::{self, Change, Totals, Writer};
use crate::role::{HandOver, Phase, SourceKind, Standby, TakeOver};
use crate::{Fault, Overlay, Rejection, Revision, View, txn};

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
    /// The newest attempt of this cluster to replace its source as the primary.
    pub take_over: Option<TakeOver>,
    /// The newest hand-over, in which this cluster gave the role of the primary to a standby.
    pub hand_over: Option<HandOver>,
}

/// The response to a command, or its rejection. Every member reaches the same outcome, unlike a
/// [`Fault`], which stops only this member.
pub(super) type Outcome = Result<Response, Rejection>;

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
    /// Applies one command. `proposed_at` is the leader's steady time in milliseconds: the store's
    /// own clock, which is independent of the wall clock.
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

        // The rights may have changed since the command was proposed. A command on a lease can
        // require rights to the keys of that lease, so the check must be able to read them.
        let first_lease_key = |lease, from: &[u8]| overlay.first_lease_key(lease, from);
        let authorized = self.auth.tables.check(caller, &command, &first_lease_key)?;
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
    pub(super) fn is_settling(&self) -> bool {
        self.take_over.is_some_and(|it| it.phase == Phase::Settling)
    }

    /// Refuses what a raised alarm forbids. NOSPACE forbids the commands that make the store grow.
    /// CORRUPT also forbids the other changes of keys, leases and history.
    fn check_alarms(&self, command: &Command) -> Result<(), Rejection> {
        match command {
            _ if command.grows() => self.alarms.check_growth_allowed(),
            Command::Put(_)
            | Command::DeleteRange(_)
            | Command::Txn(_)
            | Command::Compact { .. }
            | Command::LeaseGrant { .. }
            | Command::Follow(_)
            | Command::LeaseRevoke { .. } => self.alarms.check_not_corrupt(),
            Command::LeaseCheckpoint(_)
            | Command::RaiseAlarm { .. }
            | Command::ClearAlarm { .. }
            | Command::PublishMember { .. }
            | Command::ChangeMember(_)
            | Command::Auth(_)
            | Command::Tokens(_) => Ok(()),
        }
    }

    /// Runs a command that has passed the checks, and records its mutations and events in `change`,
    /// which must be empty.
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
                let rows = self.auth.change(auth).map_err(Rejection::Auth);
                rows.map(|it| store_auth_rows(it, change))
            }
            Command::Tokens(tokens) => self.change_tokens(tokens, change),
            Command::Follow(follow) => {
                // The response is `Follow` even if the command has copied users or a compaction.
                self.follow(overlay, follow, change)?.map(|_| Response::Follow)
            }
        })
    }

    /// Changes the tokens of logged-in users. If a login exceeds a limit on the number of tokens,
    /// the response names the tokens that the proposer must evict.
    fn change_tokens(&mut self, tokens: TokenChange, change: &mut Change) -> Outcome {
        let is_login = matches!(tokens, TokenChange::Issue { .. });
        let rows = self.auth.change_tokens(tokens)?;
        let evictions = if is_login { self.auth.tokens.choose_evictions(&rows) } else { None };
        let response = store_auth_rows(rows, change);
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

    /// Runs `rule`, which writes keys at the next revision, and stores what it wrote in `change`.
    /// `change` must still be empty, because it is overwritten.
    pub(super) fn write_keys<V: View, T>(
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

    pub(super) fn compact<V: View>(
        &mut self,
        overlay: &Overlay<'_, V>,
        revision: i64,
        change: &mut Change,
    ) -> Result<Outcome, Fault> {
        if let Err(rejection) = mvcc::compact::check(revision, self.compacted, self.revision) {
            return Ok(Err(rejection));
        }
        // The versions that were replaced or deleted up to `revision` can no longer be read.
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
            // A stored TTL of 0 marks the lease as partly revoked.
            change.mutations.push(Mutation::SetLease { id, ttl: 0 });
        }
        Ok(Ok(Response::LeaseRevoke))
    }
}

pub(super) fn store_auth_rows(rows: Vec<Row>, change: &mut Change) -> Response {
    change.mutations.extend(rows.into_iter().map(|row| Mutation::Auth(Box::new(row))));
    Response::Auth
}
