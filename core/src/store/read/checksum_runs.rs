//! Sorts the checksums of rows for HashKV by position (main revision and sub revision), in bounded
//! memory.
//!
//! When memory is full, the checksums are written to a scratch file as a sorted run, at about 9
//! bytes each. A full disk must not make a hash fail. So if the file cannot grow, the later half of
//! the checksums in memory is discarded, and the upper bound of the sort is lowered to exclude
//! them. The caller then reads the rows again for the positions from that bound on.

use std::io::{self, Read};
use std::path::Path;

use metastore_domain::{Fault, Revision};

use crate::disk::sort::{HEAD_BYTES_MAX, Sorter};
use crate::disk::volume::free_bytes;

/// The buffer of each run in the merge.
const BUFFER_BYTES: usize = 32 << 10;
/// The longest body of a record: a CRC and a length.
const BODY_BYTES_MAX: usize = size_of::<u64>();

/// The position, the CRC and the length of one row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RowChecksum {
    pub at: Revision,
    pub crc: u32,
    pub len: u32,
}

/// The memory and the disk that a sort may use.
#[derive(Debug, Clone, Copy)]
pub(super) struct Room<'d> {
    /// The most checksums in memory. At least 2.
    pub checksums: usize,
    pub disk: Option<ScratchDisk<'d>>,
}

/// Where the scratch file is written.
#[derive(Debug, Clone, Copy)]
pub(super) struct ScratchDisk<'d> {
    pub directory: &'d Path,
    /// The bytes of the volume that must stay free.
    pub keep_free: u64,
}

/// Collects checksums whose positions are before [`Self::upper_bound`].
pub(super) struct Runs<'d> {
    room: Room<'d>,
    upper_bound: Revision,
    sorter: Sorter,
}

impl<'d> Runs<'d> {
    pub(super) fn new(room: Room<'d>, upper_bound: Revision) -> Self {
        Self { room, upper_bound, sorter: Sorter::default() }
    }

    /// The exclusive upper bound of the sorted positions. It is lowered whenever memory is full and
    /// no run can be written to the disk.
    pub(super) const fn upper_bound(&self) -> Revision {
        self.upper_bound
    }

    /// Adds a checksum, whose position must be less than [`Self::upper_bound`].
    pub(super) fn add(&mut self, RowChecksum { at, crc, len }: RowChecksum) {
        let (body, body_len) = encode_body(crc, len);
        let (used, _zeros) = body.split_at(body_len);
        self.sorter.push(at, &[used]);
        if self.sorter.records_in_memory() < self.room.checksums {
            return;
        }
        let has_spilled = self.try_spill();
        if !has_spilled {
            // This sort does not try the disk again.
            self.room.disk = None;
            self.upper_bound = self.sorter.discard_later_half().unwrap_or(self.upper_bound);
        }
    }

    /// Tries to move the checksums in memory to the scratch file, and returns whether it succeeded.
    fn try_spill(&mut self) -> bool {
        let needed = (self.sorter.records_in_memory() * (HEAD_BYTES_MAX + BODY_BYTES_MAX)) as u64;
        let Some(ScratchDisk { directory, keep_free }) = self.room.disk else { return false };
        free_bytes(directory).saturating_sub(keep_free) > needed
            && self.sorter.spill(directory).is_ok()
    }

    /// Visits the checksums before [`Self::upper_bound`], in the order of their positions.
    pub(super) fn merge(self, visit: impl FnMut(RowChecksum)) -> Result<(), Fault> {
        self.merge_runs(visit).map_err(|error| {
            Fault::disk(format!("cannot read the scratch file of a hash: {error}"))
        })
    }

    fn merge_runs(self, mut visit: impl FnMut(RowChecksum)) -> io::Result<()> {
        let sorted = self.sorter.finish()?;
        let total_buffer_bytes = sorted.run_count() * BUFFER_BYTES;
        let mut merge = sorted.merge(total_buffer_bytes)?;
        // Runs that were written before the bound was lowered may contain positions beyond it.
        while let Some(at) = merge.next_key()?.filter(|at| *at < self.upper_bound) {
            let mut bytes = [0; BODY_BYTES_MAX];
            let body = merge.body()?;
            let body_len = body.limit().min(BODY_BYTES_MAX as u64) as usize;
            let (low_bytes, _zeros) = bytes.split_at_mut(body_len);
            body.read_exact(low_bytes)?;
            visit(decode_body(at, bytes));
        }
        Ok(())
    }
}

/// Packs a CRC and a length into the body of a record. Also returns the number of bytes to store,
/// which omits the zeros at the end.
fn encode_body(crc: u32, len: u32) -> ([u8; BODY_BYTES_MAX], usize) {
    let packed = u64::from(len) << 32 | u64::from(crc);
    let zero_bytes = packed.leading_zeros() as usize / 8;
    (packed.to_le_bytes(), BODY_BYTES_MAX - zero_bytes)
}

/// Reverses [`encode_body`]. The omitted bytes of `body` must be zero.
fn decode_body(at: Revision, body: [u8; BODY_BYTES_MAX]) -> RowChecksum {
    let packed = u64::from_le_bytes(body);
    RowChecksum { at, crc: packed as u32, len: (packed >> 32) as u32 }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn all_checksums_before_the_bound_come_in_order_whenever_the_disk_fills(
            rows in prop::collection::vec((0..i64::MAX, any::<u32>(), any::<u32>()), 0..9000),
            checksums in 2..5000_usize,
            full_at in 0..18_000_i64,
        ) {
            let directory = tempfile::tempdir().unwrap();
            let end = Revision::start_of(i64::MAX);
            let disk = ScratchDisk { directory: directory.path(), keep_free: 0 };
            let mut runs = Runs::new(Room { checksums, disk: Some(disk) }, end);
            let mut all = Vec::new();
            for (sub, (main, crc, len)) in (0..).zip(rows) {
                if sub == full_at {
                    prop_assert_eq!(runs.upper_bound(), end);
                    runs.room.disk = Some(ScratchDisk { keep_free: u64::MAX, ..disk });
                }
                let checksum = RowChecksum { at: Revision::new(main >> (crc % 64), sub), crc, len };
                all.push(checksum);
                if checksum.at < runs.upper_bound() {
                    runs.add(checksum);
                }
                prop_assert!(runs.sorter.records_in_memory() < checksums);
            }
            prop_assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
            all.retain(|it| it.at < runs.upper_bound());
            all.sort();
            let mut merged = Vec::new();
            runs.merge(|it| merged.push(it)).unwrap();
            prop_assert_eq!(merged, all);
        }
    }
}
