//! HashKV: one number over all versions that can be read. It equals that of etcd for the same
//! writes.
//!
//! etcd computes the CRC-32C of the name of its bucket, `key`, and of all versions in the order of
//! revisions: for each the position and the `KeyValue` as protobuf. Here rows come in the order of
//! keys. So each version gets a checksum of its own, the checksums are sorted by position, and then
//! they are combined to that of all bytes (`crc.rs`).

use bytes::BytesMut;

use super::crc::combined;
use super::rows::Rows;
use crate::domain::kv::version::{KEY_TAG, put_varint};
use crate::domain::{Fault, Revision, RowRef};
use crate::store::codec;
use crate::store::columns::Column;

/// The most versions of one pass over the rows: their checksums take 48 MiB. More versions take
/// more passes.
const PASS_VERSIONS_MAX: usize = 2 << 20;

/// A hash, and which versions it includes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KvHash {
    pub hash: u32,
    /// The compacted revision; −1 before the first compaction.
    pub compacted: i64,
    pub revision: i64,
}

/// A row as etcd has it: a version, or a tombstone for a deleted key.
pub(in crate::store) struct Entry<'r> {
    pub row: RowRef<'r>,
    pub is_tombstone: bool,
    is_live: bool,
}

/// The checksum of one row.
struct RowChecksum {
    at: Revision,
    crc: u32,
    len: u32,
}

/// Collects checksums of rows behind the position `after` and before the position `before`. When
/// there are too many, the later half is left for the next pass.
struct Pass {
    after: Revision,
    before: Revision,
    checksums: Vec<RowChecksum>,
    versions_max: usize,
}

/// Hashes the versions that can be read at `revision` or before. The revision is neither compacted
/// nor in the future.
pub fn hash_kv(rows: &Rows<'_>, revision: i64, compacted: i64) -> Result<KvHash, Fault> {
    hash_in_passes(rows, revision, compacted, PASS_VERSIONS_MAX)
}

fn hash_in_passes(
    rows: &Rows<'_>,
    revision: i64,
    compacted: i64,
    versions_max: usize,
) -> Result<KvHash, Fault> {
    let end = Revision::start_of(revision + 1);
    let mut hash = crc32c::crc32c(b"key");
    let mut after = Revision::default();
    // When no key is live, etcd also hashes old versions that it has not removed yet.
    let mut keeps_old = false;
    loop {
        let mut pass = Pass { after, before: end, checksums: Vec::new(), versions_max };
        let mut is_any_live = false;
        let mut bytes = BytesMut::new();
        visit_entries(rows, revision, compacted, &mut |entry| {
            let at = entry.row.modified;
            is_any_live |= entry.is_live && at < end;
            if pass.wants(at) && (entry.is_live || keeps_old || at.main > compacted) {
                pass.add(row_checksum(&entry, &mut bytes));
            }
            Ok::<_, Fault>(())
        })?;
        if !is_any_live && !keeps_old {
            keeps_old = true;
            continue;
        }
        pass.checksums.sort_unstable_by_key(|checksum| checksum.at);
        hash = pass
            .checksums
            .iter()
            .fold(hash, |hash, checksum| combined(hash, checksum.crc, checksum.len));
        match pass.checksums.last() {
            Some(last) if pass.before < end => after = last.at,
            _ => return Ok(KvHash { hash, compacted, revision }),
        }
    }
}

impl Pass {
    fn wants(&self, at: Revision) -> bool {
        self.after < at && at < self.before
    }

    fn add(&mut self, checksum: RowChecksum) {
        self.checksums.push(checksum);
        if self.checksums.len() == self.versions_max {
            let half = self.versions_max / 2;
            let (_, first_left_out, _) =
                self.checksums.select_nth_unstable_by_key(half, |checksum| checksum.at);
            self.before = first_left_out.at;
            self.checksums.truncate(half);
        }
    }
}

/// The checksum of a row as etcd stores it: position, then `KeyValue`. A large value is not read,
/// because its row has the checksum of the value. `bytes` is a buffer that all calls share.
fn row_checksum(entry: &Entry<'_>, bytes: &mut BytesMut) -> RowChecksum {
    let (row, at) = (&entry.row, entry.row.modified);
    bytes.clear();
    bytes.extend_from_slice(&codec::encode_number(at.main));
    bytes.extend_from_slice(b"_");
    bytes.extend_from_slice(&codec::encode_number(at.sub));
    if entry.is_tombstone {
        bytes.extend_from_slice(b"t");
    }
    bytes.extend_from_slice(&[KEY_TAG]);
    put_varint(bytes, row.key.len() as u64);
    bytes.extend_from_slice(row.key);
    // No version is as long as 4 GiB.
    let Some((before, value, after)) = row.around_value() else {
        bytes.extend_from_slice(row.fields);
        return RowChecksum { at, crc: crc32c::crc32c(bytes), len: bytes.len() as u32 };
    };
    bytes.extend_from_slice(&before);
    let crc = combined(crc32c::crc32c(bytes), value.crc, value.len as u32);
    let len = bytes.len() + value.len + after.len();
    RowChecksum { at, crc: crc32c::crc32c_append(crc, after), len: len as u32 }
}

/// Visits every version that is live or ended after the revision `compacted`, and every tombstone
/// from there on. [`Entry::is_live`] means live after `revision`.
pub(in crate::store) fn visit_entries<E: From<Fault>>(
    rows: &Rows<'_>,
    revision: i64,
    compacted: i64,
    visit: &mut dyn FnMut(Entry<'_>) -> Result<(), E>,
) -> Result<(), E> {
    let mut latest = rows.reads().cursor(Column::Latest, &[], None)?;
    while let Some((key, row)) = latest.row() {
        visit(Entry { row: codec::row_of_latest(key, row)?, is_tombstone: false, is_live: true })?;
        latest.advance()?;
    }
    let from = codec::encode_position(Revision::start_of(compacted.max(0)));
    // Stop at the visible revision: a large delete writes its events before it is visible.
    let to = codec::encode_position(Revision::start_of(rows.state()?.revision + 1));
    let mut events = rows.reads().cursor(Column::Events, &from, Some(&to))?;
    while let Some((position, row)) = events.row() {
        let damaged = || codec::damaged_row(Column::Events, position);
        let event = codec::decode_event(position, row).ok_or_else(damaged)?;
        if event.at.main > compacted && !event.ended.is_empty() {
            let row = codec::decode_row(event.key, event.ended).ok_or_else(damaged)?;
            visit(Entry { row, is_tombstone: false, is_live: event.at.main > revision })?;
        }
        if event.is_delete {
            let row = RowRef { key: event.key, modified: event.at, fields: &[] };
            visit(Entry { row, is_tombstone: true, is_live: false })?;
        }
        events.advance()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::domain::{Machine, Mutation, Version};
    use crate::store::batch::Batch;
    use crate::store::engine::Engine;
    use crate::store::engine::memory::MemoryEngine;
    use crate::store::state::Applied;

    #[test]
    fn the_hash_does_not_depend_on_how_many_versions_fit_into_a_pass() {
        let engine = MemoryEngine::default();
        let mut batch = Batch::default();
        for number in 0..20_i64 {
            // Keys are not in the order of revisions.
            let (key, at) =
                (Bytes::from(format!("{number:02}")), Revision::new(2 + 7 * number % 20, 0));
            let version = Version::encode(at.main, at, 1, key.as_ref(), 0);
            batch.add(&Mutation::SetLive { key, version });
        }
        let machine = Machine { revision: 30, ..Machine::default() };
        batch.set_state(&machine, Applied { index: 1, term: 1 });
        engine.write(&batch).unwrap();
        let hash = |revision, versions_max| {
            let rows = Rows::new(engine.newest());
            hash_in_passes(&rows, revision, -1, versions_max).unwrap().hash
        };
        let all = PASS_VERSIONS_MAX;
        for versions_max in [2, 3, 10, 20, 21] {
            assert_eq!(hash(30, versions_max), hash(30, all), "{versions_max}");
            assert_eq!(hash(12, versions_max), hash(12, all), "{versions_max}");
        }
        assert_ne!(hash(30, all), hash(12, all));
    }
}
