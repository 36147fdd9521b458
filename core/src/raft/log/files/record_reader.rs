//! Reads the records of one segment (a file of the raft log) from a given offset, until it finds no
//! further intact record.
//!
//! Segment files are reused, so a file may also contain stale records. Each record therefore
//! contains the segment's *salt*, a random number that is chosen for each use of the file, and the
//! checksum of the previous record.

use std::fs::File;
use std::io::{self, BufReader, ErrorKind, Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use super::record::{ALIGNMENT, Link, PAGE_BYTES, Record, RecordHead};

const BUFFER_BYTES: usize = 64 << 10;

/// An intact record, and its position in the segment.
#[derive(Debug)]
pub(super) struct FoundRecord {
    pub offset: u64,
    pub head: RecordHead,
    pub record: Record<'static>,
}

/// Reads records in order, with one record in memory at a time.
#[derive(Debug)]
pub(super) struct RecordReader {
    reader: BufReader<PositionedFile>,
    file_bytes: u64,
    /// Where the next record would be.
    offset: u64,
    salt: u64,
    /// The checksum of the record before `offset`; `None`: not known.
    previous_checksum: Option<u32>,
}

impl RecordReader {
    pub(super) fn new(file: &Arc<File>, offset: u64, salt: u64) -> io::Result<Self> {
        let file_bytes = file.metadata()?.len();
        Ok(Self {
            reader: buffered_reader(file, offset),
            file_bytes,
            offset,
            salt,
            previous_checksum: None,
        })
    }

    /// Requires the first record to be the successor of the record with the checksum `previous`.
    pub(super) fn after_checksum(self, previous: u32) -> Self {
        Self { previous_checksum: Some(previous), ..self }
    }

    pub(super) fn offset(&self) -> u64 {
        self.offset
    }

    /// Returns the next record, or `None` if no intact record follows. A record begins either
    /// directly after the previous record or at the next page boundary, so both offsets are tried.
    pub(super) fn next(&mut self) -> io::Result<Option<FoundRecord>> {
        let previous_end = self.offset;
        let next_page = self.offset.next_multiple_of(PAGE_BYTES);
        let mut found = self.read_at_offset()?;
        if found.is_none() && next_page > previous_end {
            let position = self.reader.stream_position()?;
            self.reader.seek_relative(next_page.cast_signed() - position.cast_signed())?;
            self.offset = next_page;
            found = self.read_at_offset()?;
        }
        if found.is_none() {
            self.offset = previous_end;
        }
        Ok(found)
    }

    /// Reads the record at `self.offset` and advances past it, if an intact record is there.
    fn read_at_offset(&mut self) -> io::Result<Option<FoundRecord>> {
        let mut bytes = [0; RecordHead::BYTES];
        if !fill(&mut self.reader, &mut bytes)? {
            return Ok(None);
        }
        let Some(head) = RecordHead::decode(&bytes).filter(|head| self.is_next(head)) else {
            return Ok(None);
        };
        let Some(content) = self.read_content(head.length)? else { return Ok(None) };
        let Some(record) = Record::decode(&bytes, content.into()) else { return Ok(None) };
        let offset = self.offset;
        self.offset = head.end(offset);
        self.previous_checksum = Some(head.checksum);
        Ok(Some(FoundRecord { offset, head, record }))
    }

    fn is_next(&self, head: &RecordHead) -> bool {
        let Link { previous, salt, .. } = head.link;
        salt == self.salt && self.previous_checksum.is_none_or(|expected| expected == previous)
    }

    /// Reads the content of a record, which follows its head, without the padding.
    fn read_content(&mut self, length: u64) -> io::Result<Option<Vec<u8>>> {
        // A damaged length may be any number, so no more is allocated than the file contains.
        let left = self.file_bytes.saturating_sub(self.offset);
        if length > left {
            return Ok(None);
        }
        let Ok(length) = usize::try_from(length) else { return Ok(None) };
        let mut content = vec![0; length.next_multiple_of(ALIGNMENT as usize)];
        let is_there = fill(&mut self.reader, &mut content)?;
        content.truncate(length);
        Ok(is_there.then_some(content))
    }
}

/// Describes the records that a crash has left after the last valid record of the log.
#[derive(Debug, Default)]
pub(super) struct Remains {
    /// The offset after the salt of the last leftover record, intact or torn. Overwriting the file
    /// with zeros up to this offset erases all leftover records.
    pub end: u64,
    /// The offset before which the intact leftover records state that the segment was durable (the
    /// largest [`Link::durable_end`]); 0 if none is intact.
    pub durable_end: u64,
}

/// Searches for leftover records from `offset` to the end of the file. It finds them by the salt,
/// which is in the head of each record.
pub(super) fn find_remains(file: &Arc<File>, offset: u64, salt: u64) -> io::Result<Remains> {
    let mut position = offset;
    let mut words = buffered_reader(file, offset);
    let mut word = [0; ALIGNMENT as usize];
    let mut remains = Remains::default();
    while fill(&mut words, &mut word)? {
        position += ALIGNMENT;
        if u64::from_be_bytes(word) == salt {
            // `position` is directly after the salt.
            remains.end = position;
            let record_start = position.saturating_sub(ALIGNMENT + RecordHead::SALT_AT);
            if let Some(intact) = RecordReader::new(file, record_start, salt)?.next()? {
                remains.durable_end = remains.durable_end.max(intact.head.link.durable_end);
            }
        }
    }
    Ok(remains)
}

/// Fills `bytes`. Returns `false` when the file ends before that.
pub(super) fn fill(reader: &mut impl Read, bytes: &mut [u8]) -> io::Result<bool> {
    match reader.read_exact(bytes) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(false),
        Err(error) => Err(error),
    }
}

fn buffered_reader(file: &Arc<File>, offset: u64) -> BufReader<PositionedFile> {
    BufReader::with_capacity(BUFFER_BYTES, PositionedFile { file: Arc::clone(file), offset })
}

/// Reads a file at a private offset. The file's own cursor is not used, because other readers share
/// it.
#[derive(Debug)]
struct PositionedFile {
    file: Arc<File>,
    offset: u64,
}

impl Seek for PositionedFile {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.offset = match to {
            SeekFrom::Start(offset) => offset,
            SeekFrom::Current(by) => self.offset.saturating_add_signed(by),
            SeekFrom::End(_) => return Err(ErrorKind::Unsupported.into()),
        };
        Ok(self.offset)
    }
}

impl Read for PositionedFile {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read_at(bytes, self.offset)?;
        self.offset += count as u64;
        Ok(count)
    }
}
