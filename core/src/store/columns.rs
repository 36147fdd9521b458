//! All columns, and the layout of their rows. Read this file first to understand stored bytes.
//!
//! RocksDB calls a column a column family. Numbers are big endian, so that the order of bytes is
//! the order of numbers. The layouts are permanent: a column's number or layout is never reused for
//! something else, and [`FORMAT`] keeps a release from opening a format that it does not know.
//! `docs/reference/storage-format.md` has examples.
//!
//! The table uses these terms:
//!
//! * *position*: the revision of a change and its index in that revision, 8 + 8 bytes;
//! * *version*: a position, then fields 2 to 6 of `mvccpb.KeyValue`. In place of a large value it
//!   has the length and the checksum, and the value is in `values` (`domain/src/kv/version.rs`);
//! * a change *ends* the version that it overwrites or deletes, and that version is then *dead*;
//! * *dead rows* and *dead bytes*: the totals of all dead versions since the store was created;
//! * *escaped key*: each byte 00 is written as 00 FF, and 00 01 follows at the end. So the order
//!   stays that of the keys, and no key is the beginning of another.
//!
//! | column | key | value |
//! |---|---|---|
//! | `latest` | user key | version |
//! | `history` | escaped key, position of the change that ended the version | position of the change that made it |
//! | `events` | position | kind (0 put, 1 delete), dead rows (8), dead bytes (8), length of the key (4), user key, the version that the change ended, if there was one |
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
/// The format that the file `IDENTITY` states if the raft log may be compressed. It makes earlier
/// releases, which cannot read such a log, refuse the directory. The rows do not change, so
/// snapshots and backups still state [`FORMAT`]. Because 3 is taken, the next value of [`FORMAT`]
/// must be 4.
pub const FORMAT_COMPRESSED_LOG: u32 = 3;

/// A column. Its number is its index in [`Column::ALL`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Column {
    /// The live version of each key.
    Latest = 0,
    /// For each key, the changes that ended its versions. Compactions remove the old rows.
    History = 1,
    /// One row for each change, with the version that it ended. Watchers that lag and reads of
    /// older revisions use it. Compactions remove the oldest rows.
    Events = 2,
    /// Only creations and deletions of keys, for counts at older revisions. Compactions remove the
    /// oldest rows.
    Births = 3,
    /// Which revision was the newest at which time, at most one row in ten seconds.
    Marks = 4,
    Lease = 5,
    LeaseKeys = 6,
    Members = 7,
    /// The number of live keys in each chunk of neighbouring keys. It is derived from `latest`, and
    /// the chunks may differ between members.
    Counts = 8,
    Meta = 9,
    /// Large values, each written once. A value may be removed once its version has ended at or
    /// before the compacted revision.
    Values = 10,
    /// Lists the rows of `values` whose versions have ended. It may differ between members.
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

/// `meta`: the applied entry, the revisions and the totals (`state.rs`). Every batch that completes
/// log entries writes this row.
pub const META_STATE: &[u8] = b"state";
/// `meta`: the voters and the learners, as raft-rs encodes its `ConfState`.
pub const META_CONFIGURATION: &[u8] = b"configuration";
/// `meta`: the newest terms of the applied entries (`raft/log/lineage.rs`). The data of earlier
/// releases lacks the row.
pub const META_LINEAGE: &[u8] = b"lineage";
/// `meta`: the alarms that are raised, 10 bytes each: member (8), kind (1), cause (1).
pub const META_ALARMS: &[u8] = b"alarms";
/// `meta`: [`FORMAT`], 4 bytes. A large change replaces it for a while (`snapshot/hidden.rs`).
pub const META_FORMAT: &[u8] = b"format";
/// `meta`: an empty marker. It exists if the release that created the cluster can read a compressed
/// raft log.
pub const META_COMPRESS_LOG: &[u8] = b"compress-log";
/// `meta`: the feature level (`domain/src/machine/level.rs`), 4 bytes. Without the row it is 1.
pub const META_LEVEL: &[u8] = b"level";
/// `meta`: an empty marker that the cluster has had users or roles. Feature level 2 implies the
/// same, even if the row is missing.
pub const META_HAS_USERS: &[u8] = b"has-users";
/// `meta`: the role of a standby (`role.rs`). A primary lacks the row.
pub const META_STANDBY: &[u8] = b"standby";
/// `meta`: the newest attempt of a take-over (`role.rs`). It is missing before the first.
pub const META_TAKE_OVER: &[u8] = b"take-over";
/// `meta`: the newest hand-over to a standby (`role.rs`). It is missing before the first.
pub const META_HAND_OVER: &[u8] = b"hand-over";
/// `meta`: where a restore has taken the data from (`provenance.rs`), 1 byte.
pub const META_PROVENANCE: &[u8] = b"provenance";
