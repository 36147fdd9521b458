//! Writes a snapshot file that etcd 3.5 to 3.7 can restore. The file is written sequentially, so it
//! can be streamed, and memory use is bounded.
//!
//! `file.rs` drives the export. etcd keeps versions in the order of revisions, but this store keeps
//! them in the order of keys, so `keys.rs` sorts them with `sort.rs`. `buckets.rs` produces the
//! other rows, and `tree.rs` puts all rows into bbolt's pages. Every function here blocks.

mod buckets;
mod file;
mod keys;
mod sort;
mod supervisor;
mod tree;

pub use file::{Exported, SnapshotFile, export};
pub use supervisor::{Supervisor, WriteError};
