//! Reserves disk space for the scratch file in which a snapshot is sorted when a client saves one.
//! Writes have priority: the file gets only space that writes will not need soon, and the snapshot
//! is aborted when they do need it.

use std::sync::Arc;

use super::quota::Quota;
use super::transfer_cost::TransferCost;
use crate::clock;
use crate::replica::status::MemberStatus;

/// The space that is reserved for one scratch file. Drop this value after the file is removed.
#[derive(Debug)]
pub struct Scratch {
    quota: Arc<Quota>,
    status: Arc<MemberStatus>,
    /// The snapshot is read from a RocksDB checkpoint, which keeps old files on the disk. So the
    /// limits for a transfer to another member apply here, too.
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

    /// Records that the client has received `bytes` more.
    pub fn record_received(&mut self, bytes: usize) {
        self.cost.record_received(bytes);
    }

    /// Returns why the snapshot must be aborted, or `None` if it may continue.
    pub fn abort_reason(&self) -> Option<&'static str> {
        // This is half of the margin that `Quota::reserve_scratch` leaves for writes, so the
        // snapshot is aborted before any write is refused.
        let least = self.status.state().keep_free_bytes / 4;
        if self.bytes > 0 && self.status.space.left_for_growth() < least {
            return Some("the disk of this member fills, and writes need the snapshot's space");
        }
        self.cost.abort_reason(clock::monotonic_ms())
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        self.quota.release_scratch(self.bytes);
    }
}
