//! Sorts the checksums of rows by position, in bounded memory.
//!
//! When memory is full, its checksums are sorted and appended to a scratch file as a run, about 8
//! bytes for each. One merge then reads all runs. A full disk must not fail a hash: without space
//! for a run, the later half of the positions is left out, and the caller reads the rows again.
//!
//! The file is unlinked as soon as it is open, so the kernel frees it also after a crash.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

use bytes::{Buf, BufMut, BytesMut};
use metastore_domain::{Fault, Revision};
use prost::encoding::{decode_varint, encode_varint};

use crate::disk::unnamed;
use crate::disk::volume::free_bytes;

/// One write of the file, and the buffer of each run in the merge.
const IO_BYTES: usize = 32 << 10;
/// Three varints and the checksum.
const RECORD_BYTES_MAX: usize = 10 + 10 + 5 + 4;

/// The checksum of one row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RowChecksum {
    pub at: Revision,
    pub crc: u32,
    pub len: u32,
}

/// What a sort may use.
#[derive(Debug, Clone, Copy)]
pub(super) struct Room<'d> {
    /// The most checksums in memory. At least 2.
    pub checksums: usize,
    /// The directory of the scratch file, and the bytes of its volume that must stay free.
    pub disk: Option<(&'d Path, u64)>,
}

/// Collects checksums whose positions are before [`Self::before`].
pub(super) struct Runs<'d> {
    room: Room<'d>,
    before: Revision,
    memory: Vec<RowChecksum>,
    file: Option<File>,
    /// Where the runs are in the file.
    written: Vec<Range<u64>>,
}

type Source<'f> = Box<dyn Iterator<Item = io::Result<RowChecksum>> + 'f>;

impl<'d> Runs<'d> {
    pub(super) const fn new(room: Room<'d>, before: Revision) -> Self {
        Self { room, before, memory: Vec::new(), file: None, written: Vec::new() }
    }

    /// Positions from here on are left out. It falls when the disk takes no more runs.
    pub(super) const fn before(&self) -> Revision {
        self.before
    }

    pub(super) fn add(&mut self, checksum: RowChecksum) {
        self.memory.push(checksum);
        if self.memory.len() < self.room.checksums || self.spill().is_ok() {
            return;
        }
        self.room.disk = None;
        let half = self.memory.len() / 2;
        self.before = self.memory.select_nth_unstable_by_key(half, |it| it.at).1.at;
        self.memory.truncate(half);
    }

    /// Moves the checksums in memory to the file.
    fn spill(&mut self) -> io::Result<()> {
        let needed = (self.memory.len() * RECORD_BYTES_MAX) as u64;
        let disk =
            self.room.disk.filter(|(at, kept)| free_bytes(at).saturating_sub(*kept) > needed);
        let (directory, _) = disk.ok_or(ErrorKind::StorageFull)?;
        let file = match &mut self.file {
            Some(file) => file,
            None => self.file.insert(unnamed::create(directory)?),
        };
        self.memory.sort_unstable_by_key(|it| it.at);
        let start = self.written.last().map_or(0, |run| run.end);
        let (mut bytes, mut end, mut main) = (Vec::new(), start, 0);
        for piece in self.memory.chunks(IO_BYTES / RECORD_BYTES_MAX) {
            bytes.clear();
            for RowChecksum { at, crc, len } in piece {
                for number in [at.main.abs_diff(main), at.sub.unsigned_abs(), u64::from(*len)] {
                    encode_varint(number, &mut bytes);
                }
                bytes.put_u32(*crc);
                main = at.main;
            }
            file.write_all_at(&bytes, end)?;
            end += bytes.len() as u64;
        }
        self.written.push(start..end);
        self.memory.clear();
        Ok(())
    }

    /// Visits the checksums before [`Self::before`], in the order of their positions.
    pub(super) fn merge(mut self, mut visit: impl FnMut(RowChecksum)) -> Result<(), Fault> {
        let unreadable = |error: io::Error| {
            Fault::disk(format!("cannot read the scratch file of a hash: {error}"))
        };
        self.memory.sort_unstable_by_key(|it| it.at);
        let mut sources: Vec<Source<'_>> = vec![Box::new(self.memory.iter().copied().map(Ok))];
        if let Some(file) = &self.file {
            for left in self.written {
                let mut run = Run { file, left, bytes: BytesMut::new(), main: 0 };
                sources.push(Box::new(std::iter::from_fn(move || run.read().transpose())));
            }
        }
        let mut heads = BinaryHeap::new();
        for (number, source) in sources.iter_mut().enumerate() {
            let first = source.next().transpose().map_err(unreadable)?;
            heads.extend(first.map(|it| Reverse((it, number))));
        }
        while let Some(Reverse((checksum, number))) = heads.pop()
            && checksum.at < self.before
        {
            visit(checksum);
            let next = sources.get_mut(number).and_then(Iterator::next);
            heads.extend(next.transpose().map_err(unreadable)?.map(|it| Reverse((it, number))));
        }
        Ok(())
    }
}

/// The unread part of a run.
struct Run<'f> {
    file: &'f File,
    left: Range<u64>,
    bytes: BytesMut,
    /// The revision of the previous record. A record has only the difference to it.
    main: i64,
}

impl Run<'_> {
    fn read(&mut self) -> io::Result<Option<RowChecksum>> {
        if self.bytes.len() < RECORD_BYTES_MAX && !self.left.is_empty() {
            let (had, more) = (self.bytes.len(), self.left.end - self.left.start);
            let more = more.min(IO_BYTES as u64);
            self.bytes.resize(had + more as usize, 0);
            self.file.read_exact_at(self.bytes.split_at_mut(had).1, self.left.start)?;
            self.left.start += more;
        }
        if self.bytes.is_empty() {
            return Ok(None);
        }
        let mut number = || decode_varint(&mut self.bytes).map_err(io::Error::other);
        let (step, sub, len) = (number()?, number()?, number()?);
        let crc = self.bytes.try_get_u32().map_err(io::Error::other)?;
        self.main = self.main.wrapping_add_unsigned(step);
        let at = Revision::new(self.main, sub.cast_signed());
        Ok(Some(RowChecksum { at, crc, len: len as u32 }))
    }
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
            let mut runs = Runs::new(Room { checksums, disk: Some((directory.path(), 0)) }, end);
            let mut all = Vec::new();
            for (sub, (main, crc, len)) in (0..).zip(rows) {
                if sub == full_at {
                    prop_assert_eq!(runs.before(), end);
                    runs.room.disk = Some((directory.path(), u64::MAX));
                }
                let checksum = RowChecksum { at: Revision::new(main >> (crc % 64), sub), crc, len };
                all.push(checksum);
                if checksum.at < runs.before() {
                    runs.add(checksum);
                }
                prop_assert!(runs.memory.len() < checksums);
            }
            prop_assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
            all.retain(|it| it.at < runs.before());
            all.sort();
            let mut merged = Vec::new();
            runs.merge(|it| merged.push(it)).unwrap();
            prop_assert_eq!(merged, all);
        }
    }
}
