//! The numbers and sizes of all rows in the store, from which quotas and disk reserves are
//! computed.
//!
//! A row is *live* while it is the current version of its key, and *dead* once it is superseded or
//! deleted. A delete *ends* the live row, and the disk space that this takes is called
//! [`end_bytes`]. The *fields* of a row are the encoded version without its key.

use crate::{RowRef, Version};

/// The bytes that are added to the key and the fields of each row in the sizes that clients see.
const ROW_OVERHEAD: i64 = 48;
/// The number of rows that deleting one key writes. Each contains the key.
const ROWS_PER_DELETE: u64 = 5;
/// The size of those rows, excluding the key and the copy of the deleted row.
const DELETE_OVERHEAD: u64 = 200;

/// Running totals of all rows. Each write updates them, so they never require a scan.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Totals {
    pub live_rows: i64,
    pub live_bytes: i64,
    /// The disk space that deleting every live key would take ([`end_bytes`]).
    pub end_bytes: i64,
    /// All rows that were ever superseded or deleted, compacted ones included.
    pub dead: DeadTotals,
    /// The part of `dead` that compactions have made unreadable.
    pub forgotten: DeadTotals,
}

/// The number of rows that are not live any more, and their bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct DeadTotals {
    pub rows: i64,
    pub bytes: i64,
}

impl Totals {
    /// Size of the data that can be read: live rows and kept history, in bytes.
    pub fn logical_bytes(&self) -> i64 {
        self.live_bytes + self.dead.bytes - self.forgotten.bytes
    }

    /// Records a compaction. `unreadable` counts the rows that this and all earlier compactions
    /// have made unreadable.
    pub fn forget(&mut self, unreadable: DeadTotals) {
        self.forgotten = unreadable;
    }

    pub(crate) fn add_live(&mut self, key: &[u8], version: &Version) {
        self.live_rows += 1;
        self.live_bytes += row_bytes(key, version);
        self.end_bytes += end_bytes(key, &version.fields).cast_signed();
    }

    pub(crate) fn move_to_dead(&mut self, key: &[u8], version: &Version) {
        let bytes = row_bytes(key, version);
        self.live_rows -= 1;
        self.live_bytes -= bytes;
        self.end_bytes -= end_bytes(key, &version.fields).cast_signed();
        self.dead.rows += 1;
        self.dead.bytes += bytes;
    }
}

impl RowRef<'_> {
    /// The bytes that this version counts toward the quota.
    pub fn logical_bytes(&self) -> i64 {
        (self.key.len() + self.whole_len()) as i64 + ROW_OVERHEAD
    }
}

fn row_bytes(key: &[u8], version: &Version) -> i64 {
    version.as_row_of(key).logical_bytes()
}

/// An upper bound on the bytes that the first version of a key counts towards the quota.
pub(crate) fn new_row_bytes(key: &[u8], value: &[u8]) -> i64 {
    // These are the encoded sizes of the row's numbers, each with its protobuf tag. A row contains
    // two revisions: that of the key's creation, and that of its last change.
    const REVISION_MAX: i64 = 10;
    const FIRST_VERSION: i64 = 2;
    const VALUE_LENGTH_MAX: i64 = 6;
    const LEASE_MAX: i64 = 11;
    let numbers = 2 * REVISION_MAX + FIRST_VERSION + VALUE_LENGTH_MAX + LEASE_MAX;
    (key.len() + value.len()) as i64 + numbers + ROW_OVERHEAD
}

/// An upper bound on the disk space that deleting a key takes, if its row has these fields. A
/// delete needs space because it copies the row to the event log, and only a compaction frees that.
/// A large value that is stored apart from its row is not copied.
pub fn end_bytes(key: &[u8], fields: &[u8]) -> u64 {
    ROWS_PER_DELETE * key.len() as u64 + fields.len() as u64 + DELETE_OVERHEAD
}
