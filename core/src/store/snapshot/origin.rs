//! Stores the *origin* of an installed snapshot: the id of the member whose data it copies.
//!
//! A snapshot inherits any errors of its origin. When members compare checksums, a member and its
//! origin therefore count as one vote, until a consistency check has confirmed the data
//! (`replica/cluster/consistency_check.rs`).
//!
//! The file `ORIGIN` is stored among the snapshot's files, so one rename installs both.

use std::path::Path;

use metastore_domain::Fault;

use crate::store::directory::{Name, Record};

/// Durably records the origin in the directory `state`.
pub fn write(state: &Path, origin: u64) -> Result<(), Fault> {
    Record::of(state, Name::Origin).write(format!("{origin:x}\n"))
}

/// Returns the origin, or 0 if the state did not come from a snapshot or has been confirmed. An
/// unreadable file also gives 0.
pub fn read(state: &Path) -> u64 {
    let text = Record::of(state, Name::Origin).text().unwrap_or_default();
    u64::from_str_radix(text.trim(), 16).unwrap_or(0)
}

/// Forgets the origin. A failure is ignored, because the next consistency check confirms the state
/// again.
pub fn remove(state: &Path) {
    drop(Record::of(state, Name::Origin).remove());
}
