//! Whether the disk and the quota have space for a command. The check runs before the command is
//! proposed, and never while an entry is applied. It uses the figures of `measurement.rs`.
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
//! # What happens while a volume fills
//!
//! The steps usually occur in this order. `thresholds.rs` contains the limits.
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

use super::disk_share::DiskShare;
use super::thresholds::DiskLimits;
use super::{delete_cost, kept_values};
use crate::disk::ballast::Ballast;
use crate::replica::status::MemberStatus;
use crate::replica::status::reservations::SMALL_BYTES;
use crate::store::Store;

/// Enforces both limits on the size of the store: the storage quota, and the free space of the
/// disk.
#[derive(Debug)]
pub struct Quota {
    member: u64,
    pub(super) status: Arc<MemberStatus>,
    pub(super) ballast: Arc<Ballast>,
    pub(super) store: Store,
    pub(super) limits: ArcSwap<DiskLimits>,
    /// Bytes of the store's files at the last measurement.
    pub(super) store_file_bytes: AtomicI64,
    /// Bytes of scratch files. They count against this member's share of the volume.
    pub(super) scratch_bytes: AtomicU64,
    is_proposing_alarm: AtomicBool,
    /// The last check found too few inodes. This keeps the error from being logged every second.
    pub(super) lacks_inodes: AtomicBool,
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
        status.set_quota(limits.quota_bytes);
        Self {
            member,
            status,
            ballast,
            store,
            limits: ArcSwap::from_pointee(limits),
            store_file_bytes: AtomicI64::new(0),
            scratch_bytes: AtomicU64::new(0),
            is_proposing_alarm: AtomicBool::new(false),
            lacks_inodes: AtomicBool::new(false),
        }
    }

    /// Applies new settings.
    pub fn change(&self, quota_backend_bytes: i64, capacity_bytes: u64) {
        let directory = self.limits.load().disk.directory.clone();
        let limits = DiskLimits::from(DiskShare { directory, quota_backend_bytes, capacity_bytes });
        self.status.set_quota(limits.quota_bytes);
        self.limits.store(Arc::new(limits));
    }

    /// Raises the default quota if the volume has grown. A smaller volume size is ignored, because
    /// some file systems report a smaller size when their storage pool fills.
    pub fn follow_volume(&self) {
        let old = self.limits.load_full();
        let new = DiskLimits::from(old.disk.clone());
        if new.quota_bytes > old.quota_bytes {
            // If the settings have changed meanwhile, the swap fails and the new settings stay.
            self.limits.compare_and_swap(&old, Arc::new(new));
            self.status.set_quota(self.limits.load().quota_bytes);
        }
    }

    /// The command that ends the alarm of the quota, if it is raised and the data is below the
    /// quota.
    pub fn alarm_to_clear(&self) -> Option<Command> {
        let member = self.member;
        let kind = AlarmKind::NoSpace;
        let cause = AlarmCause::Quota;
        let is_raised = self.status.alarms().contains(&Alarm { member, kind, cause });
        let quota = self.limits.load().quota_bytes;
        let fits = quota < 0 || self.status.logical_bytes() < quota;
        (is_raised && fits).then_some(Command::ClearAlarm { member, kind, cause })
    }

    /// Reserves the space that the puts of a command need. If the disk or the quota has too little,
    /// this returns the cause of the alarm to raise.
    pub fn reserve_growth(&self, command: &Command) -> Result<(), AlarmCause> {
        if !command.grows() {
            return Ok(());
        }
        if !self.reserve_on_disk(command.disk_bytes()) {
            self.status.space.note_full();
            return Err(AlarmCause::Disk);
        }
        // If the quota refuses the command, the bytes reserved above need not be released. Each
        // measurement of the disk, about once a second, discards all reservations for growth.
        if self.fits_quota(command.charged_bytes()) { Ok(()) } else { Err(AlarmCause::Quota) }
    }

    /// Reserves the space for the values that the puts of a command keep, and returns whether there
    /// was enough. Reads the row of each such key.
    ///
    /// A refusal is no reason for the alarm. A small request can keep gigabytes, so the store may
    /// have ample space for all other writes.
    pub fn reserve_kept_values(&self, command: &Command) -> Result<bool, Fault> {
        let bytes = kept_values::bytes_of(&self.store.newest(), command)?;
        Ok(self.fits_quota(command.charged_bytes() + bytes) && self.reserve_on_disk(bytes))
    }

    fn fits_quota(&self, bytes: u64) -> bool {
        let used = self.status.logical_bytes().saturating_add_unsigned(bytes);
        let quota = self.limits.load().quota_bytes;
        quota < 0 || used <= quota
    }

    fn reserve_on_disk(&self, bytes: u64) -> bool {
        if self.status.space.reserve_growth(bytes) {
            return true;
        }
        // The last measurement may be a second old, and the reserved bytes are an upper bound.
        self.refresh_free_space();
        self.status.space.reserve_growth(bytes)
    }

    /// Reserves bytes for a scratch file, if the disk has ample space afterwards. The error is the
    /// number of bytes that could be reserved.
    pub(super) fn reserve_scratch(&self, bytes: u64) -> Result<(), u64> {
        // The last measurement lacks the writes of up to a second.
        self.refresh_store_size();
        self.refresh_free_space();
        let space = &self.status.space;
        let left = space.left_for_growth().saturating_sub(self.limits.load().ample_margin());
        if bytes > left || !space.reserve_growth(bytes) {
            return Err(left);
        }
        self.scratch_bytes.fetch_add(bytes, Ordering::Relaxed);
        Ok(())
    }

    /// Releases the bytes of a scratch file that was removed.
    pub(super) fn release_scratch(&self, bytes: u64) {
        self.scratch_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Bytes of the disk that the deletes of a command take; `None` if they exceed the space that
    /// is left for deletes. Reads the row of each key.
    pub fn bytes_to_delete(&self, command: &Command) -> Result<Option<u64>, Fault> {
        let count = || {
            // A delete of up to `SMALL_BYTES` may be accepted even if the disk has no space.
            let bytes_max = self.status.space.left_for_deletes().bytes.max(SMALL_BYTES);
            delete_cost::of_command(&self.store, command, bytes_max)
        };
        if let Some(bytes) = count()? {
            return Ok(Some(bytes));
        }
        // The last measurement may be outdated, so a refusal requires a new one.
        self.refresh_free_space();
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
            self.ballast.set_release_due(true);
        }
        true
    }

    /// Whether so little is free that the ballast must be deleted before the next write.
    pub(super) fn is_nearly_full(&self, free: u64) -> bool {
        free < self.limits.load().ballast_threshold_for_write()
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
}

#[cfg(test)]
#[path = "quota_tests.rs"]
mod tests;
