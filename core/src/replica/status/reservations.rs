//! The free space of the disk, and the bytes that proposals have reserved of it.
//!
//! A deleted row is copied to the event log, and only a compaction gives space back. So deletes
//! need space too. Writes that make the store grow are refused early, and the space that is left
//! then is for deletes. Each proposal reserves its bytes before it is made, so that this member
//! has the space to apply it.
//!
//! RocksDB needs space as well: it writes new files before it removes old ones, and if the disk
//! fills meanwhile, a flush fails and the member exits. So a delete is accepted only if at least
//! one of these conditions holds:
//!
//! * The delete is small (see `SMALL_BYTES` and `ALL_SMALL_BYTES`).
//! * After the delete, at least [`Measured::for_rewriting`] is still free.
//! * After the delete, the free space is at least the total size of all deletes whose space is not
//!   reclaimed yet, including this delete. So deletes can use up to half of the free space even
//!   if `for_rewriting` is not free.
//!
//! A follower also reserves space for the leader's entries in two situations: while the cluster
//! does not need it for a majority (*following*), and when it receives committed entries that it
//! has missed because its disk was full (*catching up*).
//!
//! Finally, this file keeps the [`Level`] that decides the alarm NOSPACE, and the time of the last
//! refused delete.

use std::collections::HashMap;
use std::sync::atomic::{AtomicI64, Ordering};

use parking_lot::Mutex;

/// A delete of at most this size is accepted even if the disk has no space. Its rows stay in memory
/// until a compaction has freed some space.
pub(crate) const SMALL_BYTES: u64 = 256 << 10;
/// Small deletes pass without space only until all unreclaimed deletes together take 4 MiB.
const ALL_SMALL_BYTES: u64 = 4 << 20;
/// How long a refusal for lack of space counts as recent.
const RECENT_REFUSAL_MS: i64 = 30_000;

/// The amount of free space, as far as it matters for the alarm NOSPACE. The variants are ordered
/// from the least to the most space.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// The store must not grow: the alarm is raised.
    Low,
    /// Enough not to raise the alarm, and too little to clear it; or nothing was measured yet.
    /// After [`Level::Low`] this counts as low.
    Between,
    /// The alarm is cleared.
    Ample,
}

/// The free space at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Measured {
    pub level: Level,
    /// Bytes for writes that make the store grow.
    pub for_growth: u64,
    /// Bytes for entries from the leader, while this member is *spare*, which means that the other
    /// healthy voters form a majority without it (`replica/cluster/spares.rs`).
    pub for_following: u64,
    /// Bytes for deletes. This is all free space, including `for_growth` and the ballast files,
    /// which core deletes in an emergency.
    pub for_deletes: u64,
    /// The part of `for_deletes` that one compaction of RocksDB may need.
    pub for_rewriting: u64,
}

/// What is left for the deletes of one more proposal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeleteSpace {
    pub bytes: u64,
    /// Whether that is enough to begin large work: to delete the keys of a lease in parts, or to
    /// send a snapshot to another member.
    pub is_enough: bool,
}

/// The last measured free space, minus the bytes that were reserved since. Before the first
/// measurement there is no limit.
#[derive(Debug)]
pub struct SpaceReservations {
    account: Mutex<Account>,
    /// When a delete was last refused for lack of space, on the monotonic clock.
    refused_at: AtomicI64,
}

#[derive(Debug)]
struct Account {
    measured: Measured,
    /// What is left of `measured.for_following`. See [`SpaceReservations::reserve_following`].
    left_for_following: u64,
    /// Reserved bytes that the measurement may not include, and that are therefore subtracted from
    /// it: all reservations since the measurement, and the deletes that were pending when it began.
    unmeasured: u64,
    /// The bytes that each proposal has reserved for its deletes, by the number of the proposal. An
    /// item is removed when its proposal ends.
    pending_deletes: HashMap<u64, u64>,
    /// The total bytes of all items that were removed from `pending_deletes` since the start.
    ended_deletes_total: u64,
    /// Bytes that deletes have reserved since the disk had ample space, and that are not reclaimed.
    unreclaimed: u64,
}

impl Default for SpaceReservations {
    fn default() -> Self {
        let measured = Measured {
            level: Level::Between,
            for_growth: u64::MAX,
            for_following: u64::MAX,
            for_deletes: u64::MAX,
            for_rewriting: 0,
        };
        let account = Account {
            measured,
            left_for_following: measured.for_following,
            unmeasured: 0,
            pending_deletes: HashMap::new(),
            ended_deletes_total: 0,
            unreclaimed: 0,
        };
        Self {
            account: Mutex::new(account),
            // The clock begins at 0, so this time is never recent.
            refused_at: AtomicI64::new(-RECENT_REFUSAL_MS),
        }
    }
}

impl Account {
    fn free(&self) -> u64 {
        self.measured.for_deletes.saturating_sub(self.unmeasured)
    }

    /// The size of the largest delete that is accepted without being small.
    fn largest_delete(&self) -> u64 {
        // The delete leaves `for_rewriting` free.
        let leaving_rewriting = self.free().saturating_sub(self.measured.for_rewriting);
        // The delete leaves as much free as all unreclaimed deletes take. Its size appears on both
        // sides of `free − size ≥ unreclaimed + size`, which explains the division by 2.
        let leaving_unreclaimed = self.free().saturating_sub(self.unreclaimed) / 2;
        leaving_rewriting.max(leaving_unreclaimed)
    }

    /// The margin that large work requires: half of the space of one compaction of RocksDB. See
    /// [`DeleteSpace`] for what counts as large work.
    fn large_work_margin(&self) -> u64 {
        self.measured.for_rewriting / 2
    }
}

impl SpaceReservations {
    /// Calls `read_disk` and stores its result. Holds no lock during the call, because a disk may
    /// hang.
    ///
    /// Only the reservations of deletes outlast a measurement. Those for growth and for catching up
    /// are not tracked by proposal, and are forgotten, even if their bytes are not written yet.
    ///
    /// That is safe because growth, and catching up by more than `SMALL_BYTES` at a time, stop at a
    /// margin before the disk is full. The forgotten writes use that margin until a later
    /// measurement includes them.
    pub fn measure(&self, read_disk: impl FnOnce() -> Measured) {
        let ended_before = self.account.lock().ended_deletes_total;
        let measured = read_disk();
        let mut account = self.account.lock();
        // The measurement lacks the pending deletes, and may lack those that ended while it ran.
        let pending: u64 = account.pending_deletes.values().sum();
        let ended_meanwhile = account.ended_deletes_total - ended_before;
        account.unmeasured = pending + ended_meanwhile;
        account.left_for_following = measured.for_following;
        let was_low = account.measured.level == Level::Low;
        account.measured = measured;
        if was_low && measured.level == Level::Between {
            // The level stays low until space is ample. The space may have grown only because the
            // ballast was deleted, and the alarm, which may not be raised yet, is still needed.
            account.measured.level = Level::Low;
        }
        if measured.level == Level::Ample {
            account.unreclaimed = 0;
        }
    }

    pub fn level(&self) -> Level {
        self.account.lock().measured.level
    }

    /// Reserves bytes for a write that makes the store grow. Returns whether there were enough.
    pub fn reserve_growth(&self, bytes: u64) -> bool {
        let mut account = self.account.lock();
        let unmeasured = account.unmeasured.saturating_add(bytes);
        let fits = unmeasured <= account.measured.for_growth;
        if fits {
            account.unmeasured = unmeasured;
        }
        fits
    }

    /// Bytes that [`Self::reserve_growth`] would still grant.
    pub fn left_for_growth(&self) -> u64 {
        let account = self.account.lock();
        account.measured.for_growth.saturating_sub(account.unmeasured)
    }

    /// Reserves bytes for entries of the leader on a spare member, until the next measurement.
    /// Returns whether there were enough.
    ///
    /// These bytes have a budget of their own, which each measurement renews. They do not count
    /// against the other reservations, and the other reservations do not count against them.
    pub fn reserve_following(&self, bytes: u64) -> bool {
        let mut account = self.account.lock();
        // The comparison is strict, so a budget of 0 refuses even entries without data.
        let fits = bytes < account.left_for_following;
        if fits {
            account.left_for_following -= bytes;
        }
        fits
    }

    /// Reserves bytes for entries that a member with a full disk has missed. Returns whether there
    /// were enough. A small amount is always granted.
    pub fn reserve_catching_up(&self, bytes: u64) -> bool {
        let mut account = self.account.lock();
        let fits = bytes <= SMALL_BYTES || account.free() > bytes + account.large_work_margin();
        if fits {
            account.unmeasured = account.unmeasured.saturating_add(bytes);
        }
        fits
    }

    /// Sets the level to [`Level::Low`], because a write that makes the store grow has found no
    /// space. Refused writes use no space, so measurements alone would never reach that level. It
    /// stays low until space is ample again.
    pub fn note_full(&self) {
        self.account.lock().measured.level = Level::Low;
    }

    /// Whether deletes that take `bytes` would leave [`Measured::for_rewriting`] free. A negative
    /// size counts as 0.
    pub fn can_delete_and_rewrite(&self, bytes: i64) -> bool {
        let bytes = u64::try_from(bytes).unwrap_or(0);
        let account = self.account.lock();
        account.free() >= bytes.saturating_add(account.measured.for_rewriting)
    }

    /// The space that one more proposal may use for its deletes.
    pub fn left_for_deletes(&self) -> DeleteSpace {
        let account = self.account.lock();
        let bytes = account.largest_delete();
        DeleteSpace { bytes, is_enough: bytes >= account.large_work_margin() }
    }

    /// Bytes that are free when all rows are flushed, all reserved bytes are written, and the
    /// ballast is deleted.
    pub fn free(&self) -> u64 {
        self.account.lock().free()
    }

    /// Reserves bytes for the deletes of a proposal, until [`Self::release`]. Returns whether there
    /// were enough.
    pub fn reserve_deletes(&self, proposal: u64, bytes: u64) -> bool {
        let mut account = self.account.lock();
        let unreclaimed = account.unreclaimed.saturating_add(bytes);
        let is_small = bytes <= SMALL_BYTES && unreclaimed <= ALL_SMALL_BYTES;
        let fits = is_small || bytes <= account.largest_delete();
        if fits {
            account.unreclaimed = unreclaimed;
            account.unmeasured = account.unmeasured.saturating_add(bytes);
            account.pending_deletes.insert(proposal, bytes);
        }
        fits
    }

    /// Ends the reservations of proposals that are applied, or never will be. Their bytes are
    /// still subtracted from the free space until the next measurement.
    pub fn release(&self, proposals: impl Iterator<Item = u64>) {
        let mut account = self.account.lock();
        if account.pending_deletes.is_empty() {
            return;
        }
        for proposal in proposals {
            account.ended_deletes_total +=
                account.pending_deletes.remove(&proposal).unwrap_or_default();
        }
    }

    /// Lowers the total of the unreclaimed deletes, so that fewer bytes count against new deletes.
    ///
    /// `bytes` is the most that compacting history and the raft log could still free. Whatever
    /// earlier deletes have reserved beyond that is free again, or was never written.
    pub fn note_reclaimable(&self, bytes: u64) {
        let mut account = self.account.lock();
        // The caller cannot have counted the reserved bytes that may not be written yet.
        account.unreclaimed = account.unreclaimed.min(bytes.saturating_add(account.unmeasured));
    }

    /// Records that a delete was refused for lack of space. The sidecar then compacts history to
    /// free some space.
    pub fn note_refusal(&self, now_ms: i64) {
        self.refused_at.store(now_ms, Ordering::Relaxed);
    }

    /// Whether a delete was refused in the last 30 seconds.
    pub fn has_refused_lately(&self, now_ms: i64) -> bool {
        now_ms - self.refused_at.load(Ordering::Relaxed) < RECENT_REFUSAL_MS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn measured(for_deletes: u64) -> Measured {
        Measured {
            level: Level::Between,
            for_growth: for_deletes / 2,
            for_following: 0,
            for_deletes,
            for_rewriting: 32 * MIB,
        }
    }

    fn space(for_deletes: u64) -> SpaceReservations {
        let space = SpaceReservations::default();
        space.measure(|| measured(for_deletes));
        space
    }

    #[test]
    fn a_disk_stays_low_until_it_has_ample_space() {
        use Level::{Ample, Between, Low};
        let space = SpaceReservations::default();
        for (found, level) in
            [(Between, Between), (Low, Low), (Between, Low), (Ample, Ample), (Between, Between)]
        {
            space.measure(|| Measured { level: found, ..measured(0) });
            assert_eq!(space.level(), level);
        }
    }

    #[test]
    fn growth_leaves_space_for_deletes() {
        let space = space(200 * MIB);
        assert!(space.reserve_growth(100 * MIB) && !space.reserve_growth(1));
        assert!(space.reserve_deletes(1, 60 * MIB) && !space.reserve_deletes(2, 60 * MIB));
        assert!(space.reserve_deletes(3, 4 * MIB), "32 MiB stay free to rewrite files");
        assert!(
            SpaceReservations::default().reserve_deletes(1, u64::MAX),
            "no limit before the first measurement"
        );
    }

    #[test]
    fn bytes_stay_reserved_until_their_proposal_is_applied() {
        let space = space(200 * MIB);
        assert!(space.reserve_deletes(1, 150 * MIB));
        space.measure(|| measured(200 * MIB));
        assert!(!space.reserve_deletes(2, 50 * MIB), "the delete is not written yet");
        space.measure(|| {
            space.release([1].into_iter());
            measured(200 * MIB)
        });
        assert!(!space.reserve_deletes(2, 50 * MIB), "the figures may be older than the write");
        space.measure(|| measured(200 * MIB));
        assert!(space.reserve_deletes(2, 50 * MIB));
    }

    #[test]
    fn a_few_keys_can_be_deleted_on_a_full_disk() {
        let space = space(0);
        assert!(
            space.reserve_deletes(1, SMALL_BYTES) && !space.reserve_deletes(2, SMALL_BYTES + 1)
        );
    }

    #[test]
    fn all_fits_only_with_space_to_rewrite_files() {
        let space = space(100 * MIB);
        assert!(space.can_delete_and_rewrite(68 << 20) && !space.can_delete_and_rewrite(69 << 20));
        assert_eq!(space.left_for_deletes(), DeleteSpace { bytes: 68 * MIB, is_enough: true });
        assert!(space.reserve_deletes(1, 60 * MIB));
        assert_eq!(space.left_for_deletes(), DeleteSpace { bytes: 8 * MIB, is_enough: false });
    }

    #[test]
    fn many_deletes_leave_as_much_free_as_one() {
        for (free, each, all) in [
            (100 * MIB, MIB, 68 * MIB),
            (100 * MIB, SMALL_BYTES, 68 * MIB),
            (40 * MIB, MIB, 20 * MIB),
            (0, SMALL_BYTES, ALL_SMALL_BYTES),
        ] {
            let space = space(free);
            let accepted =
                (0..1000).filter(|proposal| space.reserve_deletes(*proposal, each)).count();
            assert_eq!(accepted as u64 * each, all, "deletes of {each} in {free} bytes");
            space.note_reclaimable(0);
            assert!(!space.reserve_deletes(1000, each), "they are not applied yet");
            space.release(0..1000);
            space.measure(|| measured(free.saturating_sub(all)));
            space.note_reclaimable(all);
            assert!(!space.reserve_deletes(1000, each), "their history is still there");
            space.note_reclaimable(0);
            assert!(space.reserve_deletes(1000, each));
        }
    }
}
