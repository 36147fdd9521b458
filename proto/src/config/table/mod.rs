//! Which variables exist, and what becomes of etcd's other settings and of retired or unknown
//! names.

pub(super) mod etcd;
pub(super) mod retired;
pub(super) mod unknown;
mod variables;

#[cfg(test)]
mod etcd_tests;

pub use variables::TABLE;
pub(crate) use variables::{DATA_DIR, ENV_FILE, Field, Fields, PREFIX, Texts};
