//! Encodes and decodes a segment, which is one file of the raft log: a header, then records.
//! Numbers are big endian, and checksums are CRC-32C.
//!
//! A record normally begins at the next multiple of 8 after the previous record. It begins at the
//! next page of 4096 bytes instead if it then spans fewer pages. This saves I/O, because a sync
//! writes whole pages, and most records are about one page long.
//!
//! | header | bytes |
//! |---|---|
//! | `metalog` and the number of the format: 2 if entries may be compressed, else 1 | 8 |
//! | number of the segment · salt | 8 + 8 |
//! | base: index and term of the entry before the first one | 8 + 8 |
//! | hard state when the segment was created: term, vote, commit | 8 + 8 + 8 |
//! | 1 when the log is reset here, 0 when it continues | 4 |
//! | checksum of all that | 4 |
//!
//! | record | bytes |
//! |---|---|
//! | checksum of all that follows, without the padding | 4 |
//! | checksum of the record before it, or of the header | 4 |
//! | salt of the segment | 8 |
//! | offset before which the segment was durable when this was written | 8 |
//! | length of what follows | 8 |
//! | 1 in the last record of a full segment, else 0 | 1 |
//! | hard state: term, vote, commit | 8 + 8 + 8 |
//! | index of the first entry, 0 when there is none | 8 |
//! | for each entry: term, kind (raft's `EntryType`, plus 128 if the data is compressed), length, data | 8 + 1 + 8 + … |

use std::borrow::Cow;

use bytes::{Buf, BufMut, Bytes};

use super::compression::{self, Compressor};
use crate::raft::log::interface::{HardState, LogEntry};
use crate::raft::log::terms::LogPosition;

const MAGIC: u64 = u64::from_be_bytes(*b"metalog\x01");
const MAGIC_COMPRESSED: u64 = u64::from_be_bytes(*b"metalog\x02");
/// Added to the kind of an entry whose data is compressed.
const COMPRESSED: u8 = 0x80;
/// Records begin at multiples of 8, so that a search for them can skip the other offsets.
pub const ALIGNMENT: u64 = 8;
/// The smallest piece that the kernel writes to a disk.
pub const PAGE_BYTES: u64 = 4096;
/// The largest number of raft's `EntryType`.
const KIND_MAX: u8 = 2;
/// Bytes of an entry before its data.
const ENTRY_PREFIX_BYTES: usize = 17;
/// Bytes of a record's content before its entries.
const CONTENT_PREFIX_BYTES: usize = 33;

/// The offset at which a record of `length` bytes begins when the one before it ends at `end`.
pub fn record_start(end: u64, length: u64) -> u64 {
    let pages = |at: u64| (at + length).div_ceil(PAGE_BYTES) - at / PAGE_BYTES;
    let next = end.next_multiple_of(PAGE_BYTES);
    if pages(next) < pages(end) { next } else { end }
}

/// The first bytes of a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    pub number: u64,
    /// A random number that every record of the segment repeats. Files are reused, and the salt
    /// distinguishes the current records from those of an earlier use.
    pub salt: u64,
    /// The entry before the first one.
    pub base: LogPosition,
    pub hard_state: HardState,
    /// Whether the log restarts here, so that all earlier segments are obsolete.
    pub resets: bool,
    /// Entries may be compressed.
    pub is_compressed: bool,
}

impl Header {
    pub const BYTES: usize = 72;

    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(Self::BYTES);
        let magic = if self.is_compressed { MAGIC_COMPRESSED } else { MAGIC };
        for number in [magic, self.number, self.salt, self.base.index, self.base.term] {
            bytes.put_u64(number);
        }
        put_hard_state(self.hard_state, &mut bytes);
        bytes.put_u32(self.resets.into());
        bytes.put_u32(crc32c::crc32c(&bytes));
        bytes
    }

    /// Returns `None` if the bytes are not a valid header.
    pub fn decode(bytes: &[u8; Self::BYTES]) -> Option<Self> {
        let (content, checksum) = bytes.split_last_chunk::<4>()?;
        let mut rest = content;
        let magic = rest.try_get_u64().ok()?;
        let is_ours = magic == MAGIC || magic == MAGIC_COMPRESSED;
        let header = Self {
            is_compressed: magic == MAGIC_COMPRESSED,
            number: rest.try_get_u64().ok()?,
            salt: rest.try_get_u64().ok()?,
            base: LogPosition { index: rest.try_get_u64().ok()?, term: rest.try_get_u64().ok()? },
            hard_state: take_hard_state(&mut rest)?,
            resets: flag(rest.try_get_u32().ok()?)?,
        };
        let is_whole = crc32c::crc32c(content).to_be_bytes() == *checksum;
        (is_ours && is_whole).then_some(header)
    }

    /// The checksum of the header. The first record repeats it.
    pub fn checksum(&self) -> u32 {
        self.encode().last_chunk().copied().map_or(0, u32::from_be_bytes)
    }
}

/// The first bytes of a record, which validate and delimit its content. A segment begins with a
/// [`Header`] instead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordHead {
    pub checksum: u32,
    pub link: Link,
    /// Length of the content.
    pub length: u64,
}

/// The fields that tie a record to its segment and to the previous record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Link {
    /// The checksum of the previous record. It prevents an old record that a crash left behind from
    /// being accepted as the successor of a new record.
    pub previous: u32,
    pub salt: u64,
    /// The segment was durable before this offset when the record was written.
    pub durable_end: u64,
}

impl RecordHead {
    pub const BYTES: usize = 32;
    /// The offset of the salt in the head.
    pub const SALT_AT: u64 = 8;

    pub fn decode(bytes: &[u8; Self::BYTES]) -> Option<Self> {
        let mut rest = bytes.as_slice();
        let checksum = rest.try_get_u32().ok()?;
        let link = Link {
            previous: rest.try_get_u32().ok()?,
            salt: rest.try_get_u64().ok()?,
            durable_end: rest.try_get_u64().ok()?,
        };
        Some(Self { checksum, link, length: rest.try_get_u64().ok()? })
    }

    /// The offset after the record and its padding, when the record begins at `offset`.
    pub fn end(&self, offset: u64) -> u64 {
        (offset + Self::BYTES as u64 + self.length).next_multiple_of(ALIGNMENT)
    }

    /// Overwrites the first bytes of `out`.
    fn put(&self, mut out: &mut [u8]) {
        out.put_u32(self.checksum);
        out.put_u32(self.link.previous);
        for number in [self.link.salt, self.link.durable_end, self.length] {
            out.put_u64(number);
        }
    }
}

/// What one append writes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record<'a> {
    /// Whether this record marks the segment as full, so that the log continues in the next
    /// segment.
    pub is_last: bool,
    pub hard_state: HardState,
    /// In order and without gaps.
    pub entries: Cow<'a, [LogEntry]>,
}

impl Record<'_> {
    /// The length of the content without compression.
    pub fn plain_length(&self) -> usize {
        let entries = self.entries.iter().map(|entry| ENTRY_PREFIX_BYTES + entry.data.len());
        CONTENT_PREFIX_BYTES + entries.sum::<usize>()
    }

    /// Returns the head of the record, and all bytes of the record, including the head and the
    /// padding.
    pub fn encode(
        &self,
        link: Link,
        mut compressor: Option<&mut Compressor>,
    ) -> (RecordHead, Vec<u8>) {
        // The capacity includes an extra page, because the caller may pad the last page with zeros.
        let mut bytes =
            Vec::with_capacity(RecordHead::BYTES + self.plain_length() + PAGE_BYTES as usize);
        bytes.put_bytes(0, RecordHead::BYTES);
        bytes.put_u8(self.is_last.into());
        put_hard_state(self.hard_state, &mut bytes);
        bytes.put_u64(self.entries.first().map_or(0, |entry| entry.index));
        let mut budget = compression::RECORD_BYTES_MAX;
        for entry in self.entries.iter() {
            let compressed =
                compressor.as_mut().and_then(|it| it.compress(&entry.data, &mut budget));
            let data = compressed.unwrap_or(&entry.data);
            bytes.put_u64(entry.term);
            bytes.put_u8(if compressed.is_some() { entry.kind | COMPRESSED } else { entry.kind });
            bytes.put_u64(data.len() as u64);
            bytes.put_slice(data);
        }
        let mut head =
            RecordHead { checksum: 0, link, length: (bytes.len() - RecordHead::BYTES) as u64 };
        head.put(&mut bytes);
        if let Some((checksum, rest)) = bytes.split_first_chunk_mut() {
            head.checksum = crc32c::crc32c(rest);
            *checksum = head.checksum.to_be_bytes();
        }
        bytes.resize(bytes.len().next_multiple_of(ALIGNMENT as usize), 0);
        (head, bytes)
    }

    /// Decodes a record from its head and its content, without the padding. Returns `None` if the
    /// checksum is wrong or the content is invalid.
    pub fn decode(head: &[u8; RecordHead::BYTES], content: Bytes) -> Option<Record<'static>> {
        let (checksum, rest) = head.split_first_chunk::<4>()?;
        let found = crc32c::crc32c_append(crc32c::crc32c(rest), &content);
        if found.to_be_bytes() != *checksum {
            return None;
        }
        let mut rest = content;
        let is_last = flag(rest.try_get_u8().ok()?.into())?;
        let hard_state = take_hard_state(&mut rest)?;
        let first = rest.try_get_u64().ok()?;
        let mut entries = Vec::new();
        let mut budget = compression::RECORD_BYTES_MAX;
        while rest.has_remaining() {
            let index = first.checked_add(entries.len() as u64)?;
            entries.push(take_entry(index, &mut rest, &mut budget)?);
        }
        // The index of the first entry is 0 exactly if there is none.
        let is_consistent = entries.is_empty() == (first == 0);
        is_consistent.then_some(Record { is_last, hard_state, entries: entries.into() })
    }
}

/// Decodes the next entry from `rest`. `budget` is the number of bytes that the record's entries
/// may still decompress to.
fn take_entry(index: u64, rest: &mut Bytes, budget: &mut usize) -> Option<LogEntry> {
    let term = rest.try_get_u64().ok()?;
    let kind_and_flag = rest.try_get_u8().ok()?;
    let kind = kind_and_flag & !COMPRESSED;
    if kind > KIND_MAX {
        return None;
    }
    let length = usize::try_from(rest.try_get_u64().ok()?).ok()?;
    if length > rest.len() {
        return None;
    }
    let stored = rest.split_to(length);
    let is_compressed = kind_and_flag != kind;
    let data = if is_compressed { compression::decompress(&stored, budget)? } else { stored };
    Some(LogEntry { index, term, kind, data })
}

fn put_hard_state(state: HardState, out: &mut Vec<u8>) {
    for number in [state.term, state.vote, state.commit] {
        out.put_u64(number);
    }
}

fn take_hard_state(rest: &mut impl Buf) -> Option<HardState> {
    let term = rest.try_get_u64().ok()?;
    let vote = rest.try_get_u64().ok()?;
    Some(HardState { term, vote, commit: rest.try_get_u64().ok()? })
}

fn flag(number: u32) -> Option<bool> {
    match number {
        0 => Some(false),
        1 => Some(true),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STATE: HardState = HardState { term: 7, vote: 8, commit: 9 };

    fn header() -> Header {
        let base = LogPosition { index: 3, term: 4 };
        Header { number: 1, salt: 2, base, hard_state: STATE, resets: true, is_compressed: true }
    }

    fn record(entries: Vec<LogEntry>) -> Record<'static> {
        Record { is_last: false, hard_state: STATE, entries: entries.into() }
    }

    fn entry(index: u64, data: &'static str) -> LogEntry {
        LogEntry { index, term: 7, kind: 0, data: Bytes::from_static(data.as_bytes()) }
    }

    fn decode(bytes: &[u8]) -> Option<Record<'static>> {
        let (bytes, content) = bytes.split_first_chunk()?;
        let length = usize::try_from(RecordHead::decode(bytes)?.length).ok()?;
        Record::decode(bytes, Bytes::copy_from_slice(content.get(..length)?))
    }

    #[test]
    fn a_record_touches_as_few_pages_as_it_can() {
        for (end, length, begins) in [
            (72, 400, 72),
            (72, 4024, 72),
            (72, 4032, 4096),
            (4000, 400, 4096),
            (4000, 4096, 4096),
            (4000, 8096, 4096),
            (8192, 5000, 8192),
        ] {
            assert_eq!(record_start(end, length), begins, "{length} bytes after {end}");
        }
    }

    #[test]
    fn a_header_comes_back_and_each_changed_byte_is_noticed() {
        let mut bytes: [u8; Header::BYTES] = header().encode().try_into().unwrap();
        assert_eq!(Header::decode(&bytes), Some(header()));
        assert!(bytes.ends_with(&header().checksum().to_be_bytes()));
        for offset in 0..bytes.len() {
            bytes[offset] ^= 4;
            assert_eq!(Header::decode(&bytes), None, "byte {offset}");
            bytes[offset] ^= 4;
        }
    }

    #[test]
    fn a_compressed_entry_has_the_bytes_of_the_manual() {
        let mut stored = vec![0, 0, 0, 0, 0, 0, 0, 7, 0x80, 0, 0, 0, 0, 0, 0, 0, 22, 0, 0, 8, 0];
        stored.extend([0x1f, b'x', 1, 0, 255, 255, 255, 255, 255, 255, 255, 0xee, 0x50]);
        stored.extend(b"xxxxx");
        let found = take_entry(5, &mut stored.into(), &mut 2048);
        assert_eq!(found, Some(LogEntry { data: vec![b'x'; 2048].into(), ..entry(5, "") }));
    }

    #[test]
    fn a_record_comes_back_and_each_changed_byte_is_noticed() {
        let link = Link { previous: 1, salt: 2, durable_end: 3 };
        let last = Record { is_last: true, ..record(vec![]) };
        let large = LogEntry { kind: 2, data: "six".repeat(1000).into(), ..entry(6, "") };
        let entries = vec![entry(5, "five"), large, entry(7, "")];
        for record in [last, record(vec![]), record(entries)] {
            let (head, mut bytes) = record.encode(link, Some(&mut Compressor::default()));
            assert!(bytes.len() < 200);
            assert_eq!(bytes.len() % 8, 0);
            assert_eq!(RecordHead::decode(bytes.first_chunk().unwrap()), Some(head));
            assert_eq!(decode(&bytes), Some(record));
            for offset in 0..RecordHead::BYTES + usize::try_from(head.length).unwrap() {
                bytes[offset] ^= 4;
                assert_eq!(decode(&bytes), None, "byte {offset}");
                bytes[offset] ^= 4;
            }
        }
    }
}
