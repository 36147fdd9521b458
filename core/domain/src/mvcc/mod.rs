//! Versions of keys: how puts and deletes write them, how ranges read them, and what a compaction
//! leaves.
//!
//! Each of the four operations has a file. Puts and deletes change rows through `writer.rs`, which
//! also makes their events and updates the numbers in `domain/src/kv/totals.rs`. `framing.rs`
//! encodes the rows of a response.

pub mod compact;
pub mod delete;
mod emptied;
pub mod framing;
pub mod put;
pub mod range;
mod writer;

pub use crate::kv::totals::{DeadTotals, Totals, end_bytes};
pub use writer::{Change, Writer};
