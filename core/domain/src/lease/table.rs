//! The replicated table of leases. The keys of a lease are in the store. Deadlines are not
//! replicated, because only the leader's clock decides when a lease expires (`expiry.rs`).

use super::id_table::{IdTable, Record};
use crate::Rejection;

/// The TTL of a lease that is being revoked in parts, because it has many keys.
const TTL_ENDING: i64 = 0;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Lease {
    id: i64,
    /// The granted TTL in seconds, or [`TTL_ENDING`].
    ttl: i64,
    /// The remaining seconds at the last checkpoint, or 0 if there is none. The leader records
    /// checkpoints only for long leases, so that a new leader does not restart them with their full
    /// TTL.
    left: i64,
}

impl Record for Lease {
    type Summary = ();

    fn id(&self) -> i64 {
        self.id
    }

    fn summarize(_records: &[Self]) {}
}

/// The replicated lease table.
#[derive(Debug, Clone, Default)]
pub struct Leases(IdTable<Lease>);

impl PartialEq for Leases {
    fn eq(&self, other: &Self) -> bool {
        self.records().eq(other.records())
    }
}

impl Eq for Leases {}

impl Leases {
    /// The longest time to live, in seconds, as in etcd.
    pub const TTL_MAX: i64 = 9_000_000_000;

    /// Builds the table from (id, TTL, remaining seconds); 0 remaining seconds mean the full TTL.
    pub fn restore(stored: impl IntoIterator<Item = (i64, i64, i64)>) -> Self {
        let mut leases = Self::default();
        for (id, ttl, left) in stored {
            leases.restore_one(id, ttl, left);
        }
        leases
    }

    /// Adds one lease, as [`Self::restore`] does.
    pub fn restore_one(&mut self, id: i64, ttl: i64, left: i64) {
        let left = if ttl == TTL_ENDING { 0 } else { left.max(0) };
        self.0.set(Lease { id, ttl, left });
    }

    pub fn contains(&self, id: i64) -> bool {
        self.get(id).is_some()
    }

    /// The granted seconds.
    pub fn ttl(&self, id: i64) -> Option<i64> {
        self.get(id).map(|lease| lease.ttl)
    }

    /// Whether the lease exists and is not being revoked, so that keys may be attached to it.
    pub fn is_alive(&self, id: i64) -> bool {
        self.ttl(id).is_some_and(|ttl| ttl != TTL_ENDING)
    }

    /// The id and the granted TTL of each lease, in the order of the ids.
    pub fn iter(&self) -> impl Iterator<Item = (i64, i64)> + '_ {
        self.records().map(|lease| (lease.id, lease.ttl))
    }

    /// The lease with the lowest id from `id` on, and its granted TTL.
    pub fn first_from(&self, id: i64) -> Option<(i64, i64)> {
        self.0.iter_from(id).next().map(|(lease, ())| (lease.id, lease.ttl))
    }

    pub fn grant(&mut self, id: i64, ttl: i64) -> Result<(), Rejection> {
        if self.contains(id) {
            return Err(Rejection::LeaseExists(id));
        }
        self.0.set(Lease { id, ttl, left: 0 });
        Ok(())
    }

    /// Adds a lease, or replaces its TTL and removes its checkpoint. Returns whether anything
    /// changed.
    pub fn set(&mut self, id: i64, ttl: i64) -> bool {
        let lease = Lease { id, ttl, left: 0 };
        let has_changed = self.get(id) != Some(lease);
        self.0.set(lease);
        has_changed
    }

    pub fn remove(&mut self, id: i64) {
        self.0.remove(id);
    }

    /// Records the remaining seconds of a lease; 0: the full TTL. Returns the TTL, or `None` if the
    /// lease does not exist or is being revoked.
    pub fn checkpoint(&mut self, id: i64, left: i64) -> Option<i64> {
        let ttl = self.ttl(id).filter(|ttl| *ttl != TTL_ENDING)?;
        self.0.set(Lease { id, ttl, left: left.max(0) });
        Some(ttl)
    }

    /// The remaining seconds of a lease at its last checkpoint, or 0 if it has no checkpoint.
    pub fn left(&self, id: i64) -> i64 {
        self.get(id).map_or(0, |lease| lease.left)
    }

    /// Marks a lease as partly revoked: no more keys can be attached to it.
    pub fn set_ending(&mut self, id: i64) {
        self.set(id, TTL_ENDING);
    }

    fn get(&self, id: i64) -> Option<Lease> {
        self.0.get(id).map(|(lease, ())| lease)
    }

    fn records(&self) -> impl Iterator<Item = Lease> {
        self.0.iter_from(i64::MIN).map(|(lease, ())| lease)
    }
}
