//! Which watchers get an event.
//!
//! `spec.rs` has the rule for one watcher: its keys and its filters. `registry.rs` finds the
//! watchers of a key with the ranges of `range_index.rs`. The streams to the clients are in
//! `api/etcd/watch`.

mod range_index;
mod registry;
mod spec;

pub use registry::Registry;
pub use spec::{GroupId, Spec, WatcherId};
