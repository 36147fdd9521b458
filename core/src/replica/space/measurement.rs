//! Measures the disk for [`Quota`], and derives from the free space how much each kind of write may
//! use. This also decides when the *ballast*, which consists of files that only reserve space, is
//! written and deleted. The limits are in `thresholds.rs`.

use std::sync::atomic::Ordering;

use metastore_domain::alarm::AlarmKind;
use metastore_messages::free_space::rewriting_bytes;

use super::disk_share::Inodes;
use super::quota::Quota;
use crate::disk::volume::{free_bytes, is_writable};
use crate::replica::status::reservations::{Level, Measured};

/// What the file system reports as free.
pub(super) struct FreeOnVolume {
    bytes: u64,
    inodes: Inodes,
}

impl Quota {
    /// Measures the disk, and makes the ballast if there is space for it. The thread `upkeep` calls
    /// this each second.
    pub fn check_disk(&self) {
        let store_file_bytes = self.refresh_store_size();
        let FreeOnVolume { bytes: free, inodes } = self.refresh_free_space();
        let lacks_inodes = inodes != Inodes::Enough;
        let lacked_inodes = self.lacks_inodes.swap(lacks_inodes, Ordering::Relaxed);
        if lacks_inodes && !lacked_inodes {
            tracing::error!(
                "the volume has too few free inodes, and counts as full; delete files that are not core's"
            );
        }
        let limits = self.limits.load();
        let is_writable = is_writable(&limits.disk.directory);
        self.status.update(|state| state.is_writable = is_writable);
        // Ballast that is due is deleted before the next write.
        self.ballast.set_release_due(self.is_nearly_full(free) || inodes == Inodes::Exhausted);
        if inodes == Inodes::Enough && self.has_space_for_ballast(free, store_file_bytes) {
            self.ballast.fill();
        }
        let ballast_bytes = self.ballast.bytes();
        self.status.update(|state| {
            state.ballast_bytes = ballast_bytes;
            state.keep_free_bytes = limits.keep_free_bytes;
        });
    }

    /// Deletes the ballast if little space is free. Call this before a flush or a compaction, which
    /// needs space at first and frees more in the end.
    pub fn make_space(&self) {
        // Measure first: the volume may have filled a moment ago. After the ballast is freed, a
        // measurement would find enough space, and the alarm would not be raised.
        let free = self.refresh_free_space().bytes;
        if free < self.limits.load().ballast_threshold_for_flush() {
            self.ballast.set_release_due(true);
        }
        // This deletes the ballast if it is due.
        self.ballast.before_write();
    }

    /// Bytes of the store's files when they were last measured.
    pub fn physical_bytes(&self) -> i64 {
        self.store_file_bytes.load(Ordering::Relaxed)
    }

    /// Measures the bytes of the store's files, records them, and returns them.
    pub(super) fn refresh_store_size(&self) -> u64 {
        let store_file_bytes = self.store.engine().physical_bytes();
        self.store_file_bytes
            .store(i64::try_from(store_file_bytes).unwrap_or(i64::MAX), Ordering::Relaxed);
        store_file_bytes
    }

    /// Measures the free inodes and bytes, publishes them, and returns both. So the disk's alarm
    /// level and the decision about the ballast use the same measurement.
    pub(super) fn refresh_free_space(&self) -> FreeOnVolume {
        let limits = self.limits.load();
        let inodes = limits.disk.inodes();
        // The disk must be read within the callback, so that concurrent deletes are accounted for.
        // The callback returns only the budgets, so it passes the free bytes out through `free`.
        let mut free = 0;
        self.status.space.measure(|| {
            // Rows that are not flushed yet will need disk space. They are counted before the free
            // space is measured, so a concurrent flush may cause them to be counted twice, but
            // never to be overlooked.
            let unflushed = self.store.engine().unflushed_bytes();
            free = free_bytes(&limits.disk.directory);
            self.budgets(free.saturating_sub(unflushed), inodes)
        });
        FreeOnVolume { bytes: free, inodes }
    }

    /// Derives the alarm level and four budgets from the free bytes. The budgets overlap, because
    /// each one limits a different use of the same bytes:
    ///
    /// * `for_growth` is what is left of this member's share, above `keep_free_bytes`. It also
    ///   determines the level.
    /// * `for_following` is the same with a lower threshold, for entries that a spare member takes.
    /// * `for_deletes` is all free space of the volume, plus the ballast.
    /// * `for_rewriting` is the part of `keep_free_bytes` that one compaction of RocksDB may write.
    pub(super) fn budgets(&self, free: u64, inodes: Inodes) -> Measured {
        let limits = self.limits.load();
        let used = self.physical_bytes().cast_unsigned().saturating_add(self.ballast.bytes());
        let used = used.saturating_add(self.scratch_bytes.load(Ordering::Relaxed));
        let left = match inodes {
            Inodes::Enough => limits.disk.usable_bytes(free, used),
            Inodes::Few | Inodes::Exhausted => 0,
        };
        let for_growth = left.saturating_sub(limits.keep_free_bytes);
        let level = match for_growth {
            0 => Level::Low,
            bytes if bytes > limits.ample_margin() => Level::Ample,
            _ => Level::Between,
        };
        // Deletes are limited only by the volume, and not by this member's share of it.
        let for_deletes = free.saturating_add(self.ballast.bytes());
        Measured {
            level,
            for_growth,
            for_following: left.saturating_sub(limits.spare_member_threshold()),
            for_deletes,
            for_rewriting: rewriting_bytes(limits.keep_free_bytes),
        }
    }

    /// Whether ballast is missing, and the disk would still have plenty of space after it is
    /// written: as much again as was written, and more than `ballast_refill_threshold`.
    pub(super) fn has_space_for_ballast(&self, free: u64, store_file_bytes: u64) -> bool {
        let missing = self.ballast.missing();
        if missing == 0 || self.status.has_alarm(AlarmKind::NoSpace) {
            return false;
        }
        // Unlike in `budgets`, scratch files are not counted here.
        let used = store_file_bytes.saturating_add(self.ballast.bytes());
        let limits = self.limits.load();
        let left = limits.disk.usable_bytes(free, used).saturating_sub(missing);
        left >= missing && left > limits.ballast_refill_threshold()
    }
}
