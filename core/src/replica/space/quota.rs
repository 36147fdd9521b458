//! Whether the disk and the quota have space for a command. The check runs before the command is
//! proposed, and never while an entry is applied.
//!
//! A write that makes the store grow is refused for one of two reasons. Each raises the alarm
//! NOSPACE with a cause of its own:
//!
//! * The data has reached the quota (`Quota`). The alarm stays until it is disarmed, as in etcd, or
//!   until a new quota has space for the data.
//! * The volume has little free space (`Disk`). Core clears this alarm when there is space again
//!   (`alarms.rs`). A member that the cluster can do without refuses clients and raises no alarm
//!   (`replica/cluster/spares.rs`).
//!
//! # What happens while a volume fills, in this order
//!
//! 1. Too little is free for growth: NOSPACE is raised. Writes that make the store grow are
//!    refused. Reads and deletes go on, and the space that is left is for deletes
//!    (`replica/status/reservations.rs`).
//! 2. A delete writes history, so it needs space. Once there is no space to delete all keys, the
//!    bytes of each delete are counted and reserved (`delete_cost.rs`), and a delete without space
//!    is refused. A lease that has expired waits, or ends in parts (`replica/lease/expiry.rs`).
//! 3. Core tells the sidecar that a delete found no space. The sidecar compacts at once, and
//!    `server/maintenance/reclaim.rs` gives the space back.
//! 4. The volume is nearly full: the next write or flush deletes the *ballast*, which consists of
//!    files that only reserve space (`disk/ballast.rs`).
//! 5. A flush fails, and a write waits for it: the member exits (`server/maintenance/stall.rs`). It
//!    starts again with the space of the ballast.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use arc_swap::ArcSwap;
use metastore_domain::alarm::{Alarm, AlarmCause, AlarmKind};
use metastore_domain::{Command, Fault};
use metastore_messages::free_space::{KEEP_FREE_MIN, rewriting_bytes};

use super::delete_cost;
use super::disk_share::{DiskShare, Inodes};
use crate::disk::ballast::Ballast;
use crate::disk::volume::{free_bytes, is_writable};
use crate::replica::status::MemberStatus;
use crate::replica::status::reservations::{Level, Measured, SMALL_BYTES};
use crate::store::Store;

/// The effective quota, and the free space of the disk.
#[derive(Debug)]
pub struct Quota {
    member: u64,
    status: Arc<MemberStatus>,
    ballast: Arc<Ballast>,
    store: Store,
    limits: ArcSwap<DiskLimits>,
    /// Bytes of the store's files at the last measurement.
    physical: AtomicI64,
    /// Bytes of scratch files. They count against this member's share of the volume.
    scratch: AtomicU64,
    is_proposing_alarm: AtomicBool,
    lacks_inodes: AtomicBool,
}

/// The limits that are derived from the settings, which may change while core runs.
#[derive(Debug)]
struct DiskLimits {
    disk: DiskShare,
    /// In bytes; negative: none.
    quota: i64,
    /// Free bytes below which the store must not grow.
    keep_free_bytes: u64,
}

/// The thresholds of free space, in bytes. The stages are those at the top of this file.
///
/// | Stage | Threshold | Value | What happens below it |
/// |---|---|---|---|
/// | before 1 | `to_fill_ballast` | 2 × keep | Missing ballast is not written. |
/// | before 1 | keep + `ample_margin` | 1.5 × keep | A raised alarm is not cleared. |
/// | 1 | `keep_free_bytes` | keep | The store must not grow. |
/// | after 1 | `to_follow_as_spare` | keep / 2 | A spare member stops taking entries. |
/// | 4 | `to_keep_ballast_at_flush` | 2 × base | A flush or compaction deletes the ballast. |
/// | 4 | `to_keep_ballast_at_write` | base / 2 | Any write deletes the ballast. |
///
/// "keep" is `keep_free_bytes`, and "base" is `ballast_threshold_base`. The first four rows apply
/// to what is left of this member's share of the volume, and the last two to the whole volume. On a
/// small volume, base equals keep, so a flush can delete the ballast before stage 1. Stages 2 and 3
/// depend on the size of each delete, and have no fixed threshold.
impl DiskLimits {
    fn to_fill_ballast(&self) -> u64 {
        self.keep_free_bytes * 2
    }

    /// Space is ample if more than this is free besides `keep_free_bytes`. The margin keeps an
    /// alarm that was just cleared from being raised again at once.
    fn ample_margin(&self) -> u64 {
        self.keep_free_bytes / 2
    }

    fn to_follow_as_spare(&self) -> u64 {
        self.keep_free_bytes / 2
    }

    /// This is higher than the threshold for a write, because a flush writes whole files.
    fn to_keep_ballast_at_flush(&self) -> u64 {
        self.ballast_threshold_base() * 2
    }

    fn to_keep_ballast_at_write(&self) -> u64 {
        self.ballast_threshold_base() / 2
    }

    /// This is `keep_free_bytes` with an upper limit, so that it does not grow with a large volume.
    fn ballast_threshold_base(&self) -> u64 {
        self.keep_free_bytes.min(KEEP_FREE_MIN)
    }
}

/// What the file system reports as free.
struct FreeOnVolume {
    bytes: u64,
    inodes: Inodes,
}

impl From<DiskShare> for DiskLimits {
    fn from(disk: DiskShare) -> Self {
        Self { quota: disk.quota(), keep_free_bytes: disk.keep_free_bytes(), disk }
    }
}

/// A guard that keeps other requests from proposing the alarm until it is dropped.
#[derive(Debug)]
pub struct Proposing<'q>(&'q AtomicBool);

impl Drop for Proposing<'_> {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Relaxed);
    }
}

impl Quota {
    pub fn new(
        member: u64,
        status: Arc<MemberStatus>,
        ballast: Arc<Ballast>,
        store: Store,
        disk: DiskShare,
    ) -> Self {
        let limits = DiskLimits::from(disk);
        status.set_quota(limits.quota);
        Self {
            member,
            status,
            ballast,
            store,
            limits: ArcSwap::from_pointee(limits),
            physical: AtomicI64::new(0),
            scratch: AtomicU64::new(0),
            is_proposing_alarm: AtomicBool::new(false),
            lacks_inodes: AtomicBool::new(false),
        }
    }

    /// Applies new settings.
    pub fn change(&self, quota_backend_bytes: i64, capacity_bytes: u64) {
        let directory = self.limits.load().disk.directory.clone();
        let limits = DiskLimits::from(DiskShare { directory, quota_backend_bytes, capacity_bytes });
        self.status.set_quota(limits.quota);
        self.limits.store(Arc::new(limits));
    }

    /// Raises the default quota if the volume has grown. A smaller volume size is ignored, because
    /// some file systems report a smaller size when their storage pool fills.
    pub fn follow_volume(&self) {
        let old = self.limits.load_full();
        let new = DiskLimits::from(old.disk.clone());
        if new.quota > old.quota {
            // If the settings have changed meanwhile, the swap fails and the new settings stay.
            self.limits.compare_and_swap(&old, Arc::new(new));
            self.status.set_quota(self.limits.load().quota);
        }
    }

    /// The command that ends the alarm of the quota, if it is raised and the data is below the
    /// quota.
    pub fn alarm_to_clear(&self) -> Option<Command> {
        let member = self.member;
        let kind = AlarmKind::NoSpace;
        let cause = AlarmCause::Quota;
        let is_raised = self.status.alarms().contains(&Alarm { member, kind, cause });
        let quota = self.limits.load().quota;
        let fits = quota < 0 || self.status.logical_bytes() < quota;
        (is_raised && fits).then_some(Command::ClearAlarm { member, kind, cause })
    }

    /// Reserves the space that the puts of a command need. If the disk or the quota has too little,
    /// this returns the cause of the alarm to raise.
    pub fn reserve_growth(&self, command: &Command) -> Result<(), AlarmCause> {
        if !command.grows() {
            return Ok(());
        }
        let space = &self.status.space;
        let mut is_reserved = space.reserve_growth(command.disk_bytes());
        if !is_reserved {
            // The last measurement may be a second old, and the reserved bytes are an upper bound.
            self.measure();
            is_reserved = space.reserve_growth(command.disk_bytes());
        }
        if !is_reserved {
            space.note_full();
            return Err(AlarmCause::Disk);
        }
        // If the quota refuses the command, the bytes reserved above need not be released. Each
        // measurement of the disk, about once a second, discards all reservations for growth.
        let bytes = i64::try_from(command.charged_bytes()).unwrap_or(i64::MAX);
        let used = self.status.logical_bytes().saturating_add(bytes);
        let quota = self.limits.load().quota;
        if quota < 0 || used <= quota { Ok(()) } else { Err(AlarmCause::Quota) }
    }

    /// Reserves bytes for a scratch file, if the disk has ample space afterwards. The error is the
    /// number of bytes that could be reserved.
    pub(super) fn reserve_scratch(&self, bytes: u64) -> Result<(), u64> {
        // The last measurement lacks the writes of up to a second.
        self.measure_store();
        self.measure();
        let space = &self.status.space;
        let left = space.left_for_growth().saturating_sub(self.limits.load().ample_margin());
        if bytes > left || !space.reserve_growth(bytes) {
            return Err(left);
        }
        self.scratch.fetch_add(bytes, Ordering::Relaxed);
        Ok(())
    }

    /// Releases the bytes of a scratch file that was removed.
    pub(super) fn release_scratch(&self, bytes: u64) {
        self.scratch.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Bytes of the disk that the deletes of a command take; `None` if there is less space. Reads
    /// the row of each key.
    pub fn bytes_to_delete(&self, command: &Command) -> Result<Option<u64>, Fault> {
        let count = || {
            let most = self.status.space.left_for_deletes().bytes.max(SMALL_BYTES);
            delete_cost::of_command(&self.store, command, most)
        };
        if let Some(bytes) = count()? {
            return Ok(Some(bytes));
        }
        // The last measurement may be outdated, so a refusal requires a new one.
        self.measure();
        count()
    }

    /// Reserves space for the deletes of a proposal, and returns whether there was enough. The
    /// ballast counts as available space. If little else is free, it is marked for deletion before
    /// the next write.
    pub fn reserve_deletes(&self, proposal: u64, bytes: u64) -> bool {
        let space = &self.status.space;
        if !space.reserve_deletes(proposal, bytes) {
            return false;
        }
        let free_beside_ballast = space.free().saturating_sub(self.ballast.bytes());
        if self.is_nearly_full(free_beside_ballast) {
            self.ballast.set_due(true);
        }
        true
    }

    /// Whether so little is free that the ballast must be deleted before the next write.
    fn is_nearly_full(&self, free: u64) -> bool {
        free < self.limits.load().to_keep_ballast_at_write()
    }

    /// The alarm to propose after a refusal; `None` if it is raised already, or if another request
    /// proposes it. The caller keeps the `Proposing` guard until the proposal has ended.
    pub fn alarm_to_raise(&self, cause: AlarmCause) -> Option<(Command, Proposing<'_>)> {
        if self.status.has_alarm(AlarmKind::NoSpace) {
            return None;
        }
        let is_proposed_by_another = self.is_proposing_alarm.swap(true, Ordering::Relaxed);
        if is_proposed_by_another {
            return None;
        }
        let member = self.member;
        let kind = AlarmKind::NoSpace;
        let alarm = Command::RaiseAlarm { member, kind, cause };
        Some((alarm, Proposing(&self.is_proposing_alarm)))
    }

    /// Measures the disk, and makes the ballast if there is space for it. The thread `upkeep` calls
    /// this each second.
    pub fn check_disk(&self) {
        let physical = self.measure_store();
        let FreeOnVolume { bytes: free, inodes } = self.measure();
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
        self.ballast.set_due(self.is_nearly_full(free) || inodes == Inodes::Gone);
        if inodes == Inodes::Enough && self.has_space_for_ballast(free, physical) {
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
        let free = self.measure().bytes;
        if free < self.limits.load().to_keep_ballast_at_flush() {
            self.ballast.set_due(true);
        }
        self.ballast.before_write();
    }

    /// Bytes of the store's files at the last [`Self::check_disk`].
    pub fn physical_bytes(&self) -> i64 {
        self.physical.load(Ordering::Relaxed)
    }

    fn measure_store(&self) -> u64 {
        let physical = self.store.engine().physical_bytes();
        self.physical.store(i64::try_from(physical).unwrap_or(i64::MAX), Ordering::Relaxed);
        physical
    }

    /// Measures the free inodes and bytes, publishes them, and returns both. So the disk's alarm
    /// level and the decision about the ballast use the same measurement.
    fn measure(&self) -> FreeOnVolume {
        let limits = self.limits.load();
        let inodes = limits.disk.inodes();
        // The disk must be read within the callback, so that concurrent deletes are accounted for.
        let mut free = 0;
        self.status.space.measure(|| {
            // Rows that are not flushed yet will need disk space. They are counted before the free
            // space is measured, so a concurrent flush can make them count twice, but never makes
            // them missing.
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
    /// * `for_rewriting` is the part of `for_deletes` that one compaction of RocksDB may need.
    fn budgets(&self, free: u64, inodes: Inodes) -> Measured {
        let limits = self.limits.load();
        let used = self.physical_bytes().cast_unsigned().saturating_add(self.ballast.bytes());
        let used = used.saturating_add(self.scratch.load(Ordering::Relaxed));
        let left = match inodes {
            Inodes::Enough => limits.disk.left(free, used),
            Inodes::Few | Inodes::Gone => 0,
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
            for_following: left.saturating_sub(limits.to_follow_as_spare()),
            for_deletes,
            for_rewriting: rewriting_bytes(limits.keep_free_bytes),
        }
    }

    /// Whether ballast is missing, and the disk would still have plenty of space after it is
    /// written: as much again as was written, and more than `to_fill_ballast`.
    fn has_space_for_ballast(&self, free: u64, physical: u64) -> bool {
        let missing = self.ballast.missing();
        if missing == 0 || self.status.has_alarm(AlarmKind::NoSpace) {
            return false;
        }
        let used = physical.saturating_add(self.ballast.bytes());
        let limits = self.limits.load();
        let left = limits.disk.left(free, used).saturating_sub(missing);
        left >= missing && left > limits.to_fill_ballast()
    }
}

#[cfg(test)]
#[path = "quota_tests.rs"]
mod tests;
