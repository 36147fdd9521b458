//! Keeps events readable for watchers although a compaction has passed them.

use super::status::MemberStatus;
use crate::store::{Kept, Store};

/// Protects the events that were readable when it was made. It ends when the last clone is dropped,
/// or when reclaiming space stops waiting for it (`store/kept.rs`).
#[derive(Debug, Clone)]
pub struct Hold {
    kept: Kept,
    compacted: i64,
}

impl Hold {
    pub fn new(store: &Store, status: &MemberStatus) -> Self {
        // In this order: the guard does not stop the work for a compaction that came before it.
        let kept = store.keep();
        Self { kept, compacted: status.compacted() }
    }

    /// The compacted revision, as it is for a reader with this hold.
    pub fn compacted(&self) -> i64 {
        self.compacted
    }

    /// Whether rows may have been removed. To be checked after a read.
    pub fn is_over(&self) -> bool {
        self.kept.is_over()
    }
}
