//! The services Lock and Election (docs/design/requests.md#locks-and-elections).
//!
//! `services.rs` has the handlers. Lock and Campaign both wait in `waiter.rs`, which also deletes
//! the key of a call that has given up. `observer.rs` follows the leader.

mod calls;
mod observer;
pub mod services;
mod waiter;
