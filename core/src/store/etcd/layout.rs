//! The constants of etcd's files: the pages of bbolt, and the buckets and rows that etcd keeps in
//! them.
//!
//! bbolt's numbers are little endian, as x86-64 and arm64 write them. etcd's numbers inside keys
//! and values are big endian.
//!
//! | structure | fields, with their sizes in bytes |
//! |---|---|
//! | page header | id (8), flags (2), count (2), overflow (4): the number of further pages |
//! | meta, after the header | magic (4), version (4), page size (4), flags (4), page of the root bucket (8), its sequence (8), page of the freelist (8), number of pages (8), transaction (8), checksum (8) |
//! | leaf element | flags (4), distance from the element to its key (4), length of the key (4), length of the value (4) |
//! | branch element | distance to its key (4), length of the key (4), child page (8) |
//! | value of a bucket | root page (8), sequence (8); if the root page is 0, the bucket's only leaf page follows inline |

use metastore_domain::Revision;

pub const MAGIC: u32 = 0xED0C_DAED;
pub const VERSION: u32 = 2;

pub const PAGE_HEADER_LEN: usize = 16;
/// An element of a leaf or of a branch. Keys and values follow the last element.
pub const ELEMENT_LEN: usize = 16;
pub const BUCKET_HEADER_LEN: usize = 16;
/// The number of bytes of a meta page, after its header, that the checksum covers.
pub const META_SUMMED_LEN: usize = 56;

pub const PAGE_BRANCH: u16 = 1;
pub const PAGE_LEAF: u16 = 2;
pub const PAGE_META: u16 = 4;
pub const PAGE_FREELIST: u16 = 16;
/// The flag of a leaf element whose value is a bucket.
pub const ELEMENT_BUCKET: u32 = 1;
/// The longest key of a row.
pub const KEY_LEN_MAX: usize = 32_768;

/// A snapshot is a bbolt file, followed by its SHA-256.
pub const HASH_LEN: usize = 32;

pub const BUCKET_ALARM: &[u8] = b"alarm";
pub const BUCKET_AUTH: &[u8] = b"auth";
/// Maps a role's name to its `authpb.Role`.
pub const BUCKET_ROLES: &[u8] = b"authRoles";
/// Maps a user's name to its `authpb.User`.
pub const BUCKET_USERS: &[u8] = b"authUsers";
pub const BUCKET_CLUSTER: &[u8] = b"cluster";
/// Maps a [`revision_key`] to a `mvccpb.KeyValue`. For a delete, that message contains only the
/// key.
pub const BUCKET_KEY: &[u8] = b"key";
/// Maps a lease id (8 bytes) to its [`Lease`].
pub const BUCKET_LEASE: &[u8] = b"lease";
pub const BUCKET_MEMBERS: &[u8] = b"members";
pub const BUCKET_MEMBERS_REMOVED: &[u8] = b"members_removed";
pub const BUCKET_META: &[u8] = b"meta";

/// `meta`: the index of the newest applied entry (8).
pub const CONSISTENT_INDEX: &[u8] = b"consistent_index";
/// `meta`: the term of that entry (8). etcd 3.4 has none.
pub const TERM: &[u8] = b"term";
/// `meta`: the [`revision_key`] of the newest compaction that has begun.
pub const SCHEDULED_COMPACTION: &[u8] = b"scheduledCompactRev";
/// `meta`: the [`revision_key`] of the newest compaction that has ended.
pub const FINISHED_COMPACTION: &[u8] = b"finishedCompactRev";
/// `meta`: a version such as `3.7.0`. etcd 3.4 and 3.5 have none.
pub const STORAGE_VERSION: &[u8] = b"storageVersion";
/// `meta`: the byte 1, if the data was restored from encrypted backups. etcd ignores this row.
pub const WAS_ENCRYPTED: &[u8] = b"metastoreWasEncrypted";
/// `auth`: one byte, 0 or 1.
pub const AUTH_ENABLED: &[u8] = b"authEnabled";
/// `auth`: the auth revision (8).
pub const AUTH_REVISION: &[u8] = b"authRevision";

/// The length of a [`revision_key`].
pub const REVISION_KEY_LEN: usize = 17;
/// Stands between the two numbers of a [`revision_key`].
pub const REVISION_SEPARATOR: u8 = b'_';
/// Follows the [`revision_key`] of a delete.
pub const TOMBSTONE: u8 = b't';

/// A row of the bucket `lease`. Times are in seconds.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Lease {
    #[prost(int64, tag = "1")]
    pub id: i64,
    #[prost(int64, tag = "2")]
    pub ttl: i64,
    /// The time that remained at the last lease checkpoint, or 0 if there was no checkpoint.
    #[prost(int64, tag = "3")]
    pub remaining_ttl: i64,
}

/// The key of a put in the bucket `key`: the main revision (8 bytes), `_`, and the sub-revision (8
/// bytes).
pub fn revision_key(at: Revision) -> [u8; REVISION_KEY_LEN] {
    let mut key = [REVISION_SEPARATOR; REVISION_KEY_LEN];
    key[..8].copy_from_slice(&at.main.to_be_bytes());
    key[9..].copy_from_slice(&at.sub.to_be_bytes());
    key
}

/// The checksum of a meta: FNV-1a with 64 bits.
pub fn meta_checksum(summed: &[u8]) -> u64 {
    let step = |sum: u64, byte: &u8| (sum ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    summed.iter().fold(0xcbf2_9ce4_8422_2325, step)
}
