//! Writes a snapshot file that etcd 3.5 to 3.7 restore, forwards and in bounded memory.
//!
//! `file.rs` has the steps. etcd keeps versions in the order of revisions, and this store in that
//! of keys, so `keys.rs` passes them through `sort.rs`. `buckets.rs` makes the other rows, and
//! `tree.rs` puts all rows into bbolt's pages. Everything here blocks.

mod buckets;
mod file;
mod keys;
mod sort;
mod supervisor;
mod tree;

pub use file::{Exported, SnapshotFile, export};
pub use supervisor::{Supervisor, WriteError};
