//! Numbers and sizes of all rows, kept up to date by each write.

use crate::{RowRef, Version};

/// Bytes that count for a row beside its key and fields, in the sizes that clients see.
const ROW_OVERHEAD: i64 = 48;
/// Rows that a delete of one key writes, each with the key.
const ROWS_OF_AN_END: u64 = 5;
/// Bytes of these rows beside the key and the copy of the deleted row.
const END_OVERHEAD: u64 = 200;

/// Numbers and sizes of all rows. Each write updates them, so they are never counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Totals {
    pub live_rows: i64,
    pub live_bytes: i64,
    /// Bytes of the disk that deleting every live key would take ([`end_bytes`]).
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

    /// Records a compaction. `until` counts the rows that this and all earlier compactions have
    /// made unreadable.
    pub fn forget(&mut self, until: DeadTotals) {
        self.forgotten = until;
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

/// The most bytes that the first version of a key counts.
pub(crate) fn new_row_bytes(key: &[u8], value: &[u8]) -> i64 {
    // Two revisions, the version, the value's length and the lease, each with its tag.
    const NUMBERS_MAX: i64 = 10 + 10 + 2 + 6 + 11;
    (key.len() + value.len()) as i64 + NUMBERS_MAX + ROW_OVERHEAD
}

/// The most bytes of the disk that deleting a key takes, when its row has these fields. The row is
/// copied to the event log, and only a compaction frees space. A value that lies apart is not
/// copied.
pub fn end_bytes(key: &[u8], fields: &[u8]) -> u64 {
    ROWS_OF_AN_END * key.len() as u64 + fields.len() as u64 + END_OVERHEAD
}
