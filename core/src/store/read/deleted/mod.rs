//! Keeps reads from stepping over keys that were deleted.
//!
//! A deleted key leaves a tombstone in `latest` until RocksDB compacts it, and a row in `history`
//! until the history is compacted. A queue or a lock leaves thousands of them in front of the one
//! key that its clients read. A key that leaves its lease does the same in `lease_keys`.
//!
//! * `gaps.rs` knows ranges without live keys, and `live.rs` reads around them.
//! * `recent.rs` reads `events` in place of `history` where that is less.

pub mod gaps;
pub(super) mod live;
pub(super) mod recent;
#[cfg(test)]
mod tests;
