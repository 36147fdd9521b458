//! The services Lock and Election. The suite `security` has them with users.
//!
//! `METASTORE_TESTS_ENDPOINT=http://127.0.0.1:2379` runs the modules `lock` and `election` against
//! another server. They must pass against etcd too; `flaws` has what etcd gets wrong.
//!
//! 10,000 clients wait for one lock. Beside Go's `concurrency`, and while leaders die, a lock never
//! has two holders.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::print_stderr,
    reason = "a test fails by panicking, and says what it skips"
)]

mod calls;
mod crowd;
mod election;
mod fight;
mod flaws;
mod history;
mod lock;
mod members;
