//! Error texts that tests of a cluster recognize. `tests/integration` compares them with core's.

/// The beginning of each error of a write that has timed out.
pub const TIMED_OUT: &str = "etcdserver: request timed out";
/// A bug in core. It has the same code as a broken connection.
pub const UNEXPECTED_OUTCOME: &str =
    "metastore: the outcome belongs to another command; please report this bug";
