//! The rules of the command `undo`, which restores keys to their state at an earlier revision with
//! ordinary writes (`docs/design/usage.md`).
//!
//! `page.rs` selects the keys, and `difference.rs` compares the earlier and the current state of a
//! key. `bursts.rs` groups past deletions, which helps an operator to find the revision.

mod bursts;
mod difference;
mod page;

pub use bursts::{Burst, Bursts, Deletion, DeletionKind, Moment};
pub use difference::{BATCH_KEYS, Difference, Finding, Selection, Write, compare};
pub use page::{KEY_OVERHEAD_BYTES, Key, PAGE_BYTES, Page, Scope, resource};
