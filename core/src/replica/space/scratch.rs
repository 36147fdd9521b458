//! Disk space for the sort of a snapshot that a client saves. Writes come first: the sort gets only
//! space that they do not need soon, and ends when they do.

use std::sync::Arc;

use super::quota::Quota;
use super::transfer_cost::TransferCost;
use crate::clock;
use crate::replica::status::MemberStatus;

/// The space of one scratch file. Drop it after the file.
#[derive(Debug)]
pub struct Scratch {
    quota: Arc<Quota>,
    status: Arc<MemberStatus>,
    /// The checkpoint that is read costs as much as one for another member.
    cost: TransferCost,
    bytes: u64,
}

impl Scratch {
    pub fn new(quota: Arc<Quota>, status: Arc<MemberStatus>) -> Self {
        let cost = TransferCost::new(Arc::clone(&status), clock::monotonic_ms());
        Self { quota, status, cost, bytes: 0 }
    }

    /// Reserves `bytes` more. The error is the number of bytes that are left.
    pub fn reserve(&mut self, bytes: u64) -> Result<(), u64> {
        self.quota.reserve_scratch(bytes)?;
        self.bytes += bytes;
        Ok(())
    }

    /// The client has taken this number of bytes.
    pub fn took(&mut self, bytes: usize) {
        self.cost.took(bytes);
    }

    /// Why the snapshot has to end; `None`: it may go on.
    pub fn excess(&self) -> Option<&'static str> {
        // Half of what `Quota::reserve_scratch` leaves: it ends before a write is refused.
        let least = self.status.state().keep_free_bytes / 4;
        if self.bytes > 0 && self.status.space.left_for_growth() < least {
            return Some("the disk of this member fills, and writes need the snapshot's space");
        }
        self.cost.excess(clock::monotonic_ms())
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        self.quota.release_scratch(self.bytes);
    }
}
