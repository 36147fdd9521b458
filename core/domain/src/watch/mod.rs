//! Which watchers get an event.
//!
//! `spec.rs` has the rule for one watcher: its keys and its filters. `registry.rs` finds the
//! watchers of a key with the ranges of `range_index.rs`. `backlog.rs` knows where lagging watchers
//! are, and `scan.rs` divides old events among them. `order.rs` orders the events of a stream. The
//! streams to the clients are in `api/etcd/watch`.

mod backlog;
mod order;
mod range_index;
mod registry;
mod scan;
mod spec;

pub use backlog::Backlog;
pub use order::{OVERHEAD_BYTES, Pending, Run, interleave};
pub use registry::Registry;
pub use scan::{Scan, Share, Sharing};
pub use spec::{GroupId, Spec, StreamId, WatcherId};
