//! TLS, users and roles, as clients and operators meet them: through the wire, variables, commands,
//! logs and metrics of the real programs.
//!
//! With `METASTORE_TESTS_ETCD=1` the tests start etcd instead of core. Those of `auth::matrix`,
//! `auth::service` and `auth::keys` must pass against it too: `is_etcd` marks each difference.
//!
//! The tests cover every RPC with every identity, etcd's published vulnerabilities, revoked rights,
//! certificate chains beside etcd, restarts without a quorum, file modes, certificates that change
//! under load, and that no log contains a secret.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::print_stderr,
    reason = "a test fails by panicking, and says what it measured"
)]

mod advisories;
mod auth;
mod file_modes;
mod gateway;
mod harness;
mod tls;

/// The first file of the log with entries. Compression begins a new file at the first start.
const FIRST_SEGMENT: &str = "log/0000000002.log";
