//! The names of the objects below `<prefix>/<cluster id>/`.
//!
//! A backup consists of a *manifest* and the *pieces* into which its files are split. Between
//! backups, the raft log is stored in *segments*. A *timeline* is one history of the cluster: a
//! backup, and the segments and backups that follow it without a gap.
//!
//! The names contain the indexes, revisions and times of the objects. Retention and restores can
//! therefore select objects from a listing, without a private key.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::digest::sha256;

/// The directory of the manifests.
pub(crate) const BACKUPS: &str = "backups";
/// The directory of the pieces.
pub(crate) const FILES: &str = "files";
/// The directory of the segments.
pub(crate) const LOG: &str = "log";
/// The directory of the [`Heartbeat`] objects.
pub(crate) const HEARTBEATS: &str = "heartbeats";
/// The directory of the locks by which processes coordinate their use of the backups.
pub(crate) const LOCKS: &str = "locks";
/// The directory that records the restore tokens that were used.
pub(crate) const TOKENS: &str = "tokens";
/// The record of damage that was found since the last successful verification.
pub(crate) const DAMAGE: &str = "damage.json";
/// The record of the last successful verification.
pub(crate) const PROOF: &str = "proof.json";
/// The directory for new contents of those two records, if a bucket refuses to overwrite objects.
pub(crate) const VERSIONS: &str = "versions";

/// A 64-bit number that is written as 16 hexadecimal digits. Documents store it as a string,
/// because many JSON tools round large numbers.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(into = "String", try_from = "String")]
pub struct Id(pub u64);

impl Id {
    /// The id of the empty set of public keys, which an unencrypted backup has.
    pub const NO_RECIPIENTS: Self = Self(0);
    /// Stands for the checksum of a log entry if that checksum is not known.
    pub const UNKNOWN_CHECKSUM: Self = Self(0);
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl From<Id> for String {
    fn from(id: Id) -> Self {
        id.to_string()
    }
}

impl TryFrom<String> for Id {
    type Error = std::num::ParseIntError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        u64::from_str_radix(&text, 16).map(Self)
    }
}

/// Returns the id of the timeline that follows `newest`. The upper 32 bits are a counter. The lower
/// 32 bits are random, so that two members that start a timeline at the same time get different
/// ids.
pub fn next_timeline(newest: Option<Id>, random: u32) -> Id {
    let number = newest.map_or(0, |id| id.0 >> 32).saturating_add(1).min(u32::MAX.into());
    Id(number << 32 | u64::from(random))
}

/// Whether `random` is the random part that [`next_timeline`] has put into this id.
pub fn has_random_part(timeline: Id, random: u32) -> bool {
    timeline.0 as u32 == random
}

/// The fields in the name of a manifest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BackupName {
    pub timeline: Id,
    /// The last applied entry.
    pub index: u64,
    /// A time at which the store had this state: usually just after the checkpoint was made.
    pub unix_ms: i64,
    pub revision: i64,
    /// The set of public keys to which the files are encrypted, or 0 if they are not encrypted.
    pub recipients: Id,
    /// The member that uploaded the backup, or 0 if `metastore-sidecar backup` did.
    pub member: Id,
}

impl BackupName {
    pub fn path(&self) -> String {
        let Self { timeline, index, unix_ms, revision, recipients, member } = self;
        format!("{BACKUPS}/{timeline}-{index:020}-{unix_ms}-{revision}-{recipients}-{member}.json")
    }

    pub(crate) fn parse(path: &str) -> Option<Self> {
        let mut fields = Fields::of(path.strip_prefix(BACKUPS)?.strip_suffix(".json")?);
        let name = Self {
            timeline: fields.next_id()?,
            index: fields.next_number()?,
            unix_ms: fields.next_number()?,
            revision: fields.next_number()?,
            recipients: fields.next_id()?,
            member: fields.next_id()?,
        };
        (name.path() == path).then_some(name)
    }
}

/// Segments are spread over directories of this size. A file system can list only a whole
/// directory, and the end of the log must be found without listing all of the log.
const SEGMENTS_PER_DIRECTORY: u32 = 1000;

/// The fields in the name of a log segment. Within a timeline, these structs sort by `last`,
/// whereas their paths sort by `number`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct SegmentName {
    pub timeline: Id,
    /// The index of the last entry.
    pub last: u64,
    /// The index of the first entry. It is at least 1, and at most `last`.
    pub first: u64,
    /// The checksum of the entry before `first`, or 0 if that entry was not in the member's log.
    pub follows: Id,
    /// The checksum of the entry `last`.
    pub checksum: Id,
    /// The time of the first write, or 0 if the time of any write is missing or uncertain.
    pub first_ms: i64,
    /// The cluster had no later entry until this time.
    pub until_ms: i64,
    /// The store has at least this revision after the entry `last`.
    pub revision: i64,
    pub member: Id,
    /// The number of the preceding segment plus 1, or 0 if the log continues from a backup.
    pub number: u32,
}

impl SegmentName {
    /// Yields the directory of this segment, and then, without end, the directories that later
    /// segments of the timeline would use.
    pub(crate) fn directories(&self) -> impl Iterator<Item = String> + use<> {
        let timeline = self.timeline;
        let numbers = self.number / SEGMENTS_PER_DIRECTORY..;
        numbers.map(move |directory_number| format!("{LOG}/{timeline}/{directory_number:07}"))
    }

    pub fn path(&self) -> String {
        let Self { last, first, follows, checksum, first_ms, until_ms, revision, member, .. } =
            self;
        let directory = self.directories().next().unwrap_or_default();
        let number = self.number % SEGMENTS_PER_DIRECTORY;
        let range = format!("{number:03}-{last:020}-{first}-{follows}-{checksum}");
        format!("{directory}/{range}-{first_ms}-{until_ms}-{revision}-{member}")
    }

    pub(crate) fn parse(path: &str) -> Option<Self> {
        let mut fields = Fields::of(path.strip_prefix(LOG)?);
        let name = Self {
            timeline: fields.next_id()?,
            number: fields
                .next_number::<u32>()?
                .checked_mul(SEGMENTS_PER_DIRECTORY)?
                .checked_add(fields.next_number()?)?,
            last: fields.next_number()?,
            first: fields.next_number()?,
            follows: fields.next_id()?,
            checksum: fields.next_id()?,
            first_ms: fields.next_number()?,
            until_ms: fields.next_number()?,
            revision: fields.next_number()?,
            member: fields.next_id()?,
        };
        let is_range = (1..=name.last).contains(&name.first) && name.last < u64::MAX;
        (is_range && name.path() == path).then_some(name)
    }
}

/// The name of an empty object which states that the cluster had no write between the entry `index`
/// and the time `until_ms`. It lets a restore distinguish an idle cluster from a cluster whose
/// uploads have stopped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Heartbeat {
    pub timeline: Id,
    /// The last stored entry.
    pub index: u64,
    pub until_ms: i64,
    pub checksum: Id,
    pub member: Id,
}

impl Heartbeat {
    pub fn path(&self) -> String {
        let Self { timeline, index, until_ms, checksum, member } = self;
        format!("{HEARTBEATS}/{timeline}/{index:020}-{until_ms:015}-{checksum}-{member}")
    }

    pub(crate) fn parse(path: &str) -> Option<Self> {
        let mut fields = Fields::of(path.strip_prefix(HEARTBEATS)?);
        let name = Self {
            timeline: fields.next_id()?,
            index: fields.next_number()?,
            until_ms: fields.next_number()?,
            checksum: fields.next_id()?,
            member: fields.next_id()?,
        };
        (name.path() == path).then_some(name)
    }
}

/// The path of a piece of a file. Each set of recipients has its own directory, so a backup never
/// names a piece that is encrypted to other keys.
pub(crate) fn piece_path(recipients: Id, hash: &str) -> String {
    format!("{FILES}/{recipients}/{hash}")
}

/// A hash of the path of a piece. Sets store it instead of the path, which needs about eight times
/// the memory. The backups of a year may have hundreds of thousands of pieces.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PieceKey([u8; 16]);

impl PieceKey {
    pub(crate) fn new(recipients: Id, hash: &str) -> Self {
        Self::of(&piece_path(recipients, hash))
    }

    pub(crate) fn of(path: &str) -> Self {
        Self(sha256(&[path.as_bytes()]).first_chunk().copied().unwrap_or_default())
    }
}

/// Reads the fields of a name, which `/` and `-` separate, from left to right.
struct Fields<'a>(std::str::Split<'a, [char; 2]>);

impl<'a> Fields<'a> {
    fn of(text: &'a str) -> Self {
        Self(text.trim_start_matches('/').split(['/', '-']))
    }

    fn next_id(&mut self) -> Option<Id> {
        u64::from_str_radix(self.0.next()?, 16).ok().map(Id)
    }

    fn next_number<T: std::str::FromStr>(&mut self) -> Option<T> {
        self.0.next()?.parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BACKUP: &str = "backups/00000001000000aa-00000000000000000042-1772366400000-7-\
        0000000000000000-00000000000000bb.json";
    const SEGMENT: &str = "log/00000001000000aa/0000002/007-00000000000000000050-43-\
        00000000000000cc-00000000000000dd-1772366401000-1772366410000-15-00000000000000bb";

    #[test]
    fn names_of_format_1_are_read() {
        let backup = BackupName::parse(BACKUP).unwrap();
        assert_eq!((backup.index, backup.revision, backup.member), (42, 7, Id(0xbb)));
        let segment = SegmentName::parse(SEGMENT).unwrap();
        assert_eq!((segment.first, segment.last, segment.follows), (43, 50, Id(0xcc)));
        assert_eq!((segment.timeline, segment.number), (backup.timeline, 2007));
    }

    #[test]
    fn other_names_are_not_ours() {
        assert_eq!(BackupName::parse(&BACKUP.replace(".json", "-copy.json")), None);
        assert_eq!(BackupName::parse("backups/notes.json"), None);
        assert_eq!(SegmentName::parse(&SEGMENT.replace("-43-", "-51-")), None);
        assert_eq!(SegmentName::parse(&format!("{SEGMENT}.bak")), None);
    }

    #[test]
    fn a_later_timeline_sorts_later() {
        let first = next_timeline(None, u32::MAX);
        assert!(next_timeline(Some(first), 0) > first);
    }
}
