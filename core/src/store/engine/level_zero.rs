//! Decides how many files may wait in RocksDB's level 0 before they are compacted. This applies to
//! the column family `latest`, which contains the live version of each key.
//!
//! Each waiting file slows reads down. But a compaction rewrites the whole next level, however few
//! files it merges, so waiting for more files makes writes cheaper. The choice therefore depends on
//! whether writes or reads prevail. To compare them, each read is weighted as a number of written
//! bytes.

use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::Relaxed;

use parking_lot::Mutex;

/// The number of files that starts a compaction if reads prevail, and in a new process.
pub(super) const FILES_FOR_READS: u8 = 2;
/// The number of files that starts a compaction if writes prevail.
const FILES_FOR_WRITES: u8 = 8;
/// The weight of one lookup. The additional waiting files cost a lookup about as much time as they
/// save on this many written bytes. Each put looks up its key, so puts of small values count in
/// favour of reads.
const LOOKUP_BYTES: i64 = 1024;
/// The weight of one scanned row.
const SCANNED_ROW_BYTES: i64 = 64;
/// The choice changes only when writes or reads lead by this many bytes, which is about one flush.
const LEAD_BYTES: i64 = 32 << 20;

#[derive(Debug)]
pub(super) struct LevelZero {
    /// Written bytes minus the weight of reads, since the last [`Self::update_choice`].
    recent: AtomicI64,
    choice: Mutex<Choice>,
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
        Self { recent: AtomicI64::new(0), choice: Mutex::new(choice) }
    }
}

impl LevelZero {
    /// Counts the bytes of all columns, because they are flushed together.
    pub(super) fn record_write(&self, bytes: usize) {
        self.add(bytes, 1);
    }

    pub(super) fn record_lookups(&self, keys: usize) {
        self.add(keys, -LOOKUP_BYTES);
    }

    pub(super) fn record_scan(&self, rows: usize) {
        self.add(rows, -SCANNED_ROW_BYTES);
    }

    fn add(&self, count: usize, weight: i64) {
        self.recent.fetch_add((count as u64).cast_signed() * weight, Relaxed);
    }

    /// Adds the recent reads and writes to the lead, and chooses again. Returns the number of files
    /// that starts a compaction, if that number has changed.
    pub(super) fn update_choice(&self) -> Option<u8> {
        let Choice { lead, files } = &mut *self.choice.lock();
        *lead = (*lead + self.recent.swap(0, Relaxed)).clamp(-LEAD_BYTES, LEAD_BYTES);
        let wanted = if *lead > 0 { FILES_FOR_WRITES } else { FILES_FOR_READS };
        let is_decisive = lead.abs() == LEAD_BYTES;
        if !is_decisive || *files == wanted {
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
        level.record_lookups(puts);
        level.record_write(puts * 2 * (value_bytes + 100));
        level.update_choice()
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
            level.record_scan(1_000_000);
            assert_eq!(level.update_choice(), None);
            level.record_scan(100_000);
            assert_eq!(level.update_choice(), Some(FILES_FOR_READS));
        }
    }
}
