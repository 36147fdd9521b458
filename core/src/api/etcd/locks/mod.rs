//! The services Lock and Election (docs/design/requests.md#locks-and-elections).
//!
//! `services.rs` contains the handlers, and `calls.rs` their shared helpers. Lock and Campaign both
//! wait in `waiter.rs`, and `queued.rs` deletes the key of a call that has given up. `observer.rs`
//! reports the leader of an election.

mod calls;
mod observer;
mod queued;
pub mod services;
mod waiter;
