//! The replicated table of leases. The keys of a lease are in the store. Deadlines are not
//! replicated, because only the leader's clock decides when a lease expires (`expiry.rs`).

use std::collections::BTreeMap;

use crate::Rejection;

/// The TTL of a lease that is being revoked in parts, because it has many keys.
const TTL_ENDING: i64 = 0;

/// The replicated lease table.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Leases {
    /// The granted TTL of each lease in seconds, or [`TTL_ENDING`].
    granted: BTreeMap<i64, i64>,
    /// The remaining seconds of each lease at its last checkpoint. The leader records checkpoints
    /// only for long leases, so that a new leader does not restart them with their full TTL.
    checkpoints: BTreeMap<i64, i64>,
}

impl Leases {
    /// The longest time to live, in seconds, as in etcd.
    pub const TTL_MAX: i64 = 9_000_000_000;

    /// Builds the table from (id, TTL, remaining seconds); 0 remaining seconds mean the full TTL.
    pub fn restore(stored: impl IntoIterator<Item = (i64, i64, i64)>) -> Self {
        let mut leases = Self::default();
        for (id, ttl, left) in stored {
            leases.granted.insert(id, ttl);
            leases.checkpoint(id, left);
        }
        leases
    }

    pub fn contains(&self, id: i64) -> bool {
        self.granted.contains_key(&id)
    }

    /// The granted seconds.
    pub fn ttl(&self, id: i64) -> Option<i64> {
        self.granted.get(&id).copied()
    }

    /// Whether the lease exists and is not being revoked, so that keys may be attached to it.
    pub fn is_alive(&self, id: i64) -> bool {
        self.granted.get(&id).is_some_and(|ttl| *ttl != TTL_ENDING)
    }

    /// The id and the granted TTL of each lease.
    pub fn iter(&self) -> impl Iterator<Item = (i64, i64)> + '_ {
        self.granted.iter().map(|(id, ttl)| (*id, *ttl))
    }

    pub fn grant(&mut self, id: i64, ttl: i64) -> Result<(), Rejection> {
        if self.contains(id) {
            return Err(Rejection::LeaseExists(id));
        }
        self.granted.insert(id, ttl);
        Ok(())
    }

    /// Adds a lease, or replaces its TTL and removes its checkpoint. Returns whether anything
    /// changed.
    pub fn set(&mut self, id: i64, ttl: i64) -> bool {
        let had_checkpoint = self.checkpoints.remove(&id).is_some();
        let old_ttl = self.granted.insert(id, ttl);
        old_ttl != Some(ttl) || had_checkpoint
    }

    pub fn remove(&mut self, id: i64) {
        self.granted.remove(&id);
        self.checkpoints.remove(&id);
    }

    /// Records the remaining seconds of a lease; 0: the full TTL. Returns the TTL, or `None` if the
    /// lease does not exist or is being revoked.
    pub fn checkpoint(&mut self, id: i64, left: i64) -> Option<i64> {
        let ttl = self.granted.get(&id).copied().filter(|ttl| *ttl != TTL_ENDING)?;
        if left > 0 {
            self.checkpoints.insert(id, left);
        } else {
            self.checkpoints.remove(&id);
        }
        Some(ttl)
    }

    /// The remaining seconds of a lease at its last checkpoint, or 0 if it has no checkpoint.
    pub fn left(&self, id: i64) -> i64 {
        self.checkpoints.get(&id).copied().unwrap_or_default()
    }

    /// Marks a lease as partly revoked: no more keys can be attached to it.
    pub fn set_ending(&mut self, id: i64) {
        self.granted.insert(id, TTL_ENDING);
        self.checkpoints.remove(&id);
    }
}
