//! The service Lease. `service.rs` has the handlers, `renewals.rs` overlaps the requests of a
//! keep-alive stream, and `keys.rs` sends the keys of a lease.

mod keys;
mod renewals;
mod service;

pub use service::{
    RETRY_DELAY, expects_to_renew, grant, keep_alive, leases, random_id, revoke, time_to_live,
};
