//! A batch of RocksDB writes that become visible together, and the translation of the state
//! machine's mutations into those writes.

use std::ops::Range;

use bytes::Bytes;
use metastore_domain::Mutation;
use metastore_domain::auth::Row;
use metastore_domain::effects::LoggedEvent;
use metastore_domain::kv::key::successor;

use super::codec::{self, encode_number, encode_position};
use super::columns::{
    Column, META_ALARMS, META_HAND_OVER, META_HAS_USERS, META_LEVEL, META_STANDBY, META_TAKE_OVER,
};
use super::{auth, role};

/// Bytes that RocksDB adds to each write: kind, column and two lengths.
const WRITE_HEAD_BYTES: usize = 8;
/// Bytes that RocksDB adds to a batch.
const BATCH_HEAD_BYTES: usize = 16;
/// [`Batch::clear`] keeps up to this much memory in each of two buffers, for the next writes.
const KEPT_BYTES: usize = 8 << 20;

/// A list of writes. Keys and small values are copied into one buffer. Large values are not copied,
/// but share the memory of the log entry that contained them.
#[derive(Debug, Default, Clone)]
pub struct Batch {
    buffer: Vec<u8>,
    writes: Vec<Write>,
    large_values: Vec<Bytes>,
}

/// One write. `key` and `value` are ranges in the batch's `buffer`. For a range delete, they are
/// the start and the end of the deleted range.
#[derive(Debug, Clone)]
struct Write {
    column: Column,
    kind: Kind,
    key: Range<usize>,
    value: Range<usize>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Put,
    /// A put of a value in `large_values`. [`Write::value`] is then an empty range, whose start is
    /// the index of the value.
    PutLarge,
    Delete,
    DeleteRange,
}

/// One write of a batch, with its bytes, as [`Batch::iter`] returns it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteRef<'b> {
    Put {
        key: &'b [u8],
        value: &'b [u8],
    },
    Delete {
        key: &'b [u8],
    },
    /// All keys from `from` on and below `to`.
    DeleteRange {
        from: &'b [u8],
        to: &'b [u8],
    },
}

impl Batch {
    /// The approximate size of the batch in RocksDB's encoding, in bytes.
    pub fn encoded_bytes(&self) -> usize {
        let large_bytes: usize = self.large_values.iter().map(Bytes::len).sum();
        self.buffer.len() + large_bytes + self.writes.len() * WRITE_HEAD_BYTES + BATCH_HEAD_BYTES
    }

    /// Sorts the writes by column and key. That makes them cheaper, because RocksDB finds the
    /// position of each key near the previous key. Writes of the same key stay in order. A batch
    /// that deletes a range is not sorted.
    pub fn sort(&mut self) {
        let Self { buffer, writes, .. } = self;
        if writes.iter().any(|write| write.kind == Kind::DeleteRange) {
            // Sorting could move a write across a range delete that covers its key.
            return;
        }
        // Sorting by column alone is cheap. Most columns are then already in order, because their
        // keys begin with a revision.
        writes.sort_by_key(|write| write.column as u8);
        for column in writes.chunk_by_mut(|a, b| a.column == b.column) {
            column.sort_by_key(|write| buffer.get(write.key.clone()));
        }
    }

    /// Removes all writes, and frees most of the memory.
    pub fn clear(&mut self) {
        self.buffer.clear();
        self.writes.clear();
        self.large_values.clear();
        self.buffer.shrink_to(KEPT_BYTES);
        self.writes.shrink_to(KEPT_BYTES / size_of::<Write>());
    }

    /// Adds a put. The key and the value are each given as parts, which are concatenated.
    pub fn put(&mut self, column: Column, key: &[&[u8]], value: &[&[u8]]) {
        self.push(column, Kind::Put, key, value);
    }

    fn put_large(&mut self, column: Column, key: &[u8], value: &Bytes) {
        let key = self.append(&[key]);
        let index = self.large_values.len();
        self.large_values.push(value.clone());
        self.writes.push(Write { column, kind: Kind::PutLarge, key, value: index..index });
    }

    pub fn delete(&mut self, column: Column, key: &[&[u8]]) {
        self.push(column, Kind::Delete, key, &[]);
    }

    pub fn delete_range(&mut self, column: Column, from: &[u8], to: &[u8]) {
        self.push(column, Kind::DeleteRange, &[from], &[to]);
    }

    pub fn iter(&self) -> impl Iterator<Item = (Column, WriteRef<'_>)> {
        let bytes = |range: &Range<usize>| self.buffer.get(range.clone()).unwrap_or_default();
        self.writes.iter().map(move |write| {
            let key = bytes(&write.key);
            let value = bytes(&write.value);
            let write_ref = match write.kind {
                Kind::Put => WriteRef::Put { key, value },
                Kind::PutLarge => {
                    let value = self.large_values.get(write.value.start);
                    WriteRef::Put { key, value: value.map(AsRef::as_ref).unwrap_or_default() }
                }
                Kind::Delete => WriteRef::Delete { key },
                Kind::DeleteRange => WriteRef::DeleteRange { from: key, to: value },
            };
            (write.column, write_ref)
        })
    }

    /// The column and the key of the last write, if that write is a put of a small value.
    pub fn last_put(&self) -> Option<(Column, &[u8])> {
        let last = self.writes.last().filter(|write| write.kind == Kind::Put)?;
        Some((last.column, self.buffer.get(last.key.clone())?))
    }

    /// Adds the rows that a mutation writes or removes. `columns.rs` has their layout.
    pub fn add(&mut self, mutation: &Mutation) {
        match mutation {
            Mutation::SetValue { at, value } => {
                self.put_large(Column::Values, &encode_position(*at), value);
            }
            Mutation::SetLive { key, version } => {
                let at = encode_position(version.modified);
                self.put(Column::Latest, &[key], &[&at, &version.fields]);
            }
            Mutation::RemoveLive { key } => self.delete(Column::Latest, &[key]),
            Mutation::RemoveLiveRange { first, last } => {
                self.delete_range(Column::Latest, first, &successor(last));
            }
            Mutation::LogEvent(event) => self.log_event(event),
            Mutation::LogBirth { at, key, born } => {
                let kind = if *born { codec::CREATED } else { codec::DELETED };
                self.put(Column::Births, &[&encode_position(*at)], &[&[kind], key]);
            }
            Mutation::Attach { lease, key } => {
                self.put(Column::LeaseKeys, &[&encode_number(*lease), key], &[]);
            }
            Mutation::Detach { lease, key } => {
                self.delete(Column::LeaseKeys, &[&encode_number(*lease), key]);
            }
            Mutation::DetachUntil { lease, last } => {
                let until = codec::lease_key(*lease, &successor(last));
                self.delete_range(Column::LeaseKeys, &encode_number(*lease), &until);
            }
            Mutation::SetLease { id, ttl } => {
                self.put(Column::Lease, &[&encode_number(*id)], &[&encode_number(*ttl)]);
            }
            Mutation::SetLeaseLeft { id, ttl, left } => {
                let row = [encode_number(*ttl), encode_number(*left)];
                self.put(Column::Lease, &[&encode_number(*id)], &[&row[0], &row[1]]);
            }
            Mutation::RemoveLease { id } => self.delete(Column::Lease, &[&encode_number(*id)]),
            // A compaction writes nothing here. The row `meta/state` records the compacted
            // revision, and `Store::reclaim` removes the old rows later.
            Mutation::Compacted { .. } => {}
            Mutation::SetAlarms(alarms) => {
                self.put(Column::Meta, &[META_ALARMS], &[&codec::encode_alarms(alarms)]);
            }
            Mutation::SetMember(member) => {
                let id = member.id.to_be_bytes();
                self.put(Column::Members, &[&id], &[&codec::encode_member(member)]);
            }
            Mutation::RemoveMember { id } => {
                // An empty row marks the member as removed.
                self.put(Column::Members, &[&id.to_be_bytes()], &[]);
            }
            Mutation::Mark { unix_ms, revision } => {
                let time = encode_number(*unix_ms);
                let revision = encode_number(*revision);
                self.put(Column::Marks, &[&time], &[&revision]);
            }
            Mutation::Unmark { unix_ms } => self.delete(Column::Marks, &[&encode_number(*unix_ms)]),
            Mutation::Auth(row) => self.add_auth(row),
            Mutation::SetStandby(Some(role)) => {
                self.put(Column::Meta, &[META_STANDBY], &[&role::encode_standby(role)]);
            }
            Mutation::SetStandby(None) => self.delete(Column::Meta, &[META_STANDBY]),
            Mutation::SetTakeOver(Some(state)) => {
                self.put(Column::Meta, &[META_TAKE_OVER], &[&role::encode_take_over(state)]);
            }
            Mutation::SetTakeOver(None) => self.delete(Column::Meta, &[META_TAKE_OVER]),
            Mutation::SetHandOver(Some(state)) => {
                self.put(Column::Meta, &[META_HAND_OVER], &[&role::encode_hand_over(state)]);
            }
            Mutation::SetHandOver(None) => self.delete(Column::Meta, &[META_HAND_OVER]),
            Mutation::SetLevel(level) => {
                self.put(Column::Meta, &[META_LEVEL], &[&level.to_be_bytes()]);
            }
        }
    }

    fn add_auth(&mut self, row: &Row) {
        // The row `Switch` says whether auth is on. It is stored only once the cluster has had a
        // user or a role, which is what `META_HAS_USERS` records.
        if matches!(row, Row::Switch(_)) {
            self.put(Column::Meta, &[META_HAS_USERS], &[]);
        }
        match auth::encode(row) {
            (key, Some(value)) => self.put(Column::Meta, &key, &[&value]),
            (key, None) => self.delete(Column::Meta, &key),
        }
    }

    /// Writes the event. If the change has ended (overwritten or deleted) a version, this also
    /// indexes that version in `history`.
    fn log_event(&mut self, event: &LoggedEvent) {
        let at = encode_position(event.at);
        let head = codec::encode_event_head(event);
        let Some(ended) = &event.ended else {
            self.put(Column::Events, &[&at], &[&head, &event.key]);
            return;
        };
        let written_at = encode_position(ended.modified);
        self.put(Column::History, &[&codec::escape_key(&event.key), &at], &[&written_at]);
        self.put(Column::Events, &[&at], &[&head, &event.key, &written_at, &ended.fields]);
        // The ended version has a large value in `values`, which a compaction may now free.
        if ended.fields().apart.is_some() {
            self.put(Column::Garbage, &[&written_at], &[&at]);
        }
    }

    fn push(&mut self, column: Column, kind: Kind, key: &[&[u8]], value: &[&[u8]]) {
        let key = self.append(key);
        let value = self.append(value);
        self.writes.push(Write { column, kind, key, value });
    }

    fn append(&mut self, parts: &[&[u8]]) -> Range<usize> {
        let start = self.buffer.len();
        for part in parts {
            self.buffer.extend_from_slice(part);
        }
        start..self.buffer.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(batch: &Batch) -> Vec<(Column, &[u8], &[u8])> {
        let parts = |(column, write)| match write {
            WriteRef::Put { key, value } => (column, key, value),
            WriteRef::Delete { key } => (column, key, &b"-"[..]),
            WriteRef::DeleteRange { from, to } => (column, from, to),
        };
        batch.iter().map(parts).collect()
    }

    #[test]
    fn sorting_keeps_the_writes_of_a_key_in_order() {
        let mut batch = Batch::default();
        batch.put(Column::History, &[b"a"], &[b"1"]);
        batch.put(Column::Latest, &[b"b"], &[b"2"]);
        batch.put(Column::Latest, &[b"a"], &[b"3"]);
        batch.delete(Column::Latest, &[b"b"]);
        batch.put(Column::Latest, &[b"b"], &[b"1"]);
        batch.sort();
        let expected: [(Column, &[u8], &[u8]); 5] = [
            (Column::Latest, b"a", b"3"),
            (Column::Latest, b"b", b"2"),
            (Column::Latest, b"b", b"-"),
            (Column::Latest, b"b", b"1"),
            (Column::History, b"a", b"1"),
        ];
        assert_eq!(keys(&batch), expected);
    }

    #[test]
    fn a_batch_that_deletes_a_range_stays_as_it_is() {
        let mut batch = Batch::default();
        batch.put(Column::Events, &[b"b"], &[b"1"]);
        batch.delete_range(Column::Events, b"a", b"c");
        batch.put(Column::Events, &[b"a"], &[b"2"]);
        let before = batch.clone();
        batch.sort();
        assert_eq!(keys(&batch), keys(&before));
    }
}
