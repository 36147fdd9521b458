//! Reads the end of etcd's write-ahead log, to find entries that its database lacks.
//!
//! A file is a sequence of frames, followed by zeros. A frame consists of a length word, a
//! [`Record`], and padding. The length word has 8 bytes and is little endian; if its highest bit is
//! set, its highest byte also gives the length of the padding. Each record contains the CRC-32C of
//! the data of all records up to and including itself.

use std::collections::BTreeSet;
use std::io::{self, Read};

use bytes::Bytes;
use prost::Message;

use super::members::IDS_MAX;

// The kinds of records.
const METADATA: i64 = 1;
const ENTRY: i64 = 2;
const HARD_STATE: i64 = 3;
/// The first record of a file. It carries the checksum over from the previous file.
const CHECKSUM: i64 = 4;
const SNAPSHOT: i64 = 5;

/// The kind of an entry that changes the members.
const CONF_CHANGE: i32 = 1;

// The kinds of a `ConfChange`.
const ADD_VOTER: i32 = 0;
const REMOVE: i32 = 1;
const ADD_LEARNER: i32 = 3;

const LENGTH_WORD_BYTES: u64 = 8;
/// The approximate memory that an entry takes in addition to its data.
const ENTRY_OVERHEAD_BYTES: usize = 128;
/// A longer record counts as damaged.
const RECORD_BYTES_MAX: u64 = 128 << 20;
/// No further entries are kept once they take this many bytes. A database that lacks more is far
/// behind its log.
const KEPT_BYTES_MAX: usize = 64 << 20;
/// A crash may leave whole sectors of a write unwritten, and they then read as zeros.
const SECTOR_BYTES: u64 = 512;

#[derive(Message)]
struct Record {
    #[prost(int64, tag = "1")]
    kind: i64,
    #[prost(uint32, tag = "2")]
    crc: u32,
    #[prost(bytes = "bytes", tag = "3")]
    data: Bytes,
}

#[derive(Message)]
pub struct Entry {
    /// 0 is a request, or the empty entry of a new leader. Other kinds change the members.
    #[prost(int32, tag = "1")]
    pub kind: i32,
    #[prost(uint64, tag = "3")]
    pub index: u64,
    #[prost(bytes = "bytes", tag = "4")]
    pub data: Bytes,
}

impl Entry {
    fn conf_change(&self) -> Option<ConfChange> {
        if self.kind != CONF_CHANGE {
            return None;
        }
        ConfChange::decode(self.data.clone()).ok()
    }
}

#[derive(Message)]
struct ConfChange {
    #[prost(int32, tag = "2")]
    kind: i32,
    #[prost(uint64, tag = "3")]
    member: u64,
}

/// Each file begins with the ids of its member.
#[derive(Clone, Copy, Message)]
pub struct Ids {
    #[prost(uint64, tag = "1")]
    pub member: u64,
    #[prost(uint64, tag = "2")]
    pub cluster: u64,
}

#[derive(Message)]
struct HardState {
    #[prost(uint64, tag = "3")]
    commit: u64,
}

#[derive(Message)]
struct Snapshot {
    #[prost(uint64, tag = "1")]
    index: u64,
}

/// The contents of a frame's length word, in bytes.
struct FrameLengths {
    record: u64,
    padding: u64,
}

impl FrameLengths {
    fn decode(word: u64) -> Self {
        let highest_byte = word >> 56;
        let is_padded = highest_byte & 0b1000_0000 != 0;
        let padding = if is_padded { highest_byte & 0b111 } else { 0 };
        Self { record: word & (u64::MAX >> 8), padding }
    }
}

/// The entries that follow the last one in the database.
#[derive(Debug, Default)]
pub struct Tail {
    /// The index of the last entry that the database includes.
    applied: u64,
    pub ids: Option<Ids>,
    /// The consecutive entries after `applied`. The list ends early at a gap in the log, or at 64
    /// MiB.
    pub entries: Vec<Entry>,
    /// The newest entry that the member knew to be committed.
    pub commit: u64,
    /// The newest entry that the member had.
    pub last: u64,
    /// The members that any entry after `applied` adds.
    pub added: BTreeSet<u64>,
    /// The members in `added` that a later entry removes again.
    pub removed: BTreeSet<u64>,
    /// The approximate memory that `entries` takes.
    bytes: usize,
    /// The checksum of the last record that was read; 0 before the first.
    crc: u32,
}

impl Tail {
    pub fn after(applied: u64) -> Self {
        Self { applied, ..Self::default() }
    }

    /// Reads the next file of the log. Only the last file may end in a torn write. An error states
    /// the byte offset of the record.
    pub fn read(&mut self, file: &mut dyn Read, is_last: bool) -> Result<(), String> {
        let mut offset = 0;
        loop {
            let record_error = |what: &str| format!("the record at byte {offset} {what}");
            let unreadable = |error: io::Error| record_error(&format!("cannot be read: {error}"));
            let head = read_up_to(file, LENGTH_WORD_BYTES).map_err(unreadable)?;
            // Fewer than 8 bytes mean the end of the file, as a word of zeros does.
            let word = head.try_into().map_or(0, u64::from_le_bytes);
            if word == 0 {
                return if offset == 0 && !is_last {
                    Err(record_error("is missing"))
                } else {
                    Ok(())
                };
            }
            let FrameLengths { record: len, padding } = FrameLengths::decode(word);
            if len > RECORD_BYTES_MAX {
                return Err(record_error("has an impossible length"));
            }
            let frame = Bytes::from(read_up_to(file, len + padding).map_err(unreadable)?);
            let is_whole = frame.len() as u64 == len + padding;
            if !is_whole {
                // The file ends inside the frame. In the last file, that is a torn write.
                return if is_last { Ok(()) } else { Err(record_error("is damaged")) };
            }
            let added = self.add_record(frame.slice(..len as usize));
            if added.is_none() {
                let is_torn = is_last && has_empty_sector(&frame, offset + LENGTH_WORD_BYTES);
                return if is_torn { Ok(()) } else { Err(record_error("is damaged")) };
            }
            offset += LENGTH_WORD_BYTES + len + padding;
        }
    }

    /// Returns `None` if the record is damaged.
    fn add_record(&mut self, record: Bytes) -> Option<()> {
        let Record { kind, crc, data } = Record::decode(record).ok()?;
        // The first record that is read continues the checksum of a file that was not read, so it
        // cannot be verified.
        let is_first = kind == CHECKSUM && self.crc == 0;
        if !is_first && crc32c::crc32c_append(self.crc, &data) != crc {
            return None;
        }
        self.crc = crc;
        match kind {
            METADATA => self.ids = Ids::decode(data).ok(),
            ENTRY => self.add_entry(Entry::decode(data).ok()?),
            HARD_STATE => self.commit = self.commit.max(HardState::decode(data).ok()?.commit),
            SNAPSHOT => self.commit = self.commit.max(Snapshot::decode(data).ok()?.index),
            _ => {}
        }
        Some(())
    }

    /// Updates `added` and `removed` if `entry` changes the members. To bound their memory, all
    /// changes are ignored once [`IDS_MAX`] members were added.
    fn note_members(&mut self, entry: &Entry) {
        if entry.index <= self.applied || self.added.len() >= IDS_MAX {
            return;
        }
        match entry.conf_change() {
            Some(ConfChange { kind: ADD_VOTER | ADD_LEARNER, member }) => {
                self.added.insert(member);
            }
            Some(ConfChange { kind: REMOVE, member }) if self.added.contains(&member) => {
                self.removed.insert(member);
            }
            _ => {}
        }
    }

    /// Adds an entry. As in Raft, it replaces the entry with the same index and all later entries.
    fn add_entry(&mut self, entry: Entry) {
        let memory_bytes = |entry: &Entry| entry.data.len() + ENTRY_OVERHEAD_BYTES;
        self.last = entry.index;
        self.note_members(&entry);
        while let Some(replaced) = self.entries.pop_if(|it| it.index >= entry.index) {
            self.bytes -= memory_bytes(&replaced);
        }
        let last_kept_index = self.entries.last().map_or(self.applied, |it| it.index);
        if entry.index.checked_sub(1) == Some(last_kept_index) && self.bytes < KEPT_BYTES_MAX {
            self.bytes += memory_bytes(&entry);
            self.entries.push(entry);
        }
    }
}

/// Reads `len` bytes, or fewer at the end of the file. Memory grows only as bytes arrive, so a
/// damaged length cannot cause a large allocation.
fn read_up_to(file: &mut dyn Read, len: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(len.min(4096) as usize);
    file.take(len).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Whether `frame`, which lies at `offset`, has only zeros in one of the sectors that it touches.
fn has_empty_sector(frame: &[u8], offset: u64) -> bool {
    let first_sector_bytes = (SECTOR_BYTES - offset % SECTOR_BYTES) as usize;
    let (first, rest) = frame.split_at(first_sector_bytes.min(frame.len()));
    let mut sectors = [first].into_iter().chain(rest.chunks(SECTOR_BYTES as usize));
    sectors.any(|sector| sector.iter().all(|byte| *byte == 0))
}
