//! The free space of the disk, and the bytes that proposals have reserved of it.
//!
//! A deleted row is copied to the event log, and only a compaction gives space back. So deletes
//! need space too. Writes that make the store grow are refused early, and the space that is left
//! then is for deletes. Each proposal reserves its bytes before it is made, so that this member
//! has the space to apply it.
//!
//! RocksDB needs space as well: it writes new files before it removes old ones, and if the disk
//! fills meanwhile, a flush fails and the member exits. So unless a delete is small, it is accepted
//! only if the space that remains free is at least [`Measured::for_rewriting`], or at least the
//! total size of all deletes whose space is not reclaimed yet.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use parking_lot::Mutex;

/// A delete of at most this size is accepted even if the disk has no space. Its rows stay in memory
/// until a compaction has freed some space.
pub(crate) const SMALL_BYTES: u64 = 256 << 10;
/// Small deletes pass without space only until all unreclaimed deletes together take 4 MiB.
const ALL_SMALL_BYTES: u64 = 4 << 20;
/// How long a refusal for lack of space counts as recent.
const REFUSAL_MS: i64 = 30_000;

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
    /// Bytes for entries from the leader, while this member is *spare*, which means that the others
    /// form a majority without it (`replica/cluster/spares.rs`).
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
    refused_at: AtomicI64,
    is_alarm_held: AtomicBool,
}

#[derive(Debug)]
struct Account {
    measured: Measured,
    /// Reserved bytes that the measurement may not reflect: those reserved after it, and those
    /// reserved earlier but possibly not written in time.
    taken: u64,
    /// Bytes that proposals have reserved for deletes, by the number of the proposal. They are not
    /// applied yet.
    reserved: HashMap<u64, u64>,
    /// The total bytes that were removed from `reserved` since the start, because their proposals
    /// ended.
    released: u64,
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
        let account =
            Account { measured, taken: 0, reserved: HashMap::new(), released: 0, unreclaimed: 0 };
        Self {
            account: Mutex::new(account),
            refused_at: AtomicI64::new(-REFUSAL_MS),
            is_alarm_held: AtomicBool::new(false),
        }
    }
}

impl Account {
    fn free(&self) -> u64 {
        self.measured.for_deletes.saturating_sub(self.taken)
    }

    /// The most that one more delete may take. Afterwards either `for_rewriting` is still free, or
    /// as much as all deletes have taken: `free − bytes ≥ unreclaimed + bytes`.
    fn left_for_deletes(&self) -> u64 {
        let beside_rewriting = self.free().saturating_sub(self.measured.for_rewriting);
        let leaving_as_much = self.free().saturating_sub(self.unreclaimed) / 2;
        beside_rewriting.max(leaving_as_much)
    }
}

impl SpaceReservations {
    /// Calls `measure` and stores its result. Holds no lock during the call, because a disk may
    /// hang.
    pub fn measure(&self, measure: impl FnOnce() -> Measured) {
        let released = self.account.lock().released;
        let measured = measure();
        let mut account = self.account.lock();
        // The measurement may lack rows that were written while it ran, so their bytes stay taken.
        account.taken = account.reserved.values().sum::<u64>() + account.released - released;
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
        let level = self.account.lock().measured.level;
        if self.is_alarm_held.load(Ordering::Relaxed) { level.min(Level::Between) } else { level }
    }

    /// Sets whether the disk alarm is held, because the admin API has raised it. While it is held,
    /// [`Self::level`] never returns [`Level::Ample`], so core does not clear the alarm.
    pub fn hold_alarm(&self, is_held: bool) {
        self.is_alarm_held.store(is_held, Ordering::Relaxed);
    }

    /// Reserves bytes for a write that makes the store grow. Returns whether there were enough.
    pub fn reserve_growth(&self, bytes: u64) -> bool {
        let mut account = self.account.lock();
        let taken = account.taken.saturating_add(bytes);
        let fits = taken <= account.measured.for_growth;
        if fits {
            account.taken = taken;
        }
        fits
    }

    /// Bytes that [`Self::reserve_growth`] would still grant.
    pub fn left_for_growth(&self) -> u64 {
        let account = self.account.lock();
        account.measured.for_growth.saturating_sub(account.taken)
    }

    /// Reserves bytes for entries of the leader, until the next measurement. Returns whether there
    /// were enough.
    pub fn reserve_following(&self, bytes: u64) -> bool {
        let left = &mut self.account.lock().measured.for_following;
        let fits = bytes < *left;
        if fits {
            *left -= bytes;
        }
        fits
    }

    /// Reserves bytes for entries that a member with a full disk has missed. Returns whether there
    /// were enough.
    pub fn reserve_catching_up(&self, bytes: u64) -> bool {
        let mut account = self.account.lock();
        let fits =
            bytes <= SMALL_BYTES || account.free() > bytes + account.measured.for_rewriting / 2;
        if fits {
            account.taken = account.taken.saturating_add(bytes);
        }
        fits
    }

    /// Sets the level to [`Level::Low`], because a write that makes the store grow has found no
    /// space. Refused writes use no space, so measurements alone would never reach that level. It
    /// stays low until space is ample again.
    pub fn note_full(&self) {
        self.account.lock().measured.level = Level::Low;
    }

    /// Whether the disk has space to delete all keys, which takes `bytes`.
    pub fn fits_all(&self, bytes: i64) -> bool {
        let bytes = u64::try_from(bytes).unwrap_or(0);
        let account = self.account.lock();
        account.free() >= bytes.saturating_add(account.measured.for_rewriting)
    }

    pub fn left_for_deletes(&self) -> DeleteSpace {
        let account = self.account.lock();
        let bytes = account.left_for_deletes();
        DeleteSpace { bytes, is_enough: bytes >= account.measured.for_rewriting / 2 }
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
        let fits = is_small || bytes <= account.left_for_deletes();
        if fits {
            account.unreclaimed = unreclaimed;
            account.taken = account.taken.saturating_add(bytes);
            account.reserved.insert(proposal, bytes);
        }
        fits
    }

    /// Ends the reservations of proposals that are applied, or never will be. Their bytes still
    /// count as taken until the next measurement.
    pub fn release(&self, proposals: impl Iterator<Item = u64>) {
        let mut account = self.account.lock();
        if account.reserved.is_empty() {
            return;
        }
        for proposal in proposals {
            account.released += account.reserved.remove(&proposal).unwrap_or_default();
        }
    }

    /// Records that history and the raft log can give back at most `bytes`. Whatever earlier
    /// deletes have reserved beyond that is free again, or was never written, and no longer counts
    /// against new deletes.
    pub fn note_reclaimable(&self, bytes: u64) {
        let mut account = self.account.lock();
        account.unreclaimed = account.unreclaimed.min(bytes.saturating_add(account.taken));
    }

    /// Records that a delete was refused for lack of space. The sidecar then compacts history to
    /// free some space.
    pub fn note_refusal(&self, now_ms: i64) {
        self.refused_at.store(now_ms, Ordering::Relaxed);
    }

    /// Whether a delete was refused in the last 30 seconds.
    pub fn has_refused_lately(&self, now_ms: i64) -> bool {
        now_ms - self.refused_at.load(Ordering::Relaxed) < REFUSAL_MS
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
        assert!(space.fits_all(68 << 20) && !space.fits_all(69 << 20));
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
