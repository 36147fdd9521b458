//! Encodes and decodes a log segment: an object that contains consecutive committed raft entries.
//!
//! The object has three parts:
//!
//! 1. The header contains a magic string, the format, and the id of the *recipients*, which are
//!    the public keys to which the body is encrypted. The id is 0 if the body is not encrypted.
//! 2. The body contains the term, time, revision, length and data of each entry.
//! 3. A SHA-256 hash ends the object.
//!
//! The hash also covers the name of the segment, so a renamed segment is detected. The name
//! contains the checksum of the preceding entry, so a segment cannot be appended to the log of
//! another history.

use bytes::{Buf, BufMut, Bytes};
use prost::Message;
use serde::{Deserialize, Serialize};

use super::digest::{HASH_BYTES, sha256, short_hash};
use super::keys::{Identities, Recipients};
use super::names::{Id, SegmentName};
use crate::clock::{CLOCK_TOLERANCE_MS, Reading, STEP_BACK_MS};
use crate::error::{Error, ErrorKind, Result};

/// The number of the backup format.
pub const FORMAT: u32 = 1;
/// A segment is closed when its entries have this size.
pub const SEGMENT_BYTES: u64 = 8 << 20;
const MAGIC: &[u8; 8] = b"metaslog";
/// The offset of the recipients' id in the header, after the magic string and the format.
const RECIPIENTS_AT: usize = MAGIC.len() + size_of::<u32>();
/// The size of an entry's term, time, revision and length.
const ENTRY_HEADER_BYTES: usize = 3 * size_of::<u64>() + size_of::<u32>();

/// An entry of the raft log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Entry {
    pub index: u64,
    pub term: u64,
    /// The leader's wall-clock time when it accepted the entry, or 0 if none was recorded.
    pub unix_ms: i64,
    /// The store's revision after the entry, or 0 if it is unknown.
    pub revision: i64,
    /// An `Envelope` of `command.proto`; empty in the first entry of a leader.
    pub data: Bytes,
}

impl Entry {
    /// Returns the entry's index and checksum.
    ///
    /// If the entry has data, the checksum identifies the whole history up to it, even if a
    /// recovery has caused terms to be reused. The data is unique, because it names the proposing
    /// process and contains a counter, so only logs with the same earlier entries can share it.
    pub fn position(&self) -> Position {
        let parts: [&[u8]; 3] = [&self.index.to_be_bytes(), &self.term.to_be_bytes(), &self.data];
        Position { index: self.index, checksum: Id(short_hash(&parts)) }
    }

    /// The size in a segment.
    pub fn bytes(&self) -> u64 {
        (ENTRY_HEADER_BYTES + self.data.len()) as u64
    }

    /// Whether a restore to a time must take this entry into account. Empty entries are ignored. So
    /// are membership changes that have no time, because a restore drops the members anyway.
    pub fn is_write(&self) -> bool {
        if self.data.is_empty() {
            return false;
        }
        let is_undated_member_change = self.unix_ms == 0 && self.envelope().change_member.is_some();
        !is_undated_member_change
    }

    /// The entry's time by the leader's clock, with the skew of the object store's clock.
    pub fn time(&self) -> Option<Reading> {
        if self.unix_ms == 0 {
            return None;
        }
        Some(Reading { unix_ms: self.unix_ms, skew_ms: self.envelope().skew_ms })
    }

    /// Data that cannot be decoded counts as a write without a skew.
    fn envelope(&self) -> Envelope {
        Envelope::decode(self.data.clone()).unwrap_or_default()
    }
}

/// The fields of an entry's data that backups read. The command is not decoded.
#[derive(Message)]
struct Envelope {
    #[prost(sint64, tag = "11")]
    skew_ms: i64,
    #[prost(bytes = "bytes", optional, tag = "24")]
    change_member: Option<Bytes>,
}

/// Identifies an entry. The checksum distinguishes entries of different histories at one index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    pub index: u64,
    /// 0: not known.
    pub checksum: Id,
}

impl Position {
    /// Whether `checksum` may belong to the same entry. An unknown checksum matches any other.
    pub fn agrees_with(&self, checksum: Id) -> bool {
        self.checksum == checksum
            || self.checksum == Id::UNKNOWN_CHECKSUM
            || checksum == Id::UNKNOWN_CHECKSUM
    }
}

/// A segment that is about to be uploaded.
#[derive(Clone, Debug, Default)]
pub struct Segment {
    pub timeline: Id,
    pub member: Id,
    /// See [`SegmentName::number`].
    pub number: u32,
    /// The entry before the first one.
    pub follows: Position,
    /// The cluster had no later entry until this time; 0: not known.
    pub until_ms: i64,
    pub entries: Vec<Entry>,
}

impl Segment {
    /// Computes the segment's name. `store_ms` is the object store's current time, if it is known.
    pub(crate) fn name(&self, store_ms: Option<i64>) -> Result<SegmentName> {
        let mut indexes = self.entries.iter().zip(self.follows.index.saturating_add(1)..);
        let is_consecutive = indexes.all(|(entry, index)| entry.index == index);
        let (first, last) = match (self.entries.first(), self.entries.last()) {
            (Some(first), Some(last)) if is_consecutive => (first, last),
            _ => return Err(Error::usage("a log segment needs consecutive entries")),
        };

        // In a name, 0 means that a time is unknown, and no time may be negative.
        let write_times = self.write_times(store_ms);
        let first_write_ms = first_if_all_are_certain(&write_times).unwrap_or(0);
        let last_write_ms = write_times.last().copied().flatten().map_or(0, Reading::earliest_ms);
        Ok(SegmentName {
            timeline: self.timeline,
            last: last.index,
            first: first.index,
            follows: self.follows.checksum,
            checksum: last.position().checksum,
            first_ms: first_write_ms.max(0),
            until_ms: self.until_ms.max(last_write_ms).max(0),
            revision: self.entries.iter().map(|entry| entry.revision).fold(0, i64::max),
            member: self.member,
            number: self.number,
        })
    }

    /// The time of each write. A write that is dated more than [`STEP_BACK_MS`] after `store_ms`
    /// was dated by a wrong clock, and is treated as having no time.
    fn write_times(&self, store_ms: Option<i64>) -> Vec<Option<Reading>> {
        let plausible_until_ms = store_ms.map_or(i64::MAX, |it| it.saturating_add(STEP_BACK_MS));
        let is_plausible = |time: &Reading| time.earliest_ms() <= plausible_until_ms;
        let writes = self.entries.iter().filter(|it| it.is_write());
        writes.map(|write| write.time().filter(is_plausible)).collect()
    }

    /// Returns the header, the body and the hash of the object. `path` is the segment's path,
    /// beginning with the cluster's directory.
    pub(crate) fn encode(self, path: &str, recipients: &Recipients) -> Result<Vec<Bytes>> {
        let size = self.entries.iter().map(|entry| ENTRY_HEADER_BYTES + entry.data.len()).sum();
        let mut body = Vec::with_capacity(size);
        for entry in self.entries {
            let length = u32::try_from(entry.data.len());
            body.put_u64(entry.term);
            body.put_i64(entry.unix_ms);
            body.put_i64(entry.revision);
            body.put_u32(length.map_err(|_| Error::usage("a log entry has more than 4 GiB"))?);
            body.put_slice(&entry.data);
        }
        let body = recipients.encrypt(body)?;
        let mut header = MAGIC.to_vec();
        header.put_u32(FORMAT);
        header.put_u64(recipients.id().0);
        let hash = sha256(&[path.as_bytes(), &header, &body]);
        Ok(vec![header.into(), body.into(), hash.to_vec().into()])
    }
}

/// Returns the first of `times`. Returns `None` if a write has no time, if the leader's and the
/// object store's clocks disagreed, or if the times go backwards by more than the tolerance.
fn first_if_all_are_certain(times: &[Option<Reading>]) -> Option<i64> {
    let certain = times.iter().map(|time| time.filter(|it| it.skew_ms == 0).map(|it| it.unix_ms));
    let times: Vec<_> = certain.collect::<Option<_>>()?;
    let never_goes_back = times.is_sorted_by(|a, b| a.saturating_sub(*b) <= CLOCK_TOLERANCE_MS);
    if never_goes_back { times.first().copied() } else { None }
}

pub(crate) fn newer_format_error(path: &str, format: u32) -> Error {
    let message = format!(
        "{path} has backup format {format}, which this release does not read: use the release \
        that wrote it"
    );
    Error::new(ErrorKind::Damaged, message)
}

/// Whether a stored segment is unencrypted: the id of the recipients in its header is 0.
pub(crate) fn is_plain(bytes: &[u8]) -> bool {
    bytes.get(RECIPIENTS_AT..).is_some_and(|it| it.starts_with(&[0; 8]))
}

/// Verifies a stored segment and returns its entries. `path` is as for [`Segment::encode`].
pub(crate) fn decode(
    path: &str,
    name: &SegmentName,
    mut bytes: Bytes,
    identities: &Identities,
) -> Result<Vec<Entry>> {
    let hash = bytes.split_off(bytes.len().saturating_sub(HASH_BYTES));
    if !bytes.starts_with(MAGIC) || hash != sha256(&[path.as_bytes(), &bytes]).as_slice() {
        return Err(Error::damaged(path, "its checksum is wrong"));
    }
    bytes.advance(MAGIC.len());
    let truncated = || Error::damaged(path, "it ends too early");
    match bytes.try_get_u32().map_err(|_| truncated())? {
        FORMAT => {}
        format => return Err(newer_format_error(path, format)),
    }
    let recipients = bytes.try_get_u64().map_err(|_| truncated())?;
    if recipients != 0 {
        bytes = identities.decrypt(path, &bytes)?.into();
    }

    let entries = (name.first..=name.last).map(|index| take_entry(index, &mut bytes));
    let entries: Vec<_> = entries.collect::<Option<_>>().ok_or_else(truncated)?;
    if !bytes.is_empty() || entries.last().map(|it| it.position().checksum) != Some(name.checksum) {
        return Err(Error::damaged(path, "its entries are not those of its name"));
    }
    Ok(entries)
}

fn take_entry(index: u64, bytes: &mut Bytes) -> Option<Entry> {
    let term = bytes.try_get_u64().ok()?;
    let unix_ms = bytes.try_get_i64().ok()?;
    let revision = bytes.try_get_i64().ok()?;
    let length = usize::try_from(bytes.try_get_u32().ok()?).ok()?;
    if length > bytes.len() {
        return None;
    }
    let data = bytes.split_to(length);
    Some(Entry { index, term, unix_ms, revision, data })
}

#[cfg(test)]
mod tests {
    use super::super::keys::generate;
    use super::*;

    fn segment() -> Segment {
        let entry = |index| Entry {
            index,
            term: 2,
            unix_ms: 1000,
            revision: 7,
            data: Bytes::from_static(b"a secret value"),
        };
        Segment {
            follows: entry(4).position(),
            entries: vec![entry(5), entry(6)],
            ..Default::default()
        }
    }

    #[test]
    fn each_flipped_bit_each_cut_and_another_name_are_found() {
        let name = segment().name(None).unwrap();
        let bytes = segment().encode("a", &Recipients::default()).unwrap().concat();
        let read = |path, bytes: &[u8]| {
            decode(path, &name, Bytes::copy_from_slice(bytes), &Identities::default())
        };
        assert_eq!(read("a", &bytes).unwrap(), segment().entries);
        assert!(read("b", &bytes).is_err());
        for at in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 4;
            assert!(read("a", &flipped).is_err() && read("a", &bytes[..at]).is_err(), "{at}");
        }
    }

    #[test]
    fn an_encrypted_segment_shows_no_data() {
        let (recipients, identities) = generate();
        let bytes = segment().encode("a", &recipients).unwrap().concat();
        assert!(!bytes.windows(6).any(|window| window == b"secret"));
        let entries = decode("a", &segment().name(None).unwrap(), bytes.into(), &identities);
        assert_eq!(entries.unwrap(), segment().entries);
    }

    #[test]
    fn entries_with_a_gap_make_no_segment() {
        let mut segment = segment();
        segment.entries.remove(0);
        assert!(segment.name(None).is_err());
    }
}
