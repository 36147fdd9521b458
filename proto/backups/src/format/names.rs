//! The names of objects below `<prefix>/<cluster id>/`.
//!
//! Names carry all that retention and the plan of a restore need. So both work from a listing,
//! and without a key.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::digest::sha256;

pub(crate) const BACKUPS: &str = "backups";
pub(crate) const FILES: &str = "files";
pub(crate) const LOG: &str = "log";
pub(crate) const HEARTBEATS: &str = "heartbeats";
pub(crate) const LOCKS: &str = "locks";
pub(crate) const TOKENS: &str = "tokens";
pub(crate) const DAMAGE: &str = "damage.json";
pub(crate) const PROOF: &str = "proof.json";
pub(crate) const VERSIONS: &str = "versions";

/// A number that names and documents have as 16 hexadecimal digits: tools round JSON's numbers.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(into = "String", try_from = "String")]
pub struct Id(pub u64);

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

/// The id of the timeline that follows `newest`. The upper half counts. The lower half is random,
/// so that two members that start a timeline at once do not share it.
pub fn next_timeline(newest: Option<Id>, random: u32) -> Id {
    let number = newest.map_or(0, |id| id.0 >> 32).saturating_add(1).min(u32::MAX.into());
    Id(number << 32 | u64::from(random))
}

/// Whether [`next_timeline`] has made this id with `random`.
pub fn is_started_with(timeline: Id, random: u32) -> bool {
    timeline.0 as u32 == random
}

/// What the name of a manifest says.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BackupName {
    /// A timeline is a history without a gap: a backup, and the log and backups that follow it.
    pub timeline: Id,
    /// The last applied entry.
    pub index: u64,
    /// A time at which the store had this state: usually just after the checkpoint was made.
    pub unix_ms: i64,
    pub revision: i64,
    /// The set of recipients to which the files are encrypted; 0: they are not encrypted.
    pub recipients: Id,
    /// The member that uploaded it; 0: the command `backup`.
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
            timeline: fields.id()?,
            index: fields.number()?,
            unix_ms: fields.number()?,
            revision: fields.number()?,
            recipients: fields.id()?,
            member: fields.id()?,
        };
        (name.path() == path).then_some(name)
    }
}

/// Segments in one directory. A file system lists only whole directories.
const SEGMENTS_PER_DIRECTORY: u32 = 1000;

/// What the name of a log segment says. Values sort by their last index, and paths by `number`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct SegmentName {
    pub timeline: Id,
    pub last: u64,
    /// At least 1, and at most `last`.
    pub first: u64,
    /// The checksum of the entry before `first`; 0: the member did not have that entry.
    pub follows: Id,
    /// The checksum of the entry `last`.
    pub checksum: Id,
    /// The time of the first entry with data; 0: an entry has no time, or an uncertain one.
    pub first_ms: i64,
    /// The cluster had no later entry until this time.
    pub until_ms: i64,
    /// The store has at least this revision after the entry `last`.
    pub revision: i64,
    pub member: Id,
    /// One more than that of the segment that it follows; 0 after a backup.
    pub number: u32,
}

impl SegmentName {
    /// The directory of this segment, and those after it.
    pub(crate) fn directories(&self) -> impl Iterator<Item = String> + use<> {
        let timeline = self.timeline;
        let numbers = self.number / SEGMENTS_PER_DIRECTORY..;
        numbers.map(move |thousands| format!("{LOG}/{timeline}/{thousands:07}"))
    }

    pub fn path(&self) -> String {
        let Self { last, first, follows, checksum, first_ms, until_ms, .. } = self;
        let Self { revision, member, .. } = self;
        let directory = self.directories().next().unwrap_or_default();
        let number = self.number % SEGMENTS_PER_DIRECTORY;
        let range = format!("{number:03}-{last:020}-{first}-{follows}-{checksum}");
        format!("{directory}/{range}-{first_ms}-{until_ms}-{revision}-{member}")
    }

    pub(crate) fn parse(path: &str) -> Option<Self> {
        let mut fields = Fields::of(path.strip_prefix(LOG)?);
        let name = Self {
            timeline: fields.id()?,
            number: fields
                .number::<u32>()?
                .checked_mul(SEGMENTS_PER_DIRECTORY)?
                .checked_add(fields.number()?)?,
            last: fields.number()?,
            first: fields.number()?,
            follows: fields.id()?,
            checksum: fields.id()?,
            first_ms: fields.number()?,
            until_ms: fields.number()?,
            revision: fields.number()?,
            member: fields.id()?,
        };
        let is_range = (1..=name.last).contains(&name.first) && name.last < u64::MAX;
        (is_range && name.path() == path).then_some(name)
    }
}

/// An empty object which says that a timeline had no later change until a time. So a restore can
/// tell a quiet store from a log that is no longer stored.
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
            timeline: fields.id()?,
            index: fields.number()?,
            until_ms: fields.number()?,
            checksum: fields.id()?,
            member: fields.id()?,
        };
        (name.path() == path).then_some(name)
    }
}

/// The path of a piece of a file. Each set of recipients has its own directory, so a backup never
/// names a piece that is encrypted to other keys.
pub(crate) fn piece_path(recipients: Id, hash: &str) -> String {
    format!("{FILES}/{recipients}/{hash}")
}

/// Stands for the path of a piece in a set, in an eighth of the memory. The backups of a year may
/// have hundreds of thousands of pieces.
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

struct Fields<'a>(std::str::Split<'a, [char; 2]>);

impl<'a> Fields<'a> {
    fn of(text: &'a str) -> Self {
        Self(text.trim_start_matches('/').split(['/', '-']))
    }

    fn id(&mut self) -> Option<Id> {
        u64::from_str_radix(self.0.next()?, 16).ok().map(Id)
    }

    fn number<T: std::str::FromStr>(&mut self) -> Option<T> {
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
