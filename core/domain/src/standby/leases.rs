//! Maintains the lease table of a standby, which is a live copy of another cluster (the source).
//!
//! No lease expires on a standby. When a lease expires at the source, the standby copies the
//! revision that deletes its keys. Every lease that has a key must be in the table, or the key
//! would never expire after the standby becomes writable, for example in a *take-over*, in which a
//! running standby replaces its source.

use std::collections::BTreeMap;

use crate::command::{KeyChange, SourceRevision};
use crate::effects::Spill;
use crate::lease::Leases;
use crate::{Fault, Mutation, Overlay, View};

/// The TTL, in seconds, that a lease has until the source has been asked for the real one. It
/// equals the default TTL of a lock in etcd's client.
pub const UNKNOWN_TTL: i64 = 60;

/// Adds the leases that the puts of `revision` refer to, unless they are already in the table.
pub(crate) fn add_leases_of_puts(leases: &mut Leases, revision: &SourceRevision) -> Vec<Mutation> {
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
    let mut mutations = Vec::new();
    for (id, ttl) in granted {
        if let Some(mutation) = set(leases, id, ttl) {
            mutations.push(mutation);
        }
    }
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
    let mut mutations = Vec::new();
    for &(id, ttl) in granted {
        // A lease whose TTL is 0 is being revoked, and is not extended.
        let is_shorter = leases.ttl(id).is_some_and(|current| current > 0 && current < ttl);
        if !is_shorter {
            continue;
        }
        if let Some(mutation) = set(leases, id, ttl) {
            mutations.push(mutation);
        }
    }
    mutations
}

/// Gives each lease twice its TTL, until its next renewal. A source that was paused during a
/// take-over can still renew a lease when it resumes. The holder waits at most one TTL for that
/// response, and then relies on the lease for another TTL.
pub(crate) fn double_remaining_times(
    leases: &mut Leases,
    spill: Option<&dyn Spill>,
    mutations: &mut Vec<Mutation>,
) -> Result<(), Fault> {
    set_remaining_times(leases, |ttl| Leases::TTL_MAX.min(2 * ttl), spill, mutations)
}

/// Resets the remaining time of each lease to its full TTL. A standby does not learn of renewals,
/// so an old checkpoint could end a lease too early.
pub(crate) fn clear_checkpoints(
    leases: &mut Leases,
    spill: Option<&dyn Spill>,
    mutations: &mut Vec<Mutation>,
) -> Result<(), Fault> {
    // A remaining time of 0 means that the lease has no checkpoint.
    set_remaining_times(leases, |_ttl| 0, spill, mutations)
}

/// Sets the remaining time of every lease to a function of its TTL. There may be millions, so
/// `mutations` is spilled whenever it fills a part.
fn set_remaining_times(
    leases: &mut Leases,
    left_of: impl Fn(i64) -> i64,
    spill: Option<&dyn Spill>,
    mutations: &mut Vec<Mutation>,
) -> Result<(), Fault> {
    let mut next = leases.first_from(i64::MIN);
    while let Some((id, ttl)) = next {
        let left = left_of(ttl);
        if leases.left(id) != left && leases.checkpoint(id, left).is_some() {
            mutations.push(Mutation::SetLeaseLeft { id, ttl, left });
        }
        if let Some(spill) = spill
            && mutations.len() >= spill.keys_per_part()
        {
            spill.take(std::mem::take(mutations))?;
        }
        next = id.checked_add(1).and_then(|from| leases.first_from(from));
    }
    Ok(())
}

/// Adds a lease or changes its TTL, and returns the mutation if the table has changed. The id 0
/// means "no lease", and is ignored. The TTL is at least 1, because 0 means "being revoked".
fn set(leases: &mut Leases, id: i64, ttl: i64) -> Option<Mutation> {
    let ttl = ttl.clamp(1, Leases::TTL_MAX);
    if id == 0 {
        return None;
    }
    let has_changed = leases.set(id, ttl);
    has_changed.then_some(Mutation::SetLease { id, ttl })
}
