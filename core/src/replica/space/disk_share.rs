//! Computes how much of the volume this member may use (its *share*), and how much of the share
//! must stay free.

use std::path::PathBuf;

use metastore_messages::free_space::keep_free_bytes;
use metastore_settings::DEFAULT_QUOTA;

use crate::disk::ballast;
use crate::disk::volume::{inodes, volume_bytes};

/// The store must not grow with fewer free inodes than this.
const INODES_MIN: u64 = 256;
/// This percentage of all inodes replaces [`INODES_MIN`] if it is less.
const INODES_MIN_PERCENT: u64 = 10;

/// The settings that limit this member's use of the disk.
#[derive(Debug, Clone)]
pub struct DiskShare {
    pub directory: PathBuf,
    /// `METASTORE_QUOTA_BACKEND_BYTES`: 0 means 80 % of the member's share, a negative number means
    /// no quota.
    pub quota_backend_bytes: i64,
    /// Bytes of the volume that belong to this member; 0: all.
    pub capacity_bytes: u64,
}

impl DiskShare {
    /// The effective quota. The default depends on the size of the share, not on the free space,
    /// because other programs that use the volume may give their space back.
    pub(crate) fn quota(&self) -> i64 {
        if self.quota_backend_bytes != 0 {
            return self.quota_backend_bytes;
        }
        let share = self.share_of(volume_bytes(&self.directory));
        i64::try_from(DEFAULT_QUOTA.bytes_of(share)).unwrap_or(i64::MAX)
    }

    /// How many of the volume's `free` bytes this member may still use, given that it already uses
    /// `used` bytes.
    pub fn usable_bytes(&self, free: u64, used: u64) -> u64 {
        if self.capacity_bytes == 0 {
            return free;
        }
        free.min(self.capacity_bytes.saturating_sub(used))
    }

    /// Free bytes below which the store must not grow.
    pub fn keep_free_bytes(&self) -> u64 {
        keep_free_bytes(self.share_of(volume_bytes(&self.directory)))
    }

    pub(super) fn inodes(&self) -> Inodes {
        Inodes::of(inodes(&self.directory))
    }

    fn share_of(&self, volume: u64) -> u64 {
        if self.capacity_bytes == 0 { volume } else { volume.min(self.capacity_bytes) }
    }
}

/// How many inodes the volume has left.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Inodes {
    /// Enough for the store to grow, or the file system does not count inodes.
    Enough,
    /// Enough for deletes, and for files that the store rewrites.
    Few,
    /// Fewer than the number of ballast files, which reserve inodes for an emergency.
    Exhausted,
}

impl Inodes {
    /// `counted` contains the total and the free number of inodes, or is `None` if the file system
    /// does not count them.
    fn of(counted: Option<(u64, u64)>) -> Self {
        match counted {
            Some((_, free)) if free < ballast::FILES => Self::Exhausted,
            Some((all, free)) if free < INODES_MIN.min(all / 100 * INODES_MIN_PERCENT) => Self::Few,
            Some(_) | None => Self::Enough,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn share(capacity_bytes: u64, quota_backend_bytes: i64) -> DiskShare {
        DiskShare { directory: std::env::temp_dir(), quota_backend_bytes, capacity_bytes }
    }

    #[test]
    fn inodes_run_out_before_the_last_one_is_gone() {
        for (counted, expected) in [
            (None, Inodes::Enough),
            (Some((30_000, 256)), Inodes::Enough),
            (Some((30_000, 255)), Inodes::Few),
            (Some((30_000, 63)), Inodes::Exhausted),
            (Some((1_000, 100)), Inodes::Enough),
            (Some((1_000, 99)), Inodes::Few),
            (Some((1_000, 0)), Inodes::Exhausted),
        ] {
            assert_eq!(Inodes::of(counted), expected, "{counted:?}");
        }
    }

    #[test]
    fn without_a_quota_it_is_a_part_of_what_the_member_has() {
        let quota = |capacity: u64, quota: i64| share(capacity, quota).quota();
        assert_eq!(quota(100 * MIB, 0), (80 * MIB).cast_signed());
        assert!(quota(0, 0) > quota(100 * MIB, 0));
        assert_eq!(quota(u64::MAX, 0), quota(0, 0), "no more than there is");
        assert_eq!((quota(100 * MIB, 7), quota(100 * MIB, -1)), (7, -1));
    }

    #[test]
    fn a_tenth_of_the_share_is_kept_free() {
        for (capacity, kept) in [(100 * MIB, 40), (1000 * MIB, 128), (4000 * MIB, 400)] {
            assert_eq!(
                share(capacity, -1).keep_free_bytes() / MIB,
                kept,
                "of {} MiB",
                capacity / MIB
            );
        }
    }
}
