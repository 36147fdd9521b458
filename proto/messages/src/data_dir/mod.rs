//! The names in METASTORE_DATA_DIR, and whose data is there.
//!
//! Core writes nothing into the directory of another store, or into one that a script for etcd has
//! changed. The sidecar reports such a directory before core starts. Other files are left alone.

mod foreign;
pub mod guard;
mod names;
mod restored;

pub use foreign::{Foreign, foreign, foreign_entries, renamed_member, unconverted};
pub use names::{Name, Scope};
pub use restored::etcd_members;
