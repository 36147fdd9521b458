//! Serves the requests that only a primary cluster can decide, such as writes and linearizable
//! reads. A standby is a live copy of another cluster, which is its source. A standby refuses these
//! requests, or forwards them to its source if `METASTORE_FOLLOW_FORWARD` is set.
//!
//! `route.rs` decides where a request goes. `reads.rs` forwards the calls that may be repeated, and
//! `writes.rs` the calls that must not be. `messages.rs` encodes a command for the source, and
//! receives its response within the member's memory budget. `recording.rs` records the forwarded
//! writes.

mod messages;
mod reads;
mod recording;
mod route;
mod writes;

pub use reads::{call_source, catch_up_with_source, linearize};
pub use recording::key_hash;
pub use route::{Kind, SourceConnection, forwards, is_read_only, renews_at_source};
pub use writes::{Written, write, write_as_member};
