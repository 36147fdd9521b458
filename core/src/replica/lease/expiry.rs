//! Decides which expired leases are revoked now, and which must wait for disk space.
//!
//! Deleting keys writes history, and so needs space. The leader looks for expired leases in
//! *rounds*. If the disk has space to delete every key of the store, a round revokes the leases at
//! once. Otherwise the round only lists them in [`KeyCounts`]. The next apply job then counts how
//! many of their keys can be deleted, and the round is repeated with the result. A lease whose keys
//! do not fit is *delayed*: later rounds try it again, and it does not block other leases.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use metastore_domain::lease::Leases;
use metastore_domain::{Command, Fault};

use super::keeper::LeaseKeeper;
use crate::replica::space::delete_cost::{self, Fitting};
use crate::replica::status::reservations;
use crate::replica::status::{MemberStatus, Operation};
use crate::replica::write::proposer::{self, InternalCounters};
use crate::store::Store;

/// Leases that are revoked in one round. Two rounds a second revoke 1,000, as in etcd.
const REVOKES_MAX: usize = 500;
/// A round ends after it has delayed this many leases, because each attempt reads their keys.
const DELAYED_MAX: usize = 10;
/// How long a lease waits for a compaction to make space for all of its keys. After that they are
/// deleted in parts.
const COMPACTION_WAIT_MS: i64 = 20_000;
/// The `limit` of a `Command::LeaseRevoke` that deletes all keys of its lease.
const NO_LIMIT: i64 = 0;

/// Proposes the revocation of expired leases. Runs on the leader.
#[derive(Debug)]
pub(crate) struct Expiry {
    status: Arc<MemberStatus>,
    keeper: Arc<LeaseKeeper>,
    /// Leases whose revocation is proposed and not applied yet, with the number of the proposal.
    /// That number comes from [`InternalCounters`].
    proposed: HashMap<i64, u64>,
    /// Expired leases that found no space on the disk.
    delayed: HashMap<i64, Delayed>,
    /// The leases whose keys the next apply job has to count.
    pub(crate) requested_counts: KeyCounts,
}

/// A request to count how many keys of some expired leases the disk has space to delete, and its
/// result. An apply job does the counting, because a lease may have millions of keys.
#[derive(Debug, Default)]
pub(crate) struct KeyCounts {
    requested: Vec<CountRequest>,
    /// The result for each lease that was counted, by lease id.
    found: HashMap<i64, Fitting>,
}

#[derive(Debug)]
struct CountRequest {
    lease: i64,
    /// The bytes that deleting the keys of the lease may take.
    bytes_max: u64,
}

impl KeyCounts {
    pub(crate) fn is_requested(&self) -> bool {
        !self.requested.is_empty()
    }

    /// Counts the keys of the requested leases. Stops after [`DELAYED_MAX`] leases that do not fit.
    pub(crate) fn count(&mut self, store: &Store, status: &MemberStatus) -> Result<(), Fault> {
        let mut too_large = 0;
        for request in &self.requested {
            // Each read is reported as a disk call of the apply job, until `clear_apply_call`.
            let report_read = || status.set_apply_call(Operation::StoreRead);
            let fitting =
                delete_cost::of_lease(store, request.lease, request.bytes_max, &report_read)?;
            status.clear_apply_call();
            self.found.insert(request.lease, fitting);
            if !fitting.is_all {
                too_large += 1;
            }
            if too_large == DELAYED_MAX {
                break;
            }
        }
        Ok(())
    }
}

/// An expired lease that waits for disk space.
#[derive(Debug, Clone, Copy)]
struct Delayed {
    since_ms: i64,
    /// The free space at the last attempt.
    free_bytes: u64,
}

impl Delayed {
    fn has_waited_long(&self, now_ms: i64) -> bool {
        now_ms - self.since_ms > COMPACTION_WAIT_MS
    }
}

/// Which keys of an expired lease can be deleted now.
enum Extent {
    AllKeys,
    /// This many keys, so the lease is revoked in parts.
    FirstKeys(i64),
    /// The lease must be delayed.
    Nothing,
}

impl Expiry {
    pub(crate) fn new(status: Arc<MemberStatus>, keeper: Arc<LeaseKeeper>) -> Self {
        Self {
            status,
            keeper,
            proposed: HashMap::new(),
            delayed: HashMap::new(),
            requested_counts: KeyCounts::default(),
        }
    }

    /// Runs one round, and returns the revocations to propose, each with its proposal number. The
    /// lease that expired first comes first.
    ///
    /// `queued_revocations` contains the leases whose revocation is not appended to the log yet.
    /// `finished_counts` is the result of the apply job that has just ended, and is empty if the
    /// round does not follow a count.
    pub(crate) fn run_round(
        &mut self,
        now_ms: i64,
        leases: &Leases,
        queued_revocations: &BTreeSet<i64>,
        finished_counts: &KeyCounts,
        proposal_numbers: &mut InternalCounters,
    ) -> Vec<(u64, Command)> {
        self.requested_counts = KeyCounts::default();
        let follows_count = finished_counts.is_requested();
        let mut revocations = Vec::new();
        let mut delayed_in_round = 0;
        for id in self.keeper.expired(now_ms, REVOKES_MAX) {
            if delayed_in_round == DELAYED_MAX {
                break;
            }
            if self.has_pending_revocation(id, queued_revocations) || self.stays_delayed(id, now_ms)
            {
                continue;
            }
            let fitting = finished_counts.found.get(&id);
            let needs_count = fitting.is_none() && !self.status.has_space_to_delete_all();
            if needs_count {
                // A round that follows a count requests no further count. A lease that the count
                // has left out is handled by the next round.
                if !follows_count {
                    self.request_count(id, now_ms);
                }
                continue;
            }

            let proposal = proposal_numbers.issue();
            let is_partly_revoked = !leases.is_alive(id);
            let extent = match fitting {
                Some(fitting) => self.reserve(id, proposal, *fitting, is_partly_revoked, now_ms),
                // No count was needed, because the disk has space to delete all keys.
                None => Extent::AllKeys,
            };
            let limit = match extent {
                Extent::AllKeys => NO_LIMIT,
                Extent::FirstKeys(keys) => keys,
                Extent::Nothing => {
                    self.delay(id, now_ms);
                    delayed_in_round += 1;
                    continue;
                }
            };
            self.delayed.remove(&id);
            self.proposed.insert(id, proposal);
            revocations.push((proposal, Command::LeaseRevoke { id, limit }));
        }

        if !self.delayed.is_empty() {
            self.report_lack_of_space(now_ms);
        }
        revocations
    }

    /// Whether a revocation of the lease is proposed, queued or in the log. Another one must not be
    /// proposed: a revocation names only the id, so a second one would end a new lease that is
    /// granted with the same id in between.
    fn has_pending_revocation(&self, id: i64, queued_revocations: &BTreeSet<i64>) -> bool {
        self.proposed.contains_key(&id)
            || queued_revocations.contains(&id)
            || self.keeper.is_being_revoked(id)
    }

    /// Asks the next apply job to count how many keys of the lease can be deleted.
    fn request_count(&mut self, id: i64, now_ms: i64) {
        let bytes_max = self.allowance(id, now_ms);
        self.requested_counts.requested.push(CountRequest { lease: id, bytes_max });
    }

    /// Records that the lease has found no space. The time of its first attempt is kept.
    fn delay(&mut self, id: i64, now_ms: i64) {
        let free_bytes = self.status.space.left_for_deletes().bytes;
        let delayed = self.delayed.entry(id).or_insert(Delayed { since_ms: now_ms, free_bytes });
        delayed.free_bytes = free_bytes;
    }

    /// Records a refusal, which makes the sidecar compact, and logs it unless one is recent.
    fn report_lack_of_space(&self, now_ms: i64) {
        if !self.status.space.has_refused_lately(now_ms) {
            tracing::warn!(
                leases = self.delayed.len(),
                "expired leases are not revoked, because the disk has no space to \
                 delete their keys; compact history, or expand the volume"
            );
        }
        self.status.space.note_refusal(now_ms);
    }

    /// Records that a proposal was applied or refused. If it was a revocation and the lease still
    /// exists, the next round proposes the revocation again.
    pub(crate) fn proposal_ended(&mut self, proposal: u64) {
        if proposer::is_internal(proposal) {
            self.proposed.retain(|_, proposed| *proposed != proposal);
        }
    }

    /// Records that a lease has ended, and counts it as expired if this member proposed the
    /// revocation. It must be called before [`Self::proposal_ended`] for the same entry.
    pub(crate) fn lease_ended(&mut self, id: i64) {
        if self.proposed.contains_key(&id) {
            self.status.counters.expired_leases.fetch_add(1, Ordering::Relaxed);
        }
        self.delayed.remove(&id);
    }

    /// Whether the lease found no space before, and should not try again yet: the space has grown
    /// by at most a quarter, and [`COMPACTION_WAIT_MS`] has not passed.
    fn stays_delayed(&self, id: i64, now_ms: i64) -> bool {
        let Some(delayed) = self.delayed.get(&id) else { return false };
        let free_bytes = self.status.space.left_for_deletes().bytes;
        // This means `free_bytes > 5/4 * delayed.free_bytes`, in a form that cannot overflow.
        let has_grown_by_a_quarter = free_bytes / 5 * 4 > delayed.free_bytes;
        !has_grown_by_a_quarter && !delayed.has_waited_long(now_ms)
    }

    fn has_waited_long(&self, id: i64, now_ms: i64) -> bool {
        self.delayed.get(&id).is_some_and(|it| it.has_waited_long(now_ms))
    }

    /// The bytes that deleting the keys of a lease may take.
    fn allowance(&self, id: i64, now_ms: i64) -> u64 {
        let space = self.status.space.left_for_deletes();
        // If the space is not enough to begin large work, it is kept for small leases until this
        // lease has waited long. A small delete may be attempted even without space.
        if space.is_enough || self.has_waited_long(id, now_ms) {
            space.bytes.max(reservations::SMALL_BYTES)
        } else {
            reservations::SMALL_BYTES
        }
    }

    /// Decides which keys of a lease are deleted now, and reserves the space for `proposal`.
    /// `is_partly_revoked` means that an earlier revocation has already deleted some of the keys.
    fn reserve(
        &self,
        id: i64,
        proposal: u64,
        fitting: Fitting,
        is_partly_revoked: bool,
        now_ms: i64,
    ) -> Extent {
        // The first part is deleted only after the wait for a compaction. Further parts follow
        // without that wait if there is space for large work.
        let has_space_for_large_work = self.status.space.left_for_deletes().is_enough;
        let may_continue = is_partly_revoked && has_space_for_large_work;
        let may_delete_part = self.has_waited_long(id, now_ms) || may_continue;
        let extent = if fitting.is_all {
            Extent::AllKeys
        } else if fitting.keys > 0 && may_delete_part {
            Extent::FirstKeys(fitting.keys)
        } else {
            return Extent::Nothing;
        };
        let is_reserved = self.status.space.reserve_deletes(proposal, fitting.bytes);
        if is_reserved { extent } else { Extent::Nothing }
    }
}

#[cfg(test)]
#[path = "expiry_tests.rs"]
mod tests;
