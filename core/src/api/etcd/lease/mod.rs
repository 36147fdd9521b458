//! The service Lease.
//!
//! * `service.rs` grants, revokes and reads a lease, and `keys.rs` sends its keys.
//! * `keep_alive.rs` renews leases, and `renewals.rs` overlaps the requests of a keep-alive stream.
//! * `list.rs` lists all leases.

mod keep_alive;
mod keys;
mod list;
mod renewals;
mod service;

pub use keep_alive::{RETRY_DELAY, expects_to_renew, keep_alive};
pub use list::leases;
pub use service::{grant, random_id, revoke, time_to_live};
