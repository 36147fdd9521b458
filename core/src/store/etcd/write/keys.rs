//! Writes the bucket `key` of an etcd snapshot file: every version and every delete that can still
//! be read, in the order of revisions. These are the rows that HashKV covers.
//!
//! The store keeps versions in the order of keys, so [`sort`] first turns them into records and
//! sorts those by revision. Large values are stored *apart*, in the column `values`, and are left
//! out of the records. That column is already in the order of revisions, and is read while the file
//! is written.

use std::path::Path;

use bytes::{Buf, BufMut, BytesMut};
use metastore_domain::Revision;
use metastore_domain::kv::version::{Apart, Fields, KEY_TAG, put_varint};

use super::sort::{Body, MEMORY_BYTES, Runs, Sorter};
use super::supervisor::{Put, Supervisor, WriteError};
use super::tree::Tree;
use crate::store::codec::{damaged_row, encode_position};
use crate::store::columns::Column;
use crate::store::engine::Reads;
use crate::store::etcd::layout::{REVISION_KEY_LEN, TOMBSTONE, revision_key};
use crate::store::read::hash::{Entries, Entry};
use crate::store::read::rows::Rows;
use crate::store::state::StateRow;

/// The first byte of a record gives its kind. The encoded `KeyValue` follows.
const PUT: u8 = 0;
const DELETE: u8 = 1;
/// A put whose value is stored apart. Three numbers precede the `KeyValue`: the value's length, its
/// checksum, and the length of the fields that follow the value.
const PUT_APART: u8 = 2;
const APART_LEN: usize = 3 * size_of::<u32>();

const CHECK_ROWS: u64 = 1 << 14;

pub(super) fn sort(
    reads: &dyn Reads,
    state: &StateRow,
    scratch: &Path,
    supervisor: &mut dyn Supervisor,
) -> Result<Runs, WriteError> {
    let mut sorter = Sorter::new(scratch, MEMORY_BYTES, supervisor);
    let mut head = BytesMut::new();
    let mut add = |Entry { row, is_tombstone, .. }: Entry<'_>| {
        if Fields::decode(row.fields).is_none() {
            return Err(damaged_row(Column::Latest, row.key).into());
        }
        let around = row.around_value();
        head.clear();
        let (before, after) = if let Some((before, value, after)) = &around {
            head.put_u8(PUT_APART);
            // No value is as long as 4 GiB.
            let numbers = [value.len as u32, value.crc, after.len() as u32];
            numbers.into_iter().for_each(|number| head.put_u32(number));
            (before.as_ref(), *after)
        } else {
            head.put_u8(if is_tombstone { DELETE } else { PUT });
            (row.fields, [].as_slice())
        };
        head.put_u8(KEY_TAG);
        put_varint(&mut head, row.key.len() as u64);
        sorter.add(row.modified, &[&head, row.key, before, after])
    };
    Entries::open(&Rows::new(reads), state.revision, state.compacted)?.visit(&mut add)?;
    sorter.finish()
}

/// Adds all rows to `tree`, and returns their number. `check` is called every [`CHECK_ROWS`] rows,
/// and may abort the export.
pub(super) fn add_all(
    reads: &dyn Reads,
    runs: &Runs,
    tree: &mut Tree<'_, '_>,
    check: &mut dyn FnMut() -> Result<(), WriteError>,
) -> Result<u64, WriteError> {
    let mut rows = 0_u64;
    runs.merge(&mut |at, body| {
        rows += 1;
        if rows.is_multiple_of(CHECK_ROWS) {
            check()?;
        }
        add_row(reads, at, body, tree)
    })?;
    Ok(rows)
}

/// Adds the sorted record `body` to `tree` as a row. A value that is stored apart is inserted at
/// its place between the fields.
fn add_row(
    reads: &dyn Reads,
    at: Revision,
    body: &mut Body<'_>,
    tree: &mut Tree<'_, '_>,
) -> Result<(), WriteError> {
    let key = revision_key(at);
    let [kind] = body.take()?;
    if kind == PUT_APART {
        let mut numbers = &body.take::<APART_LEN>()?[..];
        let value = Apart { len: numbers.get_u32() as usize, crc: numbers.get_u32() };
        let after = numbers.get_u32() as usize;
        return tree.add_with(&key, body.left() + value.len, &mut |put| {
            body.copy(body.left().saturating_sub(after), put)?;
            copy_value(reads, at, value, put)?;
            body.copy(after, put)
        });
    }
    // The key of a delete is the revision key, followed by the byte `TOMBSTONE`.
    let mut tombstone = [TOMBSTONE; REVISION_KEY_LEN + 1];
    tombstone[..REVISION_KEY_LEN].copy_from_slice(&key);
    let key = if kind == DELETE { tombstone.as_slice() } else { key.as_slice() };
    tree.add_with(key, body.left(), &mut |put| body.copy(body.left(), put))
}

/// Reads the large value that was written at `at`, verifies it, and passes it to `put`.
///
/// This uses a lookup, because a cursor would keep a block of each level in memory, and a block is
/// as long as its value. The lookups follow the order of the column, so each block is still read
/// only once.
fn copy_value(
    reads: &dyn Reads,
    at: Revision,
    expected: Apart,
    put: Put<'_>,
) -> Result<(), WriteError> {
    let position = encode_position(at);
    let found = reads.get_pinned(Column::Values, &position)?;
    match found.as_ref().map(|value| (**value).as_ref()) {
        Some(value) if expected == (Apart { len: value.len(), crc: crc32c::crc32c(value) }) => {
            put(value)
        }
        _ => Err(damaged_row(Column::Values, &position).into()),
    }
}
