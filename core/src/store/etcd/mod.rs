//! etcd's files: `write/` makes a snapshot file of a store, and `read/` a store of a snapshot or of
//! a member's database.

pub mod layout;
pub mod read;
pub mod write;
