//! Implements the peer protocol (`proto/metastore/peer/v1/peer.proto`): the service that other
//! members call, the outgoing connections to them (*links*), the sending of snapshots, and the
//! report of a standby for `take-over --check`.
//!
//! Each member opens one stream to each other member, and sends its packets only on that stream, so
//! the packets in each direction stay in order.

mod callers;
mod disks;
mod hashes;
pub mod inspection;
mod introduction;
mod latest_call;
mod link;
mod link_log;
mod link_pings;
mod moves;
mod packet_streams;
mod service;
mod sizes;
mod snapshot;
mod snapshot_checks;

pub use disks::watch as watch_disks;
pub use hashes::hash_at;
pub use latest_call::{CallingMember, LatestCall};
pub use link::{ask_if_removed, keep_link};
pub use moves::reach_at;
pub use service::PeerService;
pub use sizes::LimitedService;
pub use snapshot::TRANSFER_IDLE_TIMEOUT;
