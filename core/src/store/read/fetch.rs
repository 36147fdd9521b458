//! Completes rows whose parts are stored in other columns, many rows at a time.
//!
//! A large value is stored in the column `values`. A version that was overwritten or deleted
//! (*ended*) is stored in `events`, in the row of the change that ended it. One sorted read of 64
//! keys costs a fraction of 64 single reads. So a row that lacks a part is queued, and to keep the
//! order, so are the rows after it. When the queue is full, all missing parts are read together.
//! [`Fetcher`] does this for scans. The free functions add values to versions that are in memory.
//!
//! The key in both columns is a *position*: the [`Revision`] of a change.

use std::ops::ControlFlow;

use bytes::{Bytes, BytesMut};
use metastore_domain::view::{Detail, Visit};
use metastore_domain::{Fault, Revision, RowRef, Version};

use crate::store::codec::{self, POSITION_LEN};
use crate::store::columns::Column;
use crate::store::engine::{Pinned, Purpose, Reads};

/// The length of the queue before the first read. It doubles with each read, up to [`ROWS_MAX`], so
/// that a reader that wants one row does not pay for 64.
const FIRST_QUEUE_ROWS: usize = 4;
const ROWS_MAX: usize = 64;
/// The most bytes of queued rows, and of the values in one read. That much stays in the
/// processor's cache.
const BYTES_MAX: usize = 128 << 10;

/// Passes rows to `visit` in the order in which they were added. Adds their large values if
/// `detail` asks for them.
pub(super) struct Fetcher<'f> {
    reads: &'f dyn Reads,
    detail: Detail,
    visit: Visit<'f>,
    queue: Vec<QueuedRow>,
    queued_bytes: usize,
    /// The missing parts are read when this many rows are queued.
    queue_rows_max: usize,
    /// A reused buffer in which a row's fields are joined with its large value.
    joined_fields: BytesMut,
    /// The fault of a failed read, which [`Self::finish`] returns.
    fault: Option<Fault>,
}

struct QueuedRow {
    key: Vec<u8>,
    location: Location,
}

enum Location {
    /// In memory, perhaps without its value.
    Here(Version),
    /// In the event of the change that ended it.
    EndedBy(Revision),
}

impl<'f> Fetcher<'f> {
    pub(crate) fn new(reads: &'f dyn Reads, detail: Detail, visit: Visit<'f>) -> Self {
        Self {
            reads,
            detail,
            visit,
            queue: Vec::new(),
            queued_bytes: 0,
            queue_rows_max: FIRST_QUEUE_ROWS,
            joined_fields: BytesMut::new(),
            fault: None,
        }
    }

    /// Adds a row. After a `Break` no other row may be added.
    pub(super) fn add(&mut self, row: RowRef<'_>) -> ControlFlow<()> {
        let is_complete = self.detail == Detail::Heads || row.is_whole();
        if is_complete && self.queue.is_empty() {
            return (self.visit)(row);
        }
        let version =
            Version { modified: row.modified, fields: Bytes::copy_from_slice(row.fields) };
        self.queued_bytes += version.fields.len();
        self.enqueue(row.key, Location::Here(version))
    }

    /// Adds the version of `key` that the change at `at` ended.
    pub(super) fn add_ended(&mut self, key: &[u8], at: Revision) -> ControlFlow<()> {
        self.enqueue(key, Location::EndedBy(at))
    }

    /// Visits the rows that are still queued. It must be called at the end, even after a `Break`,
    /// because it returns the fault of a failed read.
    pub(crate) fn finish(mut self) -> Result<(), Fault> {
        if self.fault.is_none() && !self.queue.is_empty() {
            // There is no further row that a `Break` could stop.
            let _flow = self.visit_queued();
        }
        self.fault.map_or(Ok(()), Err)
    }

    /// Queues a row. If the queue is then full, completes and visits all queued rows.
    fn enqueue(&mut self, key: &[u8], location: Location) -> ControlFlow<()> {
        self.queued_bytes += key.len();
        self.queue.push(QueuedRow { key: key.to_vec(), location });
        if self.queue.len() < self.queue_rows_max && self.queued_bytes < BYTES_MAX {
            return ControlFlow::Continue(());
        }
        self.queue_rows_max = (2 * self.queue_rows_max).min(ROWS_MAX);
        self.visit_queued()
    }

    fn visit_queued(&mut self) -> ControlFlow<()> {
        let queue = std::mem::take(&mut self.queue);
        self.queued_bytes = 0;
        match read_ended(self.reads, queue).and_then(|rows| self.visit_versions(&rows)) {
            Ok(flow) => flow,
            Err(fault) => {
                self.fault = Some(fault);
                ControlFlow::Break(())
            }
        }
    }

    /// Reads values and visits the rows, about [`BYTES_MAX`] at a time.
    fn visit_versions(
        &mut self,
        mut rows: &[(Vec<u8>, Version)],
    ) -> Result<ControlFlow<()>, Fault> {
        let Self { reads, detail, visit, joined_fields, .. } = self;
        let lacks_value = |version: &Version| *detail == Detail::Whole && !version.is_whole();
        let versions = rows.iter().map(|(_, version)| version);
        read_ahead(*reads, versions.filter(|version| lacks_value(version)), Purpose::List);
        while !rows.is_empty() {
            let (now, later) = rows.split_at(rows_in_next_read(rows));

            let lacking = now.iter().filter(|(_, version)| lacks_value(version));
            let positions = lacking.map(|(_, version)| version.modified);
            let mut values = get_at_positions(*reads, Column::Values, positions)?.into_iter();
            for (key, version) in now {
                let fields = if lacks_value(version) {
                    join_with_value(version, values.next().flatten(), joined_fields)?
                } else {
                    &version.fields[..]
                };
                if visit(RowRef { key, modified: version.modified, fields }).is_break() {
                    return Ok(ControlFlow::Break(()));
                }
            }
            rows = later;
        }
        Ok(ControlFlow::Continue(()))
    }
}

/// Encodes the fields of `version` with its large `value` in `buffer`, and returns them. A value
/// that is missing or does not match the version is damage.
fn join_with_value<'b>(
    version: &Version,
    value: Option<Pinned<'_>>,
    buffer: &'b mut BytesMut,
) -> Result<&'b [u8], Fault> {
    buffer.clear();
    let joined = value.and_then(|it| version.put_with_value(buffer, (*it).as_ref()));
    joined.ok_or_else(|| damaged_value(version))?;
    Ok(&buffer[..])
}

/// How many of `rows` to complete together: those up to the row that reaches [`BYTES_MAX`].
fn rows_in_next_read(rows: &[(Vec<u8>, Version)]) -> usize {
    let mut bytes = 0;
    for (index, (_key, version)) in rows.iter().enumerate() {
        bytes += version.whole_len();
        if bytes >= BYTES_MAX {
            return index + 1;
        }
    }
    rows.len()
}

/// Returns the key and the version of each queued row, and reads the ended versions from `events`.
/// Large values are still missing.
fn read_ended(reads: &dyn Reads, queue: Vec<QueuedRow>) -> Result<Vec<(Vec<u8>, Version)>, Fault> {
    let ended = queue.iter().filter_map(|row| match row.location {
        Location::EndedBy(at) => Some(at),
        Location::Here(_) => None,
    });
    let mut ended = get_at_positions(reads, Column::Events, ended)?.into_iter();
    let mut rows = Vec::with_capacity(queue.len());
    for QueuedRow { key, location } in queue {
        let version = match location {
            Location::Here(version) => version,
            Location::EndedBy(at) => ended_version(at, ended.next().flatten())?,
        };
        rows.push((key, version));
    }
    Ok(rows)
}

fn ended_version(at: Revision, row: Option<Pinned<'_>>) -> Result<Version, Fault> {
    let key = codec::encode_position(at);
    let damaged = || codec::damaged_row(Column::Events, &key);
    let row = row.ok_or_else(damaged)?;
    let event = codec::decode_event(&key, (*row).as_ref()).ok_or_else(damaged)?;
    event.ended()?.ok_or_else(damaged)
}

/// Returns the version with its value. The value stays in the cache for the next read of that key.
pub(super) fn whole(reads: &dyn Reads, version: Version) -> Result<Version, Fault> {
    if version.is_whole() {
        return Ok(version);
    }
    let value = reads.get_pinned(Column::Values, &codec::encode_position(version.modified))?;
    let whole = value.and_then(|value| version.with_value((*value).as_ref()));
    whole.ok_or_else(|| damaged_value(&version))
}

/// Adds the missing large values to versions that were read from events. Each value is read once,
/// even if several events contain its version.
pub(super) fn add_values(reads: &dyn Reads, mut versions: Vec<&mut Version>) -> Result<(), Fault> {
    versions.retain(|version| !version.is_whole());
    versions.sort_unstable_by_key(|version| version.modified);
    let mut distinct: Vec<Version> = versions.iter().map(|version| (**version).clone()).collect();
    distinct.dedup_by_key(|version| version.modified);
    // Each group contains the copies of one version, in the same order as `distinct`. Each part
    // of `distinct` consumes as many groups as it has versions.
    let mut copy_groups = versions.chunk_by_mut(|one, next| one.modified == next.modified);
    for part in distinct.chunks(ROWS_MAX) {
        read_ahead(reads, part.iter(), Purpose::Events);
        let values = get_at_positions(reads, Column::Values, part.iter().map(|it| it.modified))?;
        for ((version, value), copies) in part.iter().zip(values).zip(&mut copy_groups) {
            let whole = value.and_then(|value| version.with_value((*value).as_ref()));
            let whole = whole.ok_or_else(|| damaged_value(version))?;
            for copy in copies {
                copy.clone_from(&whole);
            }
        }
    }
    Ok(())
}

/// Brings the large values of these versions into the page cache, with only one value in memory at
/// a time. Errors are ignored: the read that needs the value reports them.
pub(super) fn load_values(reads: &dyn Reads, versions: &[Version]) {
    for part in versions.chunks(ROWS_MAX) {
        read_ahead(reads, part.iter(), Purpose::Events);
        for version in part {
            drop(get_at_positions(reads, Column::Values, [version.modified].into_iter()));
        }
    }
}

/// Tells the engine which values will be read next, so that it can fetch them in the background.
/// The first value is left out, because the caller reads it immediately. So is a value of
/// [`BYTES_MAX`] or more: reading it is limited by the disk's bandwidth, not by its latency.
fn read_ahead<'v>(
    reads: &dyn Reads,
    versions: impl Iterator<Item = &'v Version>,
    purpose: Purpose,
) {
    let short = versions.skip(1).filter(|version| version.whole_len() < BYTES_MAX);
    let keys: Vec<_> = short.map(|version| codec::encode_position(version.modified)).collect();
    let wanted: Vec<&[u8]> = keys.iter().map(<[u8; POSITION_LEN]>::as_slice).collect();
    reads.read_ahead(&wanted, purpose);
}

fn damaged_value(version: &Version) -> Fault {
    codec::damaged_row(Column::Values, &codec::encode_position(version.modified))
}

/// Returns the rows at `positions`, in the same order. It reads them in sorted order, as
/// [`Reads::get_many`] requires.
fn get_at_positions(
    reads: &dyn Reads,
    column: Column,
    positions: impl Iterator<Item = Revision>,
) -> Result<Vec<Option<Pinned<'_>>>, Fault> {
    let mut sorted: Vec<_> = positions.enumerate().collect();
    if sorted.is_empty() {
        return Ok(Vec::new());
    }
    sorted.sort_unstable_by_key(|(_, at)| *at);
    let encode = |(_, at): &(usize, Revision)| codec::encode_position(*at);
    let keys: Vec<[u8; POSITION_LEN]> = sorted.iter().map(encode).collect();
    let wanted: Vec<&[u8]> = keys.iter().map(<[u8; POSITION_LEN]>::as_slice).collect();
    let found = reads.get_many_pinned(column, &wanted)?;
    // Restore the order of `positions`.
    let mut indexed: Vec<_> = sorted.into_iter().map(|(index, _)| index).zip(found).collect();
    indexed.sort_unstable_by_key(|(index, _)| *index);
    Ok(indexed.into_iter().map(|(_, row)| row).collect())
}
