//! Decides which expired leases are revoked now, and which must wait for disk space.
//!
//! Deleting keys writes history, and so needs space. The leader looks for expired leases in
//! *rounds*. If the disk has space to delete every key of the store, a round revokes the leases at
//! once. Otherwise the round only lists them in [`Counts`]. The next apply job then counts how many
//! of their keys can be deleted, and the round is repeated with the result.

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
/// A round ends after 10 leases that found no disk space, because each attempt reads their keys.
const DELAYED_MAX: usize = 10;
/// How long a lease waits for a compaction to make space for all of its keys. After that they are
/// deleted in parts.
const TIMEOUT_MS: i64 = 20_000;
/// The `limit` of a `Command::LeaseRevoke` that deletes all keys of its lease.
const ALL_KEYS: i64 = 0;

/// Proposes the revocation of expired leases. Runs on the leader.
#[derive(Debug)]
pub(crate) struct Expiry {
    status: Arc<MemberStatus>,
    keeper: Arc<LeaseKeeper>,
    /// Leases whose revocation is proposed and not applied yet, with the number of the proposal.
    proposed: HashMap<i64, u64>,
    /// Expired leases that found no space on the disk.
    delayed: HashMap<i64, Delayed>,
    /// The leases whose keys the next apply job has to count.
    pub(crate) counts: Counts,
}

/// A request to count how many keys of some expired leases the disk has space to delete, and its
/// result. An apply job does the counting, because a lease may have millions of keys.
#[derive(Debug, Default)]
pub(crate) struct Counts {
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

impl Counts {
    pub(crate) fn is_requested(&self) -> bool {
        !self.requested.is_empty()
    }

    /// Counts the keys of the requested leases. Stops after [`DELAYED_MAX`] leases that do not fit.
    pub(crate) fn count(&mut self, store: &Store, status: &MemberStatus) -> Result<(), Fault> {
        let mut too_large = 0;
        for request in &self.requested {
            let report_read = || status.enter_apply(Operation::StoreRead);
            let fitting =
                delete_cost::of_lease(store, request.lease, request.bytes_max, &report_read)?;
            status.leave_apply();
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
        now_ms - self.since_ms > TIMEOUT_MS
    }
}

impl Expiry {
    pub(crate) fn new(status: Arc<MemberStatus>, keeper: Arc<LeaseKeeper>) -> Self {
        Self {
            status,
            keeper,
            proposed: HashMap::new(),
            delayed: HashMap::new(),
            counts: Counts::default(),
        }
    }

    /// Runs one round, and returns the revocations to propose, each with its proposal number. The
    /// lease that expired first comes first. A lease without disk space for its deletes waits, and
    /// does not block the others. `counted` is the result of the job that has just ended, and is
    /// empty if the round does not follow a count. While space is scarce, a lease that is not in
    /// `counted` waits for the next job to count it.
    ///
    /// A lease is skipped if its revocation is already in the log, or if its id is in `waiting`
    /// (revocations that wait to be appended). A revocation names only the id, so a second one
    /// would end a new lease that is granted with the same id in between.
    pub(crate) fn due(
        &mut self,
        now_ms: i64,
        leases: &Leases,
        waiting: &BTreeSet<i64>,
        counted: &Counts,
        counters: &mut InternalCounters,
    ) -> Vec<(u64, Command)> {
        self.counts = Counts::default();
        let mut due = Vec::new();
        let mut delayed_in_round = 0;
        for id in self.keeper.expired(now_ms, REVOKES_MAX) {
            if delayed_in_round == DELAYED_MAX {
                break;
            }
            let is_ending = self.proposed.contains_key(&id)
                || waiting.contains(&id)
                || self.keeper.is_being_revoked(id);
            if is_ending || self.must_wait(id, now_ms) {
                continue;
            }
            let fitting = counted.found.get(&id);
            if fitting.is_none() && !self.status.has_space_to_delete_all() {
                // A round that follows a count requests no further count. A lease that the count
                // has left out waits for the next round.
                if !counted.is_requested() {
                    let bytes_max = self.allowance(id, now_ms);
                    self.counts.requested.push(CountRequest { lease: id, bytes_max });
                }
                continue;
            }

            let counter = counters.issue();
            let is_partly_revoked = !leases.is_alive(id);
            let limit = match fitting {
                Some(fitting) => self.reserve(id, counter, *fitting, is_partly_revoked, now_ms),
                // The disk has space to delete all keys.
                None => Some(ALL_KEYS),
            };
            if let Some(limit) = limit {
                self.delayed.remove(&id);
                self.proposed.insert(id, counter);
                due.push((counter, Command::LeaseRevoke { id, limit }));
            } else {
                self.delay(id, now_ms);
                delayed_in_round += 1;
            }
        }

        if !self.delayed.is_empty() {
            self.report_lack_of_space(now_ms);
        }
        due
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
    pub(crate) fn proposal_ended(&mut self, counter: u64) {
        if proposer::is_internal(counter) {
            self.proposed.retain(|_, proposed| *proposed != counter);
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
    /// by at most a quarter, and [`TIMEOUT_MS`] has not passed.
    fn must_wait(&self, id: i64, now_ms: i64) -> bool {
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
        let left = self.status.space.left_for_deletes();
        // While space is scarce, only small leases may use it. A large lease first waits 20 s.
        let may_use_all = left.is_enough || self.has_waited_long(id, now_ms);
        let bytes = if may_use_all { left.bytes } else { 0 };
        bytes.max(reservations::SMALL_BYTES)
    }

    /// Reserves the space to delete the keys of a lease. Returns how many keys may be deleted now,
    /// or [`ALL_KEYS`], or `None` if the lease must wait. `is_partly_revoked` means that an earlier
    /// revocation has already deleted some of its keys.
    fn reserve(
        &self,
        id: i64,
        counter: u64,
        fitting: Fitting,
        is_partly_revoked: bool,
        now_ms: i64,
    ) -> Option<i64> {
        let is_enough = self.status.space.left_for_deletes().is_enough;
        let may_be_divided = self.has_waited_long(id, now_ms) || (is_enough && is_partly_revoked);
        let limit = if fitting.is_all {
            ALL_KEYS
        } else if fitting.keys > 0 && may_be_divided {
            fitting.keys
        } else {
            return None;
        };
        let is_reserved = self.status.space.reserve_deletes(counter, fitting.bytes);
        is_reserved.then_some(limit)
    }
}

#[cfg(test)]
#[path = "expiry_tests.rs"]
mod tests;
