//! What clients may rely on. Each test starts a core.
//!
//! `METASTORE_TESTS_ENDPOINT=http://127.0.0.1:2379 make test ONLY=compat` runs the same tests
//! against another server. They must pass against etcd too.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::print_stderr,
    reason = "a test fails by panicking, and says what it skips"
)]

mod errors;
mod kv;
mod txn;

mod watch;
mod watch_headers;
mod watch_loads;
mod watch_shape;

mod lease;

mod cluster;
mod maintenance;

mod authority;
mod http;
mod metrics;
