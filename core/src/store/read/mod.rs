//! Reads of the rows: keys at any revision, counts of ranges, and hashes.

pub(super) mod births;
mod checksum_runs;
mod chunks;
pub mod counts;
mod crc;
pub mod deleted;
mod fetch;
pub mod hash;
mod past;
pub mod prefetch;
pub mod rows;
pub mod users;
