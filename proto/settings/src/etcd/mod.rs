//! Reads etcd's three sources of configuration: flags, `ETCD_` variables and a YAML file. Each
//! source yields a list of entries, and `merge.rs` decides which entries take effect. Nothing here
//! does I/O.

pub(super) mod defaults;
pub(super) mod entry;
pub(super) mod flags;
pub(super) mod merge;
mod tree;
mod yaml;

#[cfg(test)]
mod tests;
