//! What is known of this member's files: whether they are damaged, and whose snapshot they are.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;

/// A part of `MemberStatus`. `server/cluster/block_check.rs` finds damage, and
/// `server/cluster/repair.rs` repairs it.
#[derive(Debug, Default)]
pub struct Integrity {
    damage: Mutex<Option<String>>,
    is_check_requested: AtomicBool,
    holds_log: AtomicBool,
    origin: AtomicU64,
}

impl Integrity {
    /// Which file is damaged, and how. `None`: no damage is known.
    pub fn damage(&self) -> Option<String> {
        self.damage.lock().clone()
    }

    pub fn is_damaged(&self) -> bool {
        self.damage.lock().is_some()
    }

    pub fn set_damage(&self, damage: Option<String>) {
        *self.damage.lock() = damage;
    }

    /// Requests a check of all blocks before the periodic one is due.
    pub fn request_check(&self) {
        self.is_check_requested.store(true, Ordering::Relaxed);
    }

    /// Whether a check was requested, and has not ended yet.
    pub fn is_check_requested(&self) -> bool {
        self.is_check_requested.load(Ordering::Relaxed)
    }

    pub fn end_check(&self) {
        self.is_check_requested.store(false, Ordering::Relaxed);
    }

    /// Whether the log must not be truncated: the snapshot that is on its way needs the entries
    /// that were applied since it was made.
    pub fn holds_log(&self) -> bool {
        self.holds_log.load(Ordering::Relaxed)
    }

    pub fn hold_log(&self, holds: bool) {
        self.holds_log.store(holds, Ordering::Relaxed);
    }

    /// The member whose snapshot this one has installed, until a consistency check confirms it
    /// (`replica/cluster/checksums.rs`). 0: the data is this member's own, or confirmed.
    pub fn origin(&self) -> u64 {
        self.origin.load(Ordering::Relaxed)
    }

    pub fn set_origin(&self, origin: u64) {
        self.origin.store(origin, Ordering::Relaxed);
    }
}
