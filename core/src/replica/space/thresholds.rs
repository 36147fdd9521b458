//! The storage quota, and the thresholds of free space that decide what happens while a volume
//! fills (`quota.rs`). All thresholds are in bytes, and are derived from the *reserve*, which is
//! the free space into which the store must not grow.

use metastore_messages::free_space::KEEP_FREE_MIN;

use super::disk_share::DiskShare;

/// The thresholds for deleting the ballast stop growing with the reserve at this size, which is the
/// reserve of a volume of 320 MiB to 1.25 GiB.
const CAPPED_RESERVE_MAX: u64 = KEEP_FREE_MIN;

/// The limits that are derived from the settings, which may change while core runs.
#[derive(Debug)]
pub(super) struct DiskLimits {
    pub(super) disk: DiskShare,
    /// A negative value means that there is no quota.
    pub(super) quota_bytes: i64,
    /// The reserve.
    pub(super) keep_free_bytes: u64,
}

impl From<DiskShare> for DiskLimits {
    fn from(disk: DiskShare) -> Self {
        Self { quota_bytes: disk.quota(), keep_free_bytes: disk.keep_free_bytes(), disk }
    }
}

/// The thresholds that apply to what is left of this member's share of the volume, highest first.
impl DiskLimits {
    /// Missing ballast is written only if more than this stays free.
    pub(super) fn ballast_refill_threshold(&self) -> u64 {
        self.keep_free_bytes * 2
    }

    /// Space is *ample* if more than this is free besides the reserve. Only then does a member
    /// clear the alarm of its own disk, so that it is not raised again at once.
    pub(super) fn ample_margin(&self) -> u64 {
        self.keep_free_bytes / 2
    }

    /// Below this, a member that the cluster can do without stops taking entries from the leader.
    pub(super) fn spare_member_threshold(&self) -> u64 {
        self.keep_free_bytes / 2
    }
}

/// The thresholds that apply to the free space of the whole volume.
impl DiskLimits {
    /// Below this, a flush or a compaction deletes the ballast. It is higher than the threshold for
    /// a write, because a flush writes whole files. On a small volume it exceeds the reserve, so
    /// the ballast may be deleted before NOSPACE is raised.
    pub(super) fn ballast_threshold_for_flush(&self) -> u64 {
        self.capped_reserve() * 2
    }

    /// Below this, any write deletes the ballast.
    pub(super) fn ballast_threshold_for_write(&self) -> u64 {
        self.capped_reserve() / 2
    }

    fn capped_reserve(&self) -> u64 {
        self.keep_free_bytes.min(CAPPED_RESERVE_MAX)
    }
}
