//! The watchers of one worker, and how events reach their streams.
//!
//! `api/etcd/watch/mod.rs` gives an overview.
//!
//! * `watching.rs` contains the state, and starts and cancels watchers.
//! * `round.rs` distributes a set of events to the streams.
//! * `owner.rs` forms the responses for one watcher.
//! * `outbox.rs` queues the responses of one stream.
//! * `encode.rs` encodes events, and `chunk.rs` lets several responses share the encoded bytes.
//! * `progress.rs` answers progress requests, and sends progress notifications.
//! * `catch_up.rs` reads events from the store for watchers that lag, and `pacing.rs` lets watchers
//!   that resume one after the other share those reads.
//! * `long.rs` sends a revision that has too many events for memory, and `long_delivery.rs` takes
//!   the watchers through it.
//! * `preload.rs` reads values into the page cache before the worker needs them. New events wait
//!   for that in the queue of `waiting_events.rs`.

mod catch_up;
mod chunk;
mod encode;
mod long;
mod long_delivery;
mod offer;
pub(crate) mod outbox;
pub(crate) mod owner;
mod pacing;
mod preload;
mod progress;
mod round;
mod waiting_events;
pub(crate) mod watching;
