//! The bucket `key`: every version and every delete that can still be read, by revision.
//!
//! These are the rows that HashKV covers. They are sorted without the values that lie apart:
//! `values` has the order of revisions already, and is read while the file is written.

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

/// The first byte of a record. The encoded `KeyValue` follows.
const PUT: u8 = 0;
const DELETE: u8 = 1;
/// A put whose `KeyValue` lacks its value. Three numbers come first: the value's length, its
/// checksum, and the length of the fields after it.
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

/// Adds all rows to `tree`, and returns their number. Calls `check` every 16,384 rows.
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
        add(reads, at, body, tree)
    })?;
    Ok(rows)
}

fn add(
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
    let mut tombstone = [TOMBSTONE; REVISION_KEY_LEN + 1];
    tombstone[..REVISION_KEY_LEN].copy_from_slice(&key);
    let key = if kind == DELETE { tombstone.as_slice() } else { key.as_slice() };
    tree.add_with(key, body.left(), &mut |put| body.copy(body.left(), put))
}

/// A lookup and no cursor: a cursor keeps a block of each level in memory, and a block is as long
/// as its value. Lookups come in the order of the column, so each block is read once.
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
