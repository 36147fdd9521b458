//! One property in each file. A checker sees what a client can see, and the history of the log.

pub(crate) mod hash;
pub(crate) mod history;
pub(crate) mod leases;
pub(crate) mod outcomes;
pub(crate) mod reads;
pub(crate) mod revocations;
pub(crate) mod stamps;
pub(crate) mod state;
pub(crate) mod users;

pub(crate) use metastore_tests::checkers::watches;
