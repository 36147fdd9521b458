//! Lists the `METASTORE_` variables, and decides how to treat etcd's other settings and unknown
//! names.

pub(super) mod etcd;
mod field;
pub(super) mod flags;
pub(super) mod unknown;
mod variables;

#[cfg(test)]
mod etcd_tests;

pub(crate) use field::Field;
pub use variables::TABLE;
pub(crate) use variables::{
    CONFIG_FILE, DATA_DIR, DEFAULT_DATA_DIR, ENV_FILE, Fields, PREFIX, Texts,
};
