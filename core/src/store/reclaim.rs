//! Frees the space of history that a compaction made unreadable.
//!
//! Rows vanish at once and for good, also from RocksDB snapshots. So the record of the compaction
//! must be durable first: a member must not go back, after a crash, to a revision whose rows are
//! gone.
//!
//! Each column frees its space in its own way:
//!
//! * `events` and `births` are in the order of revisions. Whole files are deleted.
//! * `history` is in the order of keys. It is small, so its files are written again without the old
//!   rows.
//! * `values` is in the order of revisions, but a value of an old revision may still be the live
//!   one. `garbage` names the values whose versions have ended. A file is written again without
//!   them when they are many, one file at a time: a full disk has space for one.

use bytes::Bytes;

use super::batch::Batch;
use super::codec;
use super::columns::Column;
use super::engine::{Cursor, TableFile};
use super::kept::Kept;
use super::store::Store;
use crate::domain::{Fault, Revision};

/// Which files of `values` are written again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Thoroughness {
    /// Files in which at least half of the rows are garbage.
    Thrifty,
    /// Every file with any garbage.
    Thorough,
}

impl Store {
    /// Keeps everything readable that can be read now, until the guard is dropped.
    /// [`Self::reclaim`] waits at most a minute for the guard.
    pub fn keep(&self) -> Kept {
        self.readers.keep()
    }

    /// Frees the space of all that no read at the revision `compacted` or later needs. The
    /// record of that compaction must be durable. May take a minute and more.
    pub fn reclaim(&self, compacted: i64, thoroughness: Thoroughness) -> Result<(), Fault> {
        if compacted <= 0 {
            // Nothing was compacted. The revision below would be negative, and negative numbers
            // sort behind all others: everything would be deleted.
            return Ok(());
        }
        self.readers.wait();
        self.engine().release_history(compacted);
        // The events of the compacted revision stay: a watch may start there.
        let last = codec::encode_position(Revision::new(compacted - 1, i64::MAX));
        self.engine().drop_until(Column::Events, &last)?;
        self.engine().drop_until(Column::Births, &last)?;
        for file in self.engine().files(Column::Values)? {
            self.drop_values(compacted, thoroughness, &file)?;
        }
        self.engine().drop_released_history()
    }

    /// Writes a file of `values` again without the values that can go, if there are enough of them.
    fn drop_values(
        &self,
        compacted: i64,
        how: Thoroughness,
        file: &TableFile,
    ) -> Result<(), Fault> {
        let unreadable = self.unreadable_values(compacted, file)?;
        let is_worth_it = match how {
            Thoroughness::Thrifty => unreadable.len() as u64 * 2 >= file.rows,
            Thoroughness::Thorough => true,
        };
        if unreadable.is_empty() || !is_worth_it {
            return Ok(());
        }
        if !self.engine().drop_rows(Column::Values, file, unreadable.clone())? {
            return Ok(());
        }
        // A crash may lose this write. Then the next call drops rows that are gone already.
        let mut batch = Batch::default();
        for position in &unreadable {
            batch.delete(Column::Garbage, &[position]);
        }
        self.engine().write(&batch)
    }

    /// The keys of a file's values whose versions ended at the revision `compacted` or before.
    fn unreadable_values(&self, compacted: i64, file: &TableFile) -> Result<Vec<Bytes>, Fault> {
        let mut found = Vec::new();
        let newest = self.engine().newest();
        let mut cursor: Box<dyn Cursor + '_> = newest.cursor(Column::Garbage, &file.first, None)?;
        while let Some((position, row)) = cursor.row().filter(|(key, _)| *key <= &file.last[..]) {
            let ended = codec::decode_position(row);
            if ended.ok_or_else(|| codec::damaged_row(Column::Garbage, position))?.main <= compacted
            {
                found.push(Bytes::copy_from_slice(position));
            }
            cursor.advance()?;
        }
        Ok(found)
    }
}
