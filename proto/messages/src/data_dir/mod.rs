//! Defines the names of the files in METASTORE_DATA_DIR, and checks whose data the directory
//! contains.
//!
//! Core writes nothing into the directory of another store, or into a directory that a script for
//! etcd has changed. The sidecar reports such a directory before core starts. Unrelated files are
//! left alone.

mod foreign;
pub mod guard;
mod guard_advice;
mod names;
mod restored;

pub use foreign::{Foreign, foreign_entries, renamed_member, unconverted_etcd_data, why_foreign};
pub use names::{Name, Scope};
pub use restored::etcd_members;
