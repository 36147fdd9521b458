//! Decides which watchers receive an event, and in which order.
//!
//! `spec.rs` defines the keys and the filters of one watcher. `registry.rs` finds the watchers of a
//! key, using the interval tree in `range_index.rs`. `backlog.rs` tracks the positions of lagging
//! watchers, and `scan.rs` distributes stored events among them. `order.rs` orders the events of a
//! stream. The gRPC streams themselves are in `api/etcd/watch`.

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
