//! Keeps reads from stepping over keys that were deleted.
//!
//! A deleted key leaves a tombstone in the column `latest` until RocksDB compacts it, and a row in
//! `history` until the history is compacted. A queue or a lock leaves thousands of these rows in
//! front of the one key that its clients read. A key that is detached from its lease leaves a
//! tombstone in `lease_keys`.
//!
//! * `gaps.rs` tracks ranges without live keys, and `live.rs` skips these ranges. `borders.rs`
//!   chooses where the tracked ranges begin, and `key_count.rs` counts their keys.
//! * `recent.rs` reads the column `events` instead of `history` if that takes fewer rows.

mod borders;
pub mod gaps;
mod key_count;
pub(super) mod live;
pub(super) mod recent;
#[cfg(test)]
mod tests;
