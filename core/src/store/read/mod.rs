//! Reads from the store's rows: keys at any revision, counts of ranges, hashes, and the use of
//! space. Most callers use [`rows::Rows`].

pub(super) mod births;
mod checksum_runs;
mod chunks;
mod column_gaps;
pub mod counts;
mod crc;
pub mod deleted;
mod fetch;
pub mod hash;
pub mod key_history;
mod past;
pub mod prefetch;
pub(super) mod role;
pub mod rows;
pub mod undo;
pub mod usage;
pub mod users;
