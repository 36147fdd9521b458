//! Maintains the lease table of a standby, which is a live copy of another cluster (the source).
//!
//! No lease expires on a standby. When a lease expires at the source, the standby copies the
//! revision that deletes its keys. Every lease that has a key must be in the table, or the key
//! would never expire after the standby becomes writable.

use std::collections::BTreeMap;

use crate::command::{KeyChange, SourceRevision};
use crate::lease::Leases;
use crate::{Fault, Mutation, Overlay, View};

/// The TTL, in seconds, that a lease has until the source has been asked for the real one. It
/// equals the default TTL of a lock in etcd's client.
pub const UNKNOWN_TTL: i64 = 60;

/// Adds the leases that the puts of `revision` refer to, unless they are already in the table.
pub(crate) fn add_named(leases: &mut Leases, revision: &SourceRevision) -> Vec<Mutation> {
    let known: BTreeMap<_, _> = revision.leases.iter().copied().collect();
    let mut mutations = Vec::new();
    for id in revision.changes.iter().filter_map(KeyChange::as_put).map(|put| put.lease) {
        if leases.contains(id) {
            continue;
        }
        let ttl = known.get(&id).copied().unwrap_or(UNKNOWN_TTL);
        if let Some(mutation) = set(leases, id, ttl) {
            mutations.push(mutation);
        }
    }
    mutations
}

/// Sets the `granted` pairs of lease id and TTL, and removes the `ended` leases. An ended lease
/// stays in the table while it still has a key.
pub(crate) fn update<V: View>(
    leases: &mut Leases,
    overlay: &Overlay<'_, V>,
    granted: Vec<(i64, i64)>,
    ended: Vec<i64>,
) -> Result<Vec<Mutation>, Fault> {
    let mut mutations: Vec<_> =
        granted.into_iter().filter_map(|(id, ttl)| set(leases, id, ttl)).collect();
    for id in ended {
        if leases.contains(id) && overlay.first_lease_key(id, &[])?.is_none() {
            leases.remove(id);
            mutations.push(Mutation::RemoveLease { id });
        }
    }
    Ok(mutations)
}

/// Raises TTLs to those in `granted`, which come from the source's snapshot at the end of a
/// take-over. A lease may have been revoked and granted again since that snapshot, so no lease is
/// added or shortened.
pub(crate) fn extend(leases: &mut Leases, granted: &[(i64, i64)]) -> Vec<Mutation> {
    let raise = |&(id, ttl): &(i64, i64)| {
        let is_shorter = leases.ttl(id).is_some_and(|current| (1..ttl).contains(&current));
        if is_shorter { set(leases, id, ttl) } else { None }
    };
    granted.iter().filter_map(raise).collect()
}

/// Gives each lease twice its TTL, until its next renewal. A source that was paused during a
/// take-over can still renew a lease when it resumes. The holder waits at most one TTL for that
/// response, and then relies on the lease for another TTL.
pub(crate) fn double(leases: &mut Leases) -> Vec<Mutation> {
    let all: Vec<_> = leases.iter().collect();
    let double = |(id, ttl): (i64, i64)| {
        let left = Leases::TTL_MAX.min(2 * ttl);
        leases.checkpoint(id, left).map(|ttl| Mutation::SetLeaseLeft { id, ttl, left })
    };
    all.into_iter().filter_map(double).collect()
}

/// Resets the remaining time of each lease to its full TTL. A standby does not learn of renewals,
/// so an old checkpoint could end a lease too early.
pub(crate) fn clear_checkpoints(leases: &mut Leases) -> Vec<Mutation> {
    let ids: Vec<_> = leases.iter().map(|(id, _)| id).filter(|id| leases.left(*id) != 0).collect();
    let clear =
        |id| leases.checkpoint(id, 0).map(|ttl| Mutation::SetLeaseLeft { id, ttl, left: 0 });
    ids.into_iter().filter_map(clear).collect()
}

/// Adds a lease or changes its TTL, and returns the mutation if the table has changed. The id 0
/// means "no lease", and is ignored. The TTL is at least 1, because 0 means "being revoked".
fn set(leases: &mut Leases, id: i64, ttl: i64) -> Option<Mutation> {
    let ttl = ttl.clamp(1, Leases::TTL_MAX);
    (id != 0 && leases.set(id, ttl)).then_some(Mutation::SetLease { id, ttl })
}
