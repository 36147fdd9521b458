//! Reads etcd's files: a snapshot, a member's database, and the end of a member's log.
//!
//! These bytes come from outside, so every number is checked before it is used, and an error names
//! the page. Reads are bounded; there is no memory map.
//!
//! An import has three steps. [`Bolt::open`] finds the root of the bbolt file. [`Contents::read`]
//! checks all rows and measures them. [`import()`] reads them again and writes them into a store.

mod bolt;
mod changes;
mod checksum;
mod contents;
mod description;
mod import;
pub mod members;
mod packed;
mod page;
mod users;
pub mod wal;

pub use bolt::{Bolt, Input};
pub use changes::REVISION_MAX;
pub use checksum::{check_hash, has_hash};
pub use contents::{Contents, lease_count, leases};
pub use description::Description;
pub use import::import;
pub use users::{tables as users, users_size};
