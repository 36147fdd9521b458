//! etcd's files, written and read: what `etcdctl snapshot save` gets is restored by a real etcd,
//! and what a real etcd wrote is restored by `metastore-core restore`.
//!
//! Snapshots wait for their turn, and are bounded in memory and disk space. etcd's usual scripts
//! are refused with commands that work.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::print_stderr,
    reason = "a test fails by panicking, and says what it measured"
)]

mod hashes;
mod interop;
mod restore;
mod round_trip;
mod save;
