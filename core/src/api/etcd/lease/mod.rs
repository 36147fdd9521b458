//! The service Lease. `service.rs` has the handlers, and `keys.rs` sends the keys of a lease.

mod keys;
mod service;

pub use service::{grant, keep_alive, leases, random_id, revoke, time_to_live};
