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
use super::supervisor::{ByteSink, Supervisor, WriteError};
use super::tree::Tree;
use crate::store::codec::{damaged_row, encode_position};
use crate::store::columns::Column;
use crate::store::engine::Reads;
use crate::store::etcd::layout::{REVISION_KEY_LEN, TOMBSTONE, revision_key};
use crate::store::read::hash::{EtcdRow, EtcdRows};
use crate::store::read::rows::Rows;
use crate::store::state::StateRow;

/// The first byte of a record gives its kind. The encoded `KeyValue` follows.
const PUT: u8 = 0;
const DELETE: u8 = 1;
/// A put whose value is stored apart. Three numbers precede the `KeyValue`: the value's length, its
/// checksum, and the length of the fields that follow the value.
const PUT_APART: u8 = 2;
const APART_NUMBERS_LEN: usize = 3 * size_of::<u32>();

/// The number of rows after which [`add_all`] asks whether to abort.
const ROWS_PER_CHECK: u64 = 1 << 14;

/// Encodes every readable version and delete as a record, and sorts the records by revision. The
/// result is a set of sorted runs, which [`add_all`] merges.
pub(super) fn sort(
    reads: &dyn Reads,
    state: &StateRow,
    scratch: &Path,
    supervisor: &mut dyn Supervisor,
) -> Result<Runs, WriteError> {
    let mut sorter = Sorter::new(scratch, MEMORY_BYTES, supervisor);
    let mut head = BytesMut::new();
    let mut etcd_rows = EtcdRows::open(&Rows::new(reads), state.revision, state.compacted)?;
    etcd_rows.visit(&mut |etcd_row| add_record(&mut sorter, &etcd_row, &mut head))?;
    drop(etcd_rows);
    sorter.finish()
}

/// Encodes `etcd_row` as a record, and adds it to `sorter`. `head` is a reused buffer for the bytes
/// that precede the user's key.
fn add_record(
    sorter: &mut Sorter<'_>,
    etcd_row: &EtcdRow<'_>,
    head: &mut BytesMut,
) -> Result<(), WriteError> {
    let row = etcd_row.content;
    if Fields::decode(row.fields).is_none() {
        return Err(damaged_row(Column::Latest, row.key).into());
    }
    head.clear();
    let Some((fields_before, value, fields_after)) = row.around_value() else {
        // No value is stored apart: the row contains its value, or is a delete.
        head.put_u8(if etcd_row.is_tombstone { DELETE } else { PUT });
        put_key_header(head, row.key);
        return sorter.add(row.modified, &[head, row.key, row.fields]);
    };
    head.put_u8(PUT_APART);
    // No value is as long as 4 GiB.
    head.put_u32(value.len as u32);
    head.put_u32(value.crc);
    head.put_u32(fields_after.len() as u32);
    put_key_header(head, row.key);
    sorter.add(row.modified, &[head, row.key, fields_before.as_ref(), fields_after])
}

/// Appends the protobuf tag and the length of the field `key`, with which a `KeyValue` begins.
fn put_key_header(head: &mut BytesMut, key: &[u8]) {
    head.put_u8(KEY_TAG);
    put_varint(head, key.len() as u64);
}

/// Adds all rows to `tree`, and returns their number. `check` is called every [`ROWS_PER_CHECK`]
/// rows, and may abort the export.
pub(super) fn add_all(
    reads: &dyn Reads,
    runs: &Runs,
    tree: &mut Tree<'_, '_>,
    check: &mut dyn FnMut() -> Result<(), WriteError>,
) -> Result<u64, WriteError> {
    let mut rows = 0_u64;
    runs.merge(&mut |at, body| {
        rows += 1;
        if rows.is_multiple_of(ROWS_PER_CHECK) {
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
        let mut numbers = &body.take::<APART_NUMBERS_LEN>()?[..];
        let value = Apart { len: numbers.get_u32() as usize, crc: numbers.get_u32() };
        let fields_after_len = numbers.get_u32() as usize;
        return tree.add_with(&key, body.left() + value.len, &mut |put| {
            let fields_before_len = body.left().saturating_sub(fields_after_len);
            body.copy(fields_before_len, put)?;
            copy_value(reads, at, value, put)?;
            body.copy(fields_after_len, put)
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
    put: ByteSink<'_>,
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
