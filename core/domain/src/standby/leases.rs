//! The leases of a standby. None expires there: its keys go with a revision of the source.
//!
//! Every lease that has a key is in the table. Otherwise the key would never expire after a
//! promotion.

use std::collections::BTreeMap;

use crate::command::{KeyChange, SourceRevision};
use crate::lease::Leases;
use crate::{Fault, Mutation, Overlay, View};

/// The time to live, in seconds, of a lease until the source has been asked for it. It is that of
/// a lock in etcd's client.
pub const UNKNOWN_TTL: i64 = 60;

/// Adds the leases that the puts of `revision` name.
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

/// Raises times to live at the end of a take-over. A lease may have been revoked and granted again
/// since the source's snapshot, so none is added or shortened.
pub(crate) fn extend(leases: &mut Leases, granted: &[(i64, i64)]) -> Vec<Mutation> {
    let raise = |&(id, ttl): &(i64, i64)| {
        let is_shorter = leases.ttl(id).is_some_and(|current| (1..ttl).contains(&current));
        if is_shorter { set(leases, id, ttl) } else { None }
    };
    granted.iter().filter_map(raise).collect()
}

/// Gives each lease twice its time, until its next renewal. A source that was frozen can renew a
/// lease when it resumes, and the holder waits for that for at most one time to live.
pub(crate) fn double(leases: &mut Leases) -> Vec<Mutation> {
    let all: Vec<_> = leases.iter().collect();
    let double = |(id, ttl): (i64, i64)| {
        let left = Leases::TTL_MAX.min(2 * ttl);
        leases.checkpoint(id, left).map(|ttl| Mutation::SetLeaseLeft { id, ttl, left })
    };
    all.into_iter().filter_map(double).collect()
}

/// A standby does not learn of renewals, so a checkpoint could end a lease too early.
pub(crate) fn clear_checkpoints(leases: &mut Leases) -> Vec<Mutation> {
    let ids: Vec<_> = leases.iter().map(|(id, _)| id).filter(|id| leases.left(*id) != 0).collect();
    let clear =
        |id| leases.checkpoint(id, 0).map(|ttl| Mutation::SetLeaseLeft { id, ttl, left: 0 });
    ids.into_iter().filter_map(clear).collect()
}

/// The id 0 means "no lease", and a time to live of 0 would mean "being revoked".
fn set(leases: &mut Leases, id: i64, ttl: i64) -> Option<Mutation> {
    let ttl = ttl.clamp(1, Leases::TTL_MAX);
    (id != 0 && leases.set(id, ttl)).then_some(Mutation::SetLease { id, ttl })
}
