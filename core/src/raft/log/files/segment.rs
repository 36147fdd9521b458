//! One segment (file) of the raft log: a header, followed by checksummed records. The segment ends
//! where no intact record follows. A file may be a reused *spare* file, with stale data after that
//! point.
//!
//! Of the pages that were written after the last sync, a crash may keep any subset. So a segment
//! may end in a torn record, followed by intact records that are not part of the log.
//! [`Segment::erase_torn_end`] distinguishes this case from disk damage.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use metastore_domain::Fault;

use super::compression::Compressor;
use super::record::{Header, Link, PAGE_BYTES, Record, RecordHead, record_start};
use super::record_reader::{FoundRecord, RecordReader, Remains, fill, find_remains};
use super::syncer::Synced;
use crate::disk::faults::{self, io_fault};

/// Bytes that are copied or erased with one system call.
const COPY_BYTES: usize = 1 << 20;

static WRITTEN_BYTES: AtomicU64 = AtomicU64::new(0);

/// Bytes of the records that this process has appended.
pub fn written_bytes() -> u64 {
    WRITTEN_BYTES.load(Ordering::Relaxed)
}

#[derive(Debug)]
pub(super) struct Segment {
    path: PathBuf,
    /// The open file, if this segment is being written. Other segments are closed, because a long
    /// log has thousands of them.
    file: Option<Arc<File>>,
    header: Header,
    /// The offset after the last record.
    end: u64,
    /// Bytes that compression has saved.
    saved_bytes: u64,
    /// Whether the next record begins on a new page.
    is_page_ended: bool,
    /// The checksum of the last record, or of the header. The next record repeats it.
    last_checksum: u32,
    /// All bytes before this offset are durable.
    durable_end: u64,
    /// The lowest index of any entry in the segment, or `u64::MAX` if there is none. It may be
    /// below the index of the first entry, because a later record can replace earlier entries.
    lowest_entry: u64,
    /// The size of the file when it was opened, or after the last [`Self::preallocate`].
    allocated_bytes: u64,
}

impl Segment {
    /// Writes `header` to the file at `path`, which may be a spare file with old records.
    pub(super) fn create(path: &Path, header: Header) -> Result<Self, Fault> {
        let mut options = OpenOptions::new();
        let file = options.read(true).write(true).create(true).truncate(false).open(path);
        let file = file.map_err(|error| io_fault(path, "open", &error))?;
        let segment = Self::new(path, file, header)?;
        segment.write_pages(header.encode(), 0)?;
        Ok(segment)
    }

    /// Opens a segment and reads its header. [`Self::read_all`] must follow before records are
    /// appended.
    pub(super) fn open(path: &Path) -> Result<Self, Fault> {
        let file = OpenOptions::new().read(true).write(true).open(path);
        let file = file.map_err(|error| io_fault(path, "open", &error))?;
        let mut bytes = [0; Header::BYTES];
        fill(&mut &file, &mut bytes).map_err(|error| io_fault(path, "read", &error))?;
        let header = Header::decode(&bytes);
        let header = header.ok_or_else(|| damaged(path, 0, "the header is damaged"))?;
        Self::new(path, file, header).map(Self::closed)
    }

    fn new(path: &Path, file: File, header: Header) -> Result<Self, Fault> {
        let allocated_bytes =
            file.metadata().map_err(|error| io_fault(path, "read", &error))?.len();
        Ok(Self {
            path: path.to_path_buf(),
            file: Some(Arc::new(file)),
            header,
            end: Header::BYTES as u64,
            saved_bytes: 0,
            is_page_ended: false,
            last_checksum: header.checksum(),
            durable_end: Header::BYTES as u64,
            lowest_entry: u64::MAX,
            allocated_bytes,
        })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Records that its file was renamed.
    pub(super) fn set_path(&mut self, path: PathBuf) {
        self.path = path;
    }

    /// The same segment without an open file. Each read then opens it.
    pub(super) fn closed(self) -> Self {
        Self { file: None, ..self }
    }

    pub(super) fn file(&self) -> Result<Arc<File>, Fault> {
        if let Some(file) = &self.file {
            return Ok(Arc::clone(file));
        }
        let opened = OpenOptions::new().read(true).write(true).open(&self.path);
        opened.map(Arc::new).map_err(|error| io_fault(&self.path, "open", &error))
    }

    pub(super) fn header(&self) -> &Header {
        &self.header
    }

    pub(super) fn lowest_entry(&self) -> u64 {
        self.lowest_entry
    }

    pub(super) fn end(&self) -> u64 {
        self.end
    }

    /// About where the last record would end without compression.
    pub(super) fn plain_end(&self) -> u64 {
        self.end + self.saved_bytes
    }

    /// The size of the file.
    pub(super) fn bytes(&self) -> u64 {
        self.end.max(self.allocated_bytes)
    }

    pub(super) fn is_durable(&self) -> bool {
        self.durable_end == self.end
    }

    /// Reads every record at startup, and calls `visit` with each record and its offset. Returns
    /// whether the segment is marked as full. It then rewrites and syncs the records that may not
    /// be on disk, so all records are durable on return.
    pub(super) fn read_all(
        &mut self,
        visit: &mut dyn FnMut(u64, &Record<'_>) -> Result<(), String>,
    ) -> Result<bool, Fault> {
        let file = self.file()?;
        self.file = Some(Arc::clone(&file));
        let mut reader = self.reader(self.end)?.after_checksum(self.last_checksum);
        let mut is_full = false;
        // The newest record tells how much of the file is known to have been synced.
        let mut known_durable_end = self.end;
        while !is_full
            && let Some(FoundRecord { offset, head, record }) = self.read_next(&mut reader)?
        {
            visit(offset, &record).map_err(|why| self.damaged(offset, &why))?;
            self.advance(offset, &head, &record);
            is_full = record.is_last;
            known_durable_end = head.link.durable_end;
        }
        let synced = self.rewrite_from(&file, known_durable_end).and_then(|()| file.sync_data());
        synced.map_err(|error| io_fault(&self.path, "sync", &error))?;
        self.durable_end = self.end;
        Ok(is_full)
    }

    /// Writes the records from offset `from` on a second time.
    ///
    /// After a failed sync, these records may exist only in the page cache: the kernel marks the
    /// pages as clean although they are not on disk, and later syncs skip them. Rewriting the pages
    /// makes the next sync write them.
    fn rewrite_from(&self, file: &File, mut from: u64) -> io::Result<()> {
        let mut buffer = vec![0; COPY_BYTES];
        while from < self.end {
            let count = usize::try_from(self.end - from).unwrap_or(usize::MAX).min(COPY_BYTES);
            let (bytes, _) = buffer.split_at_mut(count);
            file.read_exact_at(bytes, from)?;
            file.write_all_at(bytes, from)?;
            from += count as u64;
        }
        Ok(())
    }

    /// Erases what a crash left after the last valid record. Returns a fault instead if a leftover
    /// record shows that the broken record was durable, because then the disk has damaged it.
    ///
    /// If the leftovers stayed, a second crash could revive an old record. A new record at the same
    /// offset may have the same bytes, and the first half of the new record could then combine with
    /// the second half of the old one.
    pub(super) fn erase_torn_end(&self) -> Result<(), Fault> {
        let remains = self.remains()?;
        if remains.durable_end > self.end {
            return Err(self.damaged(self.end, "a record is damaged, and newer ones are behind it"));
        }
        let has_leftovers = remains.end != 0;
        if !has_leftovers {
            return Ok(());
        }
        let file = self.file()?;
        let erased = self.erase_until(&file, remains.end).and_then(|()| file.sync_data());
        erased.map_err(|error| io_fault(&self.path, "write", &error))
    }

    /// Whether a segment whose records were not read yet has no intact record at any offset.
    pub(super) fn is_empty(&self) -> Result<bool, Fault> {
        // The `durable_end` of an intact record is never 0, because it includes the header.
        Ok(self.remains()?.durable_end == 0)
    }

    fn remains(&self) -> Result<Remains, Fault> {
        let found = find_remains(&self.file()?, self.end, self.header.salt);
        found.map_err(|error| io_fault(&self.path, "read", &error))
    }

    /// Writes zeros from the end of the records up to the offset `to`.
    fn erase_until(&self, file: &File, to: u64) -> io::Result<()> {
        let zeros = vec![0; COPY_BYTES];
        for from in (self.end..to).step_by(COPY_BYTES) {
            let count = usize::try_from(to - from).unwrap_or(COPY_BYTES).min(COPY_BYTES);
            let (bytes, _) = zeros.split_at(count);
            file.write_all_at(bytes, from)?;
        }
        Ok(())
    }

    /// A reader of the records from `offset` on, for [`Self::read_next`].
    pub(super) fn reader(&self, offset: u64) -> Result<RecordReader, Fault> {
        let reader = RecordReader::new(&self.file()?, offset, self.header.salt);
        reader.map_err(|error| io_fault(&self.path, "read", &error))
    }

    /// The next whole record; `None` where there is none.
    pub(super) fn read_next(
        &self,
        reader: &mut RecordReader,
    ) -> Result<Option<FoundRecord>, Fault> {
        reader.next().map_err(|error| io_fault(&self.path, "read", &error))
    }

    pub(super) fn damaged(&self, offset: u64, why: &str) -> Fault {
        damaged(&self.path, offset, why)
    }

    /// Lets the next record begin on a new page.
    pub(super) fn end_page(&mut self) {
        self.is_page_ended = true;
    }

    /// Appends all records of `source`, and syncs them. This file must not become part of the log
    /// before the call returns, because each copied record claims that the previous records are
    /// already durable.
    pub(super) fn copy_records(&mut self, source: &Self) -> Result<(), Fault> {
        let mut reader = source.reader(Header::BYTES as u64)?;
        while reader.offset() < source.end {
            let Some(found) = source.read_next(&mut reader)? else {
                return Err(source.damaged(reader.offset(), "a record is damaged"));
            };
            self.append(&found.record, &mut Compressor::default())?;
            self.durable_end = self.end;
        }
        self.file()?.sync_all().map_err(|error| io_fault(&self.path, "sync", &error))
    }

    /// Writes a record after the last one, and returns its offset.
    pub(super) fn append(
        &mut self,
        record: &Record<'_>,
        compressor: &mut Compressor,
    ) -> Result<u64, Fault> {
        let link = Link {
            previous: self.last_checksum,
            salt: self.header.salt,
            durable_end: self.durable_end,
        };
        let (head, bytes) = record.encode(link, self.header.is_compressed.then_some(compressor));
        let len = bytes.len() as u64;
        let offset = if self.is_page_ended {
            self.end.next_multiple_of(PAGE_BYTES)
        } else {
            record_start(self.end, len)
        };
        self.is_page_ended = false;
        self.write_pages(bytes, offset)?;
        WRITTEN_BYTES.fetch_add(len, Ordering::Relaxed);
        self.advance(offset, &head, record);
        Ok(offset)
    }

    /// Writes `bytes` at `offset`. If they end in a page that no earlier write has touched, pads
    /// that page with zeros, without extending the file. For a partial page of a spare file, the
    /// kernel would first have to read the page from the disk.
    fn write_pages(&self, mut bytes: Vec<u8>, offset: u64) -> Result<(), Fault> {
        let end = offset + bytes.len() as u64;
        let ends_in_new_page = offset.next_multiple_of(PAGE_BYTES) < end;
        if ends_in_new_page {
            let page_end = end.next_multiple_of(PAGE_BYTES).min(self.allocated_bytes);
            bytes.resize((page_end.max(end) - offset) as usize, 0);
        }
        let written = self.file()?.write_all_at(&bytes, offset);
        written.map_err(|error| io_fault(&self.path, "write", &error))
    }

    /// Extends the file with up to `bytes_max` zeros, if the records have reached its end. The file
    /// does not grow beyond its expected final size. `full_at` is the uncompressed size at which
    /// the segment is full. Errors, such as a full disk, are ignored, because this is only an
    /// optimization.
    pub(super) fn preallocate(&mut self, bytes_max: u64, full_at: u64) {
        if self.allocated_bytes > self.end {
            return;
        }
        // The remaining uncompressed bytes, scaled by the compression ratio so far.
        let expected = full_at.saturating_sub(self.plain_end()) * self.end / self.plain_end();
        let bytes = expected.min(bytes_max);
        let zeros = vec![0; bytes as usize];
        if self.file().is_ok_and(|file| file.write_all_at(&zeros, self.end).is_ok()) {
            self.allocated_bytes = self.end + bytes;
        }
    }

    /// Moves the end of the segment past a record that was read or written.
    fn advance(&mut self, offset: u64, head: &RecordHead, record: &Record<'_>) {
        self.end = head.end(offset);
        self.saved_bytes += (record.plain_length() as u64).saturating_sub(head.length);
        self.last_checksum = head.checksum;
        let first = record.entries.first().map_or(u64::MAX, |entry| entry.index);
        self.lowest_entry = self.lowest_entry.min(first);
    }

    /// Records the result of a sync of this segment.
    pub(super) fn record_sync(&mut self, done: Synced) -> Result<(), Fault> {
        done.result.map_err(|error| io_fault(&self.path, "sync", &error))?;
        self.durable_end = done.end;
        Ok(())
    }
}

fn damaged(path: &Path, offset: u64, why: &str) -> Fault {
    faults::damaged(format!("{}: damaged at byte {offset}: {why}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::log::interface::{HardState, LogEntry};
    use crate::raft::log::terms::LogPosition;

    #[test]
    fn a_page_of_a_spare_file_is_written_whole_and_the_file_does_not_grow() {
        const OLD: u8 = 0xff;
        const PAGE: usize = PAGE_BYTES as usize;
        const SPARE_BYTES: usize = 3 * PAGE - 8;
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("1.spare");
        std::fs::write(&path, [OLD; SPARE_BYTES]).unwrap();
        let hard_state = HardState { term: 1, vote: 0, commit: 1 };
        let base = LogPosition { index: 1, term: 1 };
        let header =
            Header { number: 1, salt: 7, base, hard_state, resets: false, is_compressed: false };
        let first_old_byte = || {
            let bytes = std::fs::read(&path).unwrap();
            assert_eq!(bytes.len(), SPARE_BYTES);
            bytes.iter().rposition(|byte| *byte != OLD).unwrap() + 1
        };
        let mut segment = Segment::create(&path, header).unwrap();
        assert_eq!(first_old_byte(), PAGE);
        for (index, expected) in [(2, PAGE), (3, 2 * PAGE), (4, SPARE_BYTES)] {
            let entry = LogEntry { index, term: 1, kind: 0, data: vec![1; PAGE * 2 / 3].into() };
            let record = Record { is_last: false, hard_state, entries: vec![entry].into() };
            segment.append(&record, &mut Compressor::default()).unwrap();
            assert_eq!(first_old_byte(), expected);
        }
    }
}
