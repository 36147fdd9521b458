//! Converts between this store and etcd's files. `write/` exports the store as an etcd snapshot
//! file. `read/` builds a store from an etcd snapshot, or from the database of an etcd member.

pub mod layout;
pub mod read;
pub mod write;
