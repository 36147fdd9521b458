//! Gives a restored store a new cluster identity: it replaces the member list with one new member,
//! drops the state that belongs to the old cluster, and raises (*bumps*) the revision.

use metastore_domain::alarm::Alarms;
use metastore_domain::cluster::member::Member;
use metastore_domain::lease::Leases;
use metastore_domain::role::Standby;
use metastore_domain::{Fault, Machine, Mutation};

use super::request::BUMP_REVISION;
use crate::raft::members::{self, Members};
use crate::replica::FIRST_BASE;
use crate::store::columns::META_LINEAGE;
use crate::store::etcd::read::REVISION_MAX;
use crate::store::snapshot::entry_revisions;
use crate::store::{Batch, Column, Store, Thoroughness};

/// 2026-01-01 in Unix milliseconds, the time from which [`first_unused_revision`] counts.
pub(super) const REVISION_EPOCH_MS: i64 = 1_767_225_600_000;

/// The number of leases that are rewritten in one batch.
const LEASES_PER_BATCH: usize = 10_000;

/// Returns a revision that no client has seen, either from the source or from an earlier restore of
/// the same source.
///
/// An earlier restore may have left no trace, so the revision is derived from the wall clock, and
/// grows faster than a cluster can create revisions. It stays below 10^14 until 2057, because some
/// clients keep revisions in floating-point numbers.
pub(super) fn first_unused_revision(highest_known: i64, now_ms: i64) -> i64 {
    const REVISIONS_PER_MS: i64 = 100;
    let by_time = now_ms.saturating_sub(REVISION_EPOCH_MS).saturating_mul(REVISIONS_PER_MS);
    // The clock yields too low a revision if it is wrong now, if it was wrong at an earlier
    // restore, or if an operator has chosen a large bump. A fixed bump is then used instead.
    let is_plausible = by_time > highest_known.max(BUMP_REVISION);
    if is_plausible { by_time } else { highest_known.saturating_add(BUMP_REVISION) }
}

/// Makes `member` the only member, drops alarms and auth tokens, and adds `bump` to the revision. A
/// bump also compacts all history. If `standby` is set, the new cluster is a read-only copy of
/// another cluster. The changes are durable on return, and the result is the new state.
pub(super) fn renew(
    store: &Store,
    member: u64,
    standby: Option<Standby>,
    bump: i64,
    now_ms: i64,
) -> Result<Machine, Fault> {
    let mut machine = store.recover()?.machine;
    machine.standby = standby;
    // These two record an exchange of roles between the old cluster and its source or standby.
    machine.take_over = None;
    machine.hand_over = None;
    // `machine` is the state in memory, and `mutations` are the changes to the stored rows.
    let mut mutations = vec![
        Mutation::SetAlarms(Alarms::default()),
        Mutation::SetStandby(standby),
        Mutation::SetTakeOver(None),
        Mutation::SetHandOver(None),
        Mutation::SetLevel(machine.level()),
    ];
    if standby.is_some() {
        remove_checkpoints(store, &machine.leases)?;
    }
    // The old cluster may have revoked a token after this data was saved, so all tokens are
    // removed. Clients log in again by themselves.
    let token_removals = machine.auth.tokens.removals(|_token| true);
    mutations.extend(token_removals.into_iter().map(|row| Mutation::Auth(Box::new(row))));

    if bump != 0 {
        bump_and_compact(&mut machine, bump, &mut mutations)?;
    }
    // The sidecar finds the history to compact through time marks, which map a time to a revision.
    // Without a mark, it would not compact this history before the next write.
    if machine.marks.points().is_empty() {
        machine.marks.note(now_ms, machine.revision, &mut mutations);
    }

    let mut batch = Batch::default();
    mutations.iter().for_each(|mutation| batch.add(mutation));
    // The new log reuses the indexes and terms of the old log for other entries, so the records
    // that describe the old log are removed.
    batch.delete(Column::Meta, &[META_LINEAGE]);
    entry_revisions::clear(&mut batch);
    replace_members(&mut batch, &machine, vec![Member { id: member, ..Member::default() }]);
    // The new log begins at the same position as the log of any new cluster.
    batch.set_state(&machine, FIRST_BASE);
    store.engine().write(&batch)?;
    store.engine().flush()?;
    if bump != 0 {
        store.reclaim(machine.compacted, Thoroughness::Thorough)?;
        store.engine().flush()?;
    }
    Ok(machine)
}

/// Resets each stored lease to its full TTL. A standby does not learn of renewals, so a checkpoint
/// of the remaining TTL could end a lease too early.
fn remove_checkpoints(store: &Store, leases: &Leases) -> Result<(), Fault> {
    let mut remaining = leases.iter().peekable();
    while remaining.peek().is_some() {
        let mut batch = Batch::default();
        for (id, ttl) in remaining.by_ref().take(LEASES_PER_BATCH) {
            batch.add(&Mutation::SetLease { id, ttl });
        }
        store.engine().write(&batch)?;
    }
    Ok(())
}

/// Adds `bump` to the revision, and marks all history before the new revision as compacted.
fn bump_and_compact(
    machine: &mut Machine,
    bump: i64,
    mutations: &mut Vec<Mutation>,
) -> Result<(), Fault> {
    let bumped = machine.revision.checked_add(bump).filter(|it| bump > 0 && *it <= REVISION_MAX);
    machine.revision = bumped.ok_or_else(|| {
        Fault::setting(format!("the revision cannot rise by {bump}; choose a smaller bump"))
    })?;
    machine.compacted = machine.revision;
    // The compaction makes all overwritten and deleted (dead) rows unreadable.
    machine.totals.forget(machine.totals.dead);
    machine.marks.forget(machine.compacted, mutations);
    Ok(())
}

/// Adds writes to `batch` that replace the member list with `members`, and that also erase the
/// record of removed members.
pub(crate) fn replace_members(batch: &mut Batch, machine: &Machine, members: Vec<Member>) {
    for id in machine.membership.members.keys().chain(&machine.membership.removed) {
        batch.delete(Column::Members, &[&id.to_be_bytes()]);
    }
    let mut roles = Members { voters: Vec::new(), learners: Vec::new() };
    for member in members {
        if member.is_learner {
            roles.learners.push(member.id);
        } else {
            roles.voters.push(member.id);
        }
        batch.add(&Mutation::SetMember(member));
    }
    roles.learners.sort_unstable();
    batch.set_configuration(&members::encode(&roles));
}

/// A new id of a cluster or a member. With the highest bit set it is never 0.
pub(crate) fn random_id() -> u64 {
    rand::random::<u64>() | (1 << 63)
}
