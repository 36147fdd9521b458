//! HashKV: one checksum over all versions that can be read. It equals etcd's hash after the same
//! writes.
//!
//! etcd computes the CRC-32C of the name of its bucket, `key`, followed by all versions in revision
//! order. Each version contributes its *position* (main revision and sub revision) and its
//! `KeyValue` as protobuf. This store reads its live rows in key order instead. So it computes a
//! checksum for each version, sorts the checksums by position, and combines them into the CRC of
//! the whole sequence (`crc.rs`). The rows are read once, unless the disk has no space for the sort
//! (`checksum_runs.rs`).
//!
//! `etcdutl snapshot restore --bump-revision` leaves a row without a value, the *bump row*, which
//! etcd hashes as a live key forever. A standby, which is a live copy of such an etcd cluster, must
//! include that row to get the same hash.
//!
//! The hash that is stored in backups and compared between members differs from etcd's in one case;
//! see [`HashRule`].

use bytes::BytesMut;
use metastore_domain::kv::version::{KEY_TAG, put_varint};
use metastore_domain::{Fault, Revision, RowRef};
use metastore_messages::free_space::keep_free_bytes;

use super::checksum_runs::{Room, RowChecksum, Runs, ScratchDisk};
use super::crc::concatenated_crc;
use super::role::source_bump;
use super::rows::Rows;
use crate::disk::volume::volume_bytes;
use crate::store::codec;
use crate::store::columns::Column;
use crate::store::engine::{Cursor, Reads};

/// The most checksums in memory. They take up to 48 MiB.
const CHECKSUMS_MAX: usize = 1 << 20;

/// Whether a hash includes the tombstones at the compacted revision. The two rules give different
/// hashes only if no key is live at the revision that is hashed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HashRule {
    /// They are never included, as in etcd. Clients get this hash.
    Etcd,
    /// They are included if no key is live. Manifests of backups contain this hash, and members of
    /// different releases compare it, so it must never change.
    Stable,
}

/// A hash, and which versions it includes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KvHash {
    pub hash: u32,
    /// The compacted revision; −1 before the first compaction.
    pub compacted: i64,
    pub revision: i64,
    pub has_live_keys: bool,
}

/// A row as etcd stores it: a version, or a tombstone for a deleted key.
pub(in crate::store) struct EtcdRow<'r> {
    pub content: RowRef<'r>,
    pub is_tombstone: bool,
    /// Whether the version was not overwritten or deleted up to the revision that is hashed.
    is_live_at_revision: bool,
}

/// The rows that etcd would contain: every version that is current or that was overwritten or
/// deleted after the compacted revision, and every tombstone from the compacted revision on.
///
/// Once it is open, a later compaction does not affect it: its rows are in the columns `latest` and
/// `events`, and an open scan keeps its files. Compactions therefore do not wait for it, and it
/// retains at most the disk space of these two columns.
pub(crate) struct EtcdRows<'r> {
    reads: &'r dyn Reads,
    events: Box<dyn Cursor + 'r>,
    revision: i64,
    compacted: i64,
}

/// Which rows up to the compacted revision a pass hashes, besides the live versions.
#[derive(Clone, Copy)]
enum CompactedRows {
    None,
    Versions,
    VersionsAndTombstones,
}

/// The result of one pass over all rows.
struct Pass<'d> {
    runs: Runs<'d>,
    /// Whether any key is live at the revision that is hashed, at any position.
    has_found_live_key: bool,
}

/// Hashes the versions that can be read at `revision` or before, by [`HashRule::Stable`].
/// `revision` must be neither compacted nor in the future.
pub fn hash_kv(rows: &Rows<'_>, revision: i64, compacted: i64) -> Result<KvHash, Fault> {
    EtcdRows::open(rows, revision, compacted)?.hash(HashRule::Stable)
}

impl<'r> EtcdRows<'r> {
    /// Opens the rows for a hash at `revision`.
    pub(crate) fn open(rows: &Rows<'r>, revision: i64, compacted: i64) -> Result<Self, Fault> {
        // Stop at the visible revision: a large delete writes its events before it is visible.
        let to = codec::encode_position(Revision::start_of(rows.state()?.revision + 1));
        let events = rows.reads().scan(Column::Events, &first_event(compacted), Some(&to))?;
        Ok(Self { reads: rows.reads(), events, revision, compacted })
    }

    pub(crate) fn hash(mut self, rule: HashRule) -> Result<KvHash, Fault> {
        let disk = self.reads.directory().map(|directory| {
            // The sort must not cause the alarm NOSPACE, so it leaves twice the space that core
            // requires to be free.
            let keep_free = 2 * keep_free_bytes(volume_bytes(directory));
            ScratchDisk { directory, keep_free }
        });
        self.hash_within(Room { checksums: CHECKSUMS_MAX, disk }, rule)
    }

    /// Computes the hash in one or more passes over all rows. Each pass adds as many positions
    /// as it can sort within `room`.
    fn hash_within(&mut self, room: Room<'_>, rule: HashRule) -> Result<KvHash, Fault> {
        let revision = self.revision;
        let compacted = self.compacted;
        let end = Revision::start_of(revision + 1);
        let mut hash = crc32c::crc32c(b"key");
        // `hash` includes all rows before this position.
        let mut from = Revision::default();
        // This is assumed until the first pass shows otherwise.
        let mut has_live_keys = true;
        let bump_row = source_bump(self.reads)?.map(bump_row_checksum);
        while from < end {
            // If no key is live, etcd also hashes the versions up to the compacted revision that it
            // has not removed yet.
            let dead_rows = match rule {
                _ if has_live_keys => CompactedRows::None,
                HashRule::Etcd => CompactedRows::Versions,
                HashRule::Stable => CompactedRows::VersionsAndTombstones,
            };
            let Pass { runs, has_found_live_key } =
                self.sort_checksums(room, from, dead_rows, bump_row)?;
            if has_live_keys && !has_found_live_key {
                // The assumption was wrong, so the pass is repeated with the compacted versions.
                has_live_keys = false;
                continue;
            }
            // A pass makes no progress only if several rows share a position, which is damage.
            if runs.upper_bound() == from {
                return Err(codec::damaged_row(Column::Latest, &codec::encode_position(from)));
            }
            from = runs.upper_bound();
            runs.merge(|checksum| hash = concatenated_crc(hash, checksum.crc, checksum.len))?;
        }
        Ok(KvHash { hash, compacted, revision, has_live_keys })
    }

    /// Reads all rows once, and sorts the checksums of those from the position `from` on, as far
    /// as `room` allows. `bump_row` is the checksum of the bump row, if the store has one.
    fn sort_checksums<'d>(
        &mut self,
        room: Room<'d>,
        from: Revision,
        dead_rows: CompactedRows,
        bump_row: Option<RowChecksum>,
    ) -> Result<Pass<'d>, Fault> {
        let compacted = self.compacted;
        let end = Revision::start_of(self.revision + 1);
        let mut runs = Runs::new(room, end);
        let mut buffer = BytesMut::new();
        // etcd counts the bump row as a live key.
        let mut has_found_live_key = bump_row.is_some();
        if let Some(bump_row) = bump_row
            && from <= bump_row.at
        {
            runs.add(bump_row);
        }
        self.visit::<Fault>(&mut |etcd_row| {
            let at = etcd_row.content.modified;
            has_found_live_key |= etcd_row.is_live_at_revision && at < end;
            // The upper bound drops during the pass whenever `room` is exhausted.
            let is_in_pass = from <= at && at < runs.upper_bound();
            let is_hashed_if_compacted = match dead_rows {
                CompactedRows::None => false,
                CompactedRows::Versions => !etcd_row.is_tombstone,
                CompactedRows::VersionsAndTombstones => true,
            };
            let is_hashed =
                etcd_row.is_live_at_revision || is_hashed_if_compacted || at.main > compacted;
            if is_in_pass && is_hashed {
                runs.add(row_checksum(&etcd_row, &mut buffer));
            }
            Ok(())
        })?;
        Ok(Pass { runs, has_found_live_key })
    }

    /// Visits the current versions in key order, and then the older versions and the tombstones in
    /// the order of the changes that ended them.
    pub(in crate::store) fn visit<E: From<Fault>>(
        &mut self,
        visit: &mut dyn FnMut(EtcdRow<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut latest = self.reads.scan(Column::Latest, &[], None)?;
        while let Some((key, row)) = latest.row() {
            let row = codec::row_of_latest(key, row)?;
            visit(EtcdRow { content: row, is_tombstone: false, is_live_at_revision: true })?;
            latest.advance()?;
        }
        drop(latest);
        self.events.seek(&first_event(self.compacted))?;
        while let Some((position, row)) = self.events.row() {
            let damaged = || codec::damaged_row(Column::Events, position);
            let event = codec::decode_event(position, row).ok_or_else(damaged)?;
            if event.at.main > self.compacted && !event.ended.is_empty() {
                let row = codec::decode_row(event.key, event.ended).ok_or_else(damaged)?;
                // The version was live until this event, which may follow the hashed revision.
                let is_live_at_revision = event.at.main > self.revision;
                visit(EtcdRow { content: row, is_tombstone: false, is_live_at_revision })?;
            }
            if event.is_delete {
                let row = RowRef { key: event.key, modified: event.at, fields: &[] };
                visit(EtcdRow { content: row, is_tombstone: true, is_live_at_revision: false })?;
            }
            self.events.advance()?;
        }
        Ok(())
    }
}

fn first_event(compacted: i64) -> [u8; codec::POSITION_LEN] {
    codec::encode_position(Revision::start_of(compacted.max(0)))
}

/// The checksum of a bump row at `revision`. It covers only the position.
fn bump_row_checksum(revision: i64) -> RowChecksum {
    let at = Revision::start_of(revision);
    let mut bytes = BytesMut::new();
    put_position(&mut bytes, at);
    RowChecksum { at, crc: crc32c::crc32c(&bytes), len: bytes.len() as u32 }
}

/// Appends a position as etcd encodes it in the key of a row.
fn put_position(bytes: &mut BytesMut, at: Revision) {
    bytes.extend_from_slice(&codec::encode_number(at.main));
    bytes.extend_from_slice(b"_");
    bytes.extend_from_slice(&codec::encode_number(at.sub));
}

/// The checksum of a row as etcd stores it: position, then `KeyValue`. A large value is not read,
/// because its row contains the value's checksum. `bytes` is a buffer that all calls share.
fn row_checksum(etcd_row: &EtcdRow<'_>, bytes: &mut BytesMut) -> RowChecksum {
    let row = &etcd_row.content;
    let at = etcd_row.content.modified;
    bytes.clear();
    put_position(bytes, at);
    if etcd_row.is_tombstone {
        bytes.extend_from_slice(b"t");
    }
    bytes.extend_from_slice(&[KEY_TAG]);
    put_varint(bytes, row.key.len() as u64);
    bytes.extend_from_slice(row.key);
    // The casts to `u32` below are safe, because no version is as long as 4 GiB.
    let Some((before, value, after)) = row.around_value() else {
        // The row contains its whole value, or is a tombstone.
        bytes.extend_from_slice(row.fields);
        return RowChecksum { at, crc: crc32c::crc32c(bytes), len: bytes.len() as u32 };
    };
    bytes.extend_from_slice(&before);
    let crc = concatenated_crc(crc32c::crc32c(bytes), value.crc, value.len as u32);
    let len = bytes.len() + value.len + after.len();
    RowChecksum { at, crc: crc32c::crc32c_append(crc, after), len: len as u32 }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::sync::Arc;

    use bytes::Bytes;
    use metastore_domain::effects::LoggedEvent;
    use metastore_domain::{Machine, Mutation, Order, Version};

    use super::*;
    use crate::store::batch::Batch;
    use crate::store::engine::Engine;
    use crate::store::engine::memory::MemoryEngine;
    use crate::store::engine::rocks::{OpenMode, RocksEngine};
    use crate::store::state::Applied;
    use crate::store::{Store, Thoroughness};

    /// Writes 20 keys at the revisions 2 to 21, and again at 22 to 41.
    fn fill(engine: &dyn Engine) {
        let mut batch = Batch::default();
        for number in 0..20_i64 {
            // Keys are not in the order of revisions.
            let key = Bytes::from(format!("{number:02}"));
            let [first, at] = [2, 22].map(|main| Revision::new(main + 7 * number % 20, 0));
            let ended = Some(Version::encode(first.main, first, 1, b"old", 0));
            let version = Version::encode(first.main, at, 2, key.as_ref(), 0);
            batch.add(&Mutation::SetLive { key: key.clone(), version });
            let is_delete = false;
            let dead_rows = 0;
            let dead_bytes = 0;
            let event = LoggedEvent { at, key, is_delete, dead_rows, dead_bytes, ended };
            batch.add(&Mutation::LogEvent(event));
        }
        let machine = Machine { revision: 50, ..Machine::default() };
        batch.set_state(&machine, Applied { index: 1, term: 1 });
        engine.write(&batch).unwrap();
    }

    /// Counts the scans of `latest`.
    struct Passes<'r>(&'r dyn Reads, Cell<usize>);

    impl Reads for Passes<'_> {
        fn get(&self, column: Column, key: &[u8]) -> Result<Option<Bytes>, Fault> {
            self.0.get(column, key)
        }

        fn cursor_in<'r>(
            &'r self,
            order: Order,
            column: Column,
            from: &[u8],
            to: Option<&[u8]>,
        ) -> Result<Box<dyn Cursor + 'r>, Fault> {
            self.1.set(self.1.get() + usize::from(column == Column::Latest));
            self.0.cursor_in(order, column, from, to)
        }
    }

    #[test]
    fn any_memory_gives_the_same_hash_and_with_disk_space_the_rows_are_read_once() {
        let engine = MemoryEngine::default();
        let directory = tempfile::tempdir().unwrap();
        fill(&engine);
        let hash = |revision, checksums, kept_free| {
            let reads = Passes(engine.newest(), Cell::new(0));
            let mut etcd_rows = EtcdRows::open(&Rows::new(&reads), revision, -1).unwrap();
            let disk = ScratchDisk { directory: directory.path(), keep_free: kept_free };
            let room = Room { checksums, disk: Some(disk) };
            (etcd_rows.hash_within(room, HashRule::Stable).unwrap().hash, reads.1.get())
        };
        for revision in [12, 30, 50] {
            let (expected, _) = hash(revision, CHECKSUMS_MAX, 0);
            for checksums in [2, 3, 10, 40, 41] {
                assert_eq!(hash(revision, checksums, 0), (expected, 1), "{checksums}");
                assert_eq!(hash(revision, checksums, u64::MAX).0, expected, "{checksums}");
            }
        }
        assert!(hash(50, 10, u64::MAX).1 > 1, "the disk is full");
        assert_ne!(hash(50, CHECKSUMS_MAX, 0), hash(12, CHECKSUMS_MAX, 0));
    }

    #[test]
    fn a_hash_that_has_begun_outlasts_a_compaction() {
        let directory = tempfile::tempdir().unwrap();
        let engine =
            RocksEngine::open(&directory.path().join("state"), OpenMode::Create, 1 << 20).unwrap();
        let store = Store::new(Arc::new(engine));
        fill(store.engine());
        store.engine().flush().unwrap();
        store.at_one_moment(|rows| {
            assert!(rows.reads().directory().is_some());
            let expected = hash_kv(rows, 50, -1).unwrap();
            let mut begun = EtcdRows::open(rows, 50, -1).unwrap();
            store.reclaim(50, Thoroughness::Thorough).unwrap();
            assert_ne!(hash_kv(rows, 50, -1).unwrap(), expected, "the snapshot has lost rows");
            let room = Room { checksums: 10, disk: None };
            assert_eq!(begun.hash_within(room, HashRule::Stable).unwrap(), expected);
        });
    }
}
