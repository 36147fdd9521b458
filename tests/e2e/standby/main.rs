//! A restore from a running source, and a standby that follows etcd or metastore and takes over.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::print_stderr,
    reason = "a test fails by panicking"
)]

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
