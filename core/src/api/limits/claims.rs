//! Counts what the proposals of this member will add to the limited parts of the state. The limits
//! are checked in `api/worker/state_limits.rs`.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The claimed growth of each part, in the unit of its limit.
#[derive(Debug, Default)]
pub struct Claims {
    pub leases: Claimed,
    pub users: Claimed,
    pub tokens: Claimed,
    pub alarms: Claimed,
}

/// The sum of the claims on one part.
#[derive(Debug, Default)]
pub struct Claimed(Arc<AtomicUsize>);

/// The growth of one proposal. Dropping it releases the claim.
#[derive(Debug)]
pub struct Claim {
    sum: Arc<AtomicUsize>,
    amount: usize,
}

impl Claimed {
    /// Returns a new claim, and the sum that includes it.
    pub fn add(&self, amount: usize) -> (Claim, usize) {
        let before = self.0.fetch_add(amount, Ordering::AcqRel);
        (Claim { sum: Arc::clone(&self.0), amount }, before + amount)
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.sum.fetch_sub(self.amount, Ordering::AcqRel);
    }
}
