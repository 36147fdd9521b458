//! The service Lease. `service.rs` has the handlers, `renewals.rs` overlaps the requests of a
//! keep-alive stream, and `keys.rs` sends the keys of a lease.

mod keys;
mod renewals;
mod service;

pub use service::{grant, keep_alive, leases, passes_renewals_on, random_id, revoke, time_to_live};
