//! Serves the requests that only a primary can decide. A standby refuses them, or, with
//! `METASTORE_FOLLOW_FORWARD`, passes them to its source.
//!
//! `route.rs` decides where a request goes. `reads.rs` has the calls that may be repeated, and
//! `writes.rs` those that may not. `messages.rs` encodes a command for the source, and receives its
//! response within the member's memory budget.

mod messages;
mod reads;
mod route;
mod writes;

pub use reads::{ask, catch_up, linearize};
pub use route::{Kind, SourceConnection, forwards, is_read_only, renews_at_source};
pub use writes::{Written, key_hash, write, write_as_member};
