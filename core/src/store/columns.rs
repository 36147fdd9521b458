//! All columns, and the layout of their rows. Read this file first to understand stored bytes.
//!
//! RocksDB calls a column a column family. Numbers are big endian, so that the order of bytes is
//! the order of numbers. These bytes stay as they are for ever: numbers of columns and layouts are
//! never used again for something else, and [`FORMAT`] guards the directory.
//! `docs/reference/storage-format.md` has examples.
//!
//! The table uses these terms:
//!
//! * *position*: the revision of a change and its index in that revision, 8 + 8 bytes;
//! * *row*: a position, then fields 2 to 6 of `mvccpb.KeyValue`. In place of a large value it has
//!   the length and the checksum, and the value is in `values` (`domain/src/kv/version.rs`);
//! * *escaped key*: each byte 00 is written as 00 FF, and 00 01 follows at the end. So the order
//!   stays that of the keys, and no key is the beginning of another.
//!
//! | column | key | value |
//! |---|---|---|
//! | `latest` | user key | row |
//! | `history` | escaped key, position of the change that ended the version | position of the change that made it |
//! | `events` | position | kind (0 put, 1 delete), dead rows (8), dead bytes (8), length of the key (4), user key, the row that the change ended, if there was one |
//! | `births` | position | 1 created or 0 deleted, user key |
//! | `marks` | milliseconds since the epoch (8) | revision (8) |
//! | `lease` | lease id (8) | time to live in seconds (8); after a checkpoint also the remaining seconds (8) |
//! | `lease_keys` | lease id (8), user key | nothing |
//! | `members` | member id (8) | JSON; empty for a member that was removed |
//! | `counts` | first key of a chunk of neighbouring keys | live keys in the chunk (8) |
//! | `meta` | a name below | see `state.rs`, `codec.rs` and `auth.rs` |
//! | `values` | position of the change that wrote the value | value |
//! | `garbage` | position of a row in `values` | position of the change that ended its version |

/// The format of a data directory. Older formats are migrated to it before the store is opened.
pub const FORMAT: u32 = 2;
/// The format in `IDENTITY` while the raft log may be compressed, so that earlier releases refuse
/// the directory. The rows, and so snapshots and backups, keep [`FORMAT`]. Its next value is 4.
pub const FORMAT_COMPRESSED_LOG: u32 = 3;

/// A column. Its number is its index in [`Column::ALL`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Column {
    /// The live version of each key.
    Latest = 0,
    /// For each key the changes that ended its versions, until a compaction.
    History = 1,
    /// One row for each change, with the version that it ended. For watchers that lag, and for
    /// reads of older revisions. Compactions remove the oldest rows.
    Events = 2,
    /// Only creations and deletions of keys, for counts at older revisions. Compactions remove the
    /// oldest rows.
    Births = 3,
    /// Which revision was the newest at which time, at most one row in ten seconds.
    Marks = 4,
    Lease = 5,
    LeaseKeys = 6,
    Members = 7,
    /// The number of live keys in each chunk of neighbouring keys. Counted from `latest`, and not
    /// the same on each member.
    Counts = 8,
    Meta = 9,
    /// Large values, each written once. A value can go when its version ended at or before the
    /// compacted revision.
    Values = 10,
    /// Rows of `values` whose versions have ended. Not the same on each member.
    Garbage = 11,
}

impl Column {
    pub const ALL: [Self; 12] = [
        Self::Latest,
        Self::History,
        Self::Events,
        Self::Births,
        Self::Marks,
        Self::Lease,
        Self::LeaseKeys,
        Self::Members,
        Self::Counts,
        Self::Meta,
        Self::Values,
        Self::Garbage,
    ];

    /// The name of the column in RocksDB.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Latest => "latest",
            Self::History => "history",
            Self::Events => "events",
            Self::Births => "births",
            Self::Marks => "marks",
            Self::Lease => "lease",
            Self::LeaseKeys => "lease_keys",
            Self::Members => "members",
            Self::Counts => "counts",
            Self::Meta => "meta",
            Self::Values => "values",
            Self::Garbage => "garbage",
        }
    }
}

/// `meta`: applied entry, revisions and totals (`state.rs`). In every batch that completes log
/// entries.
pub const META_STATE: &[u8] = b"state";
/// `meta`: the voters and the learners, as raft-rs encodes its `ConfState`.
pub const META_CONFIGURATION: &[u8] = b"configuration";
/// `meta`: the newest terms of the applied entries (`raft/log/lineage.rs`). The data of earlier
/// releases lacks the row.
pub const META_LINEAGE: &[u8] = b"lineage";
/// `meta`: the alarms that are raised, 10 bytes each: member (8), kind (1), cause (1).
pub const META_ALARMS: &[u8] = b"alarms";
/// `meta`: [`FORMAT`], 4 bytes.
pub const META_FORMAT: &[u8] = b"format";
/// `meta`: empty. The release that has created the cluster can read a compressed raft log.
pub const META_COMPRESS_LOG: &[u8] = b"compress-log";
/// `meta`: the feature level (`domain/src/machine/level.rs`), 4 bytes. Without the row it is 1.
pub const META_LEVEL: &[u8] = b"level";
/// `meta`: empty. The cluster has had users or roles. At level 2 that holds without the row.
pub const META_HAS_USERS: &[u8] = b"has-users";
/// `meta`: the role of a standby (`role.rs`). A primary lacks the row.
pub const META_STANDBY: &[u8] = b"standby";
/// `meta`: the newest attempt of a take-over (`role.rs`). It is missing before the first.
pub const META_TAKE_OVER: &[u8] = b"take-over";
/// `meta`: the newest hand-over to a standby (`role.rs`). It is missing before the first.
pub const META_HAND_OVER: &[u8] = b"hand-over";
