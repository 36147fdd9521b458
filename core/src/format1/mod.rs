//! Migrates a data directory of storage format 1 to the format of this program.
//!
//! [`migrate`] is the only entry, and `server` calls it before anything else reads the directory.
//! No other module knows format 1. `docs/reference/storage-format.md` has its bytes.
//!
//! | file | question |
//! |---|---|
//! | `steps.rs` | in which order do the files change, and what does a crash leave? |
//! | `databases.rs` | how are the two old databases opened without a write? |
//! | `rows.rs` | which new rows does an old row become? |
//! | `entries.rs` | which entries of the old log are not in the rows yet? |
//! | `space.rs` | does the volume have space for a second copy? |
//! | `progress.rs` | what do the log and the sidecar learn meanwhile? |

mod databases;
pub mod entries;
mod progress;
pub mod rows;
mod space;
mod steps;

#[cfg(test)]
mod rows_tests;

pub use steps::migrate;
