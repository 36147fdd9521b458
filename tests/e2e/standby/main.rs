//! A restore from a running source, and a standby that follows etcd or metastore and takes over.
//!
//! A standby must end equal to its source through kills at both sides. Forwarded calls get etcd's
//! responses, and no write is sent twice. Clients at both sides stay linearizable through a take-
//! over, and those that stay at etcd are fenced. Moves run under load and across 30 ms, beside
//! clients that cancel and die, and also from etcd 3.4, which comes from conda-forge.
//!
//! Other tests cover unusable and hung sources, the first copy, promotion, two sites that change
//! roles, an empty primary, and the warnings of `take-over --check`.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::print_stderr,
    reason = "a test fails by panicking"
)]

mod access;
mod at_most_once;
mod copying;
mod crashes;
mod failures;
mod first_copy;
mod following;
mod forwarding;
mod hangs;
mod harness;
mod large;
mod leadership;
mod promotion;
mod proxy;
mod renewals;
mod second_primary;
mod secured;
mod sites;
mod source;
mod stale_watches;
mod take_over;
mod versions;
mod warnings;
