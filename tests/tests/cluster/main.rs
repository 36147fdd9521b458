//! Several real members: they find each other, replicate, and survive what happens to a minority of them.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::print_stderr,
    reason = "a test fails by panicking, and says what it measured"
)]

mod changes;
mod damage;
mod differing;
mod disks;
mod faults;
mod first_start;
mod ids;
mod load;
mod lost_messages;
mod namespaces;
mod operator;
mod preload;
mod processes;
mod random;
mod recoveries;
mod relay;
mod renewals;
mod restores;
mod stand_in;
mod stepping_aside;
mod strangers;
mod upgrade;
mod waits;
mod world;
