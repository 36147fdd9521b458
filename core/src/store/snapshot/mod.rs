//! Makes, lists, verifies and installs a snapshot: the store's files at one applied index.
//!
//! A [`Checkpoint`] is the source of a snapshot, and [`Incoming`] is its destination. Everything
//! here blocks, and knows neither the network nor the raft log. Members send snapshots in
//! `api/peer/snapshot.rs`, and fetch them in `server/cluster/transfer.rs`.

mod checkpoint;
mod incoming;
pub mod origin;
pub mod tables;

pub use checkpoint::Checkpoint;
pub use incoming::{Incoming, Marker};
