//! The watchers of one worker, and how events reach their streams.
//!
//! `watching.rs` contains the state. `round.rs` distributes events to the streams, `owner.rs` forms
//! the responses for one watcher, and `outbox.rs` queues the responses of one stream. `catch_up.rs`
//! reads events from the store for watchers that lag. `api/etcd/watch/mod.rs` gives an overview.

mod catch_up;
mod chunk;
mod encode;
mod long;
pub(crate) mod outbox;
pub(crate) mod owner;
mod pacing;
mod preload;
mod progress;
mod round;
mod waiting_events;
pub(crate) mod watching;
