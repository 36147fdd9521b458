//! Decides how many files of `latest` may wait in level 0 for a compaction.
//!
//! Each waiting file slows reads down. But a compaction rewrites the whole next level, however few
//! files it merges into it. Flushes follow the bytes that are written, so the choice depends on the
//! ratio of those bytes to the rows that are read.

use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::Relaxed;

use parking_lot::Mutex;

/// The number of files that starts a compaction if reads prevail, and in a new process.
pub(super) const FILES_FOR_READS: u8 = 2;
/// The same if writes prevail.
const FILES_FOR_WRITES: u8 = 8;
/// The further files cost a lookup about as much as they save on this many written bytes. Each put
/// looks up its key, so puts of small values count as reads.
const LOOKUP_BYTES: i64 = 1024;
/// The same for one row of a scan.
const SCANNED_ROW_BYTES: i64 = 64;
/// The choice changes only when one side leads by this much: about one flush.
const LEAD_BYTES: i64 = 32 << 20;

#[derive(Debug)]
pub(super) struct LevelZero {
    /// Written bytes minus the weight of reads, since the last [`Self::change`].
    recent: AtomicI64,
    chosen: Mutex<Choice>,
}

#[derive(Debug)]
struct Choice {
    /// The sum of all values of `recent`, kept within [`LEAD_BYTES`] of zero. It is positive if
    /// writes prevail.
    lead: i64,
    /// The number of files that starts a compaction.
    files: u8,
}

impl Default for LevelZero {
    fn default() -> Self {
        let choice = Choice { lead: 0, files: FILES_FOR_READS };
        Self { recent: AtomicI64::new(0), chosen: Mutex::new(choice) }
    }
}

impl LevelZero {
    /// Counts the bytes of all columns, because they are flushed together.
    pub(super) fn wrote(&self, bytes: usize) {
        self.add(bytes, 1);
    }

    pub(super) fn looked_up(&self, keys: usize) {
        self.add(keys, -LOOKUP_BYTES);
    }

    pub(super) fn scanned(&self, rows: usize) {
        self.add(rows, -SCANNED_ROW_BYTES);
    }

    fn add(&self, count: usize, weight: i64) {
        self.recent.fetch_add((count as u64).cast_signed() * weight, Relaxed);
    }

    /// The new number of files that starts a compaction, if it has changed.
    pub(super) fn change(&self) -> Option<u8> {
        let Choice { lead, files } = &mut *self.chosen.lock();
        *lead = (*lead + self.recent.swap(0, Relaxed)).clamp(-LEAD_BYTES, LEAD_BYTES);
        let wanted = if *lead > 0 { FILES_FOR_WRITES } else { FILES_FOR_READS };
        if lead.abs() != LEAD_BYTES || *files == wanted {
            return None;
        }
        *files = wanted;
        Some(wanted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An overwrite looks up its key, and writes the new row and the old one.
    fn overwrite(level: &LevelZero, puts: usize, value_bytes: usize) -> Option<u8> {
        level.looked_up(puts);
        level.wrote(puts * 2 * (value_bytes + 100));
        level.change()
    }

    #[test]
    fn only_puts_of_large_values_let_more_files_wait() {
        let level = LevelZero::default();
        assert_eq!(overwrite(&level, 1_000_000, 256), None);
        assert_eq!(overwrite(&level, 100_000, 2000), Some(FILES_FOR_WRITES));
        assert_eq!(overwrite(&level, 100_000, 2000), None);
        assert_eq!(overwrite(&level, 1_000_000, 256), Some(FILES_FOR_READS));
    }

    #[test]
    fn scans_prevail_after_the_same_number_of_rows_however_much_was_written() {
        for puts in [100_000, 100_000_000] {
            let level = LevelZero::default();
            assert_eq!(overwrite(&level, puts, 2000), Some(FILES_FOR_WRITES));
            level.scanned(1_000_000);
            assert_eq!(level.change(), None);
            level.scanned(100_000);
            assert_eq!(level.change(), Some(FILES_FOR_READS));
        }
    }
}
