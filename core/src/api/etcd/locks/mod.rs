//! The services Lock and Election (docs/design/requests.md#locks-and-elections).
//!
//! `lock.rs` and `election.rs` have the handlers. Lock and Campaign both wait in `waiter.rs`, and
//! `waiter.rs` deletes the key of a call that has given up. `observer.rs` follows the leader.

mod calls;
pub mod election;
pub mod lock;
mod observer;
mod waiter;
