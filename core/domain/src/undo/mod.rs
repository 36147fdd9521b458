//! The rules of `undo` (`docs/design/usage.md`).
//!
//! `page.rs` selects the keys, and `difference.rs` compares two states of one. `bursts.rs` groups
//! the deletions of a history.

mod bursts;
mod difference;
mod page;

pub use bursts::{Burst, Bursts, Deletion, DeletionKind, Moment};
pub use difference::{BATCH_KEYS, Difference, Finding, Selection, Write, compare};
pub use page::{KEY_BYTES, Key, PAGE_BYTES, Page, Scope, resource};
