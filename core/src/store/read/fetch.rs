//! Completes rows whose parts lie in other columns, many rows at a time.
//!
//! A large value is in `values`, and a version that has ended is in `events`. One sorted read of 64
//! keys costs a fraction of 64 single reads. So a row that lacks a part waits, the rows behind it
//! wait too, and when there are enough of them their parts are read together.

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::domain::view::{Detail, Visit};
use crate::domain::{Fault, Revision, RowRef, Version};
use crate::store::codec::{self, POSITION_LEN};
use crate::store::columns::Column;
use crate::store::engine::Reads;

/// The number of rows that wait for the first read. It doubles with each read: a reader that wants
/// one row must not pay for 64.
const ROWS_MIN: usize = 4;
const ROWS_MAX: usize = 64;
/// Waiting rows are also completed when they reach 256 KiB, however few they are. This threshold
/// doubles with each read, up to 4 MiB.
const BYTES_MIN: usize = 256 << 10;
const BYTES_MAX: usize = 4 << 20;

/// Passes rows on to `visit` in their order. Adds large values if `detail` asks for them.
pub(super) struct Fetcher<'f> {
    reads: &'f dyn Reads,
    detail: Detail,
    visit: Visit<'f>,
    waiting: Vec<Waiting>,
    waiting_bytes: usize,
    /// The missing parts are read when the waiting rows reach `rows` in number or `bytes` in size.
    rows: usize,
    bytes: usize,
    fault: Option<Fault>,
}

struct Waiting {
    key: Vec<u8>,
    version: Location,
}

enum Location {
    /// In memory, perhaps without its value.
    Here(Version),
    /// In the event of the change that ended it.
    EndedBy(Revision),
}

impl<'f> Fetcher<'f> {
    pub(crate) fn new(reads: &'f dyn Reads, detail: Detail, visit: Visit<'f>) -> Self {
        let (waiting, fault) = (Vec::new(), None);
        let (rows, bytes) = (ROWS_MIN, BYTES_MIN);
        Self { reads, detail, visit, waiting, waiting_bytes: 0, rows, bytes, fault }
    }

    /// Adds a row. After a `Break` no other row may be added.
    pub(super) fn add(&mut self, row: RowRef<'_>) -> ControlFlow<()> {
        let is_complete = self.detail == Detail::Heads || row.is_whole();
        if is_complete && self.waiting.is_empty() {
            return (self.visit)(row);
        }
        let version =
            Version { modified: row.modified, fields: Bytes::copy_from_slice(row.fields) };
        self.waiting_bytes += version.whole_len();
        self.wait(row.key, Location::Here(version))
    }

    /// Adds the version of `key` that the change at `at` ended.
    pub(super) fn add_ended(&mut self, key: &[u8], at: Revision) -> ControlFlow<()> {
        self.wait(key, Location::EndedBy(at))
    }

    /// Passes on the rows that still wait. Must be called at the end, also after a `Break`: it
    /// returns the fault of a read that has failed.
    pub(crate) fn finish(mut self) -> Result<(), Fault> {
        if self.fault.is_none() && !self.waiting.is_empty() {
            // There is no further row that a `Break` could stop.
            let _flow = self.set_waiting();
        }
        self.fault.map_or(Ok(()), Err)
    }

    fn wait(&mut self, key: &[u8], version: Location) -> ControlFlow<()> {
        self.waiting.push(Waiting { key: key.to_vec(), version });
        if self.waiting.len() < self.rows && self.waiting_bytes < self.bytes {
            return ControlFlow::Continue(());
        }
        self.rows = (2 * self.rows).min(ROWS_MAX);
        self.bytes = (2 * self.bytes).min(BYTES_MAX);
        self.set_waiting()
    }

    fn set_waiting(&mut self) -> ControlFlow<()> {
        let waiting = std::mem::take(&mut self.waiting);
        self.waiting_bytes = 0;
        match read_ended(self.reads, waiting).and_then(|rows| self.visit_versions(rows)) {
            Ok(flow) => flow,
            Err(fault) => {
                self.fault = Some(fault);
                ControlFlow::Break(())
            }
        }
    }

    /// Reads values and visits the rows, about 4 MiB of them at a time.
    fn visit_versions(
        &mut self,
        mut rows: Vec<(Vec<u8>, Version)>,
    ) -> Result<ControlFlow<()>, Fault> {
        while !rows.is_empty() {
            let mut bytes = 0;
            let fitting = rows.iter().take_while(|(_, version)| {
                let has_space = bytes < BYTES_MAX;
                bytes += version.whole_len();
                has_space
            });
            let later = rows.split_off(fitting.count());
            if self.detail == Detail::Whole {
                fetch_values(self.reads, rows.iter_mut().map(|(_, version)| version).collect())?;
            }
            for (key, Version { modified, fields }) in &rows {
                if (self.visit)(RowRef { key, modified: *modified, fields }).is_break() {
                    return Ok(ControlFlow::Break(()));
                }
            }
            rows = later;
        }
        Ok(ControlFlow::Continue(()))
    }
}

/// The versions of the waiting rows. Large values are still missing.
fn read_ended(reads: &dyn Reads, waiting: Vec<Waiting>) -> Result<Vec<(Vec<u8>, Version)>, Fault> {
    let ended = waiting.iter().filter_map(|it| match it.version {
        Location::EndedBy(at) => Some(at),
        Location::Here(_) => None,
    });
    let mut ended = get_at_positions(reads, Column::Events, ended.collect())?.into_iter();
    let mut rows = Vec::with_capacity(waiting.len());
    for Waiting { key, version } in waiting {
        let version = match version {
            Location::Here(version) => version,
            Location::EndedBy(at) => ended_version(at, ended.next().flatten())?,
        };
        rows.push((key, version));
    }
    Ok(rows)
}

fn ended_version(at: Revision, row: Option<Bytes>) -> Result<Version, Fault> {
    let key = codec::encode_position(at);
    let damaged = || codec::damaged_row(Column::Events, &key);
    let row = row.ok_or_else(damaged)?;
    codec::decode_event(&key, &row).ok_or_else(damaged)?.ended()?.ok_or_else(damaged)
}

/// Adds the values from the column `values` to those versions that lack theirs.
pub(super) fn fetch_values(reads: &dyn Reads, versions: Vec<&mut Version>) -> Result<(), Fault> {
    let lacks = |version: &Version| version.fields().apart.is_some();
    let mut lacking: Vec<_> = versions.into_iter().filter(|version| lacks(version)).collect();
    let positions = lacking.iter().map(|version| version.modified).collect();
    let values = get_at_positions(reads, Column::Values, positions)?;
    for (version, value) in lacking.iter_mut().zip(values) {
        let whole = value.and_then(|value| version.with_value(&value));
        let at = codec::encode_position(version.modified);
        **version = whole.ok_or_else(|| codec::damaged_row(Column::Values, &at))?;
    }
    Ok(())
}

/// The rows at `positions`, in the same order. Reads them in sorted order, as [`Reads::get_many`]
/// demands.
fn get_at_positions(
    reads: &dyn Reads,
    column: Column,
    positions: Vec<Revision>,
) -> Result<Vec<Option<Bytes>>, Fault> {
    let mut sorted: Vec<_> = positions.into_iter().enumerate().collect();
    sorted.sort_unstable_by_key(|(_, at)| *at);
    let encode = |(_, at): &(usize, Revision)| codec::encode_position(*at);
    let keys: Vec<[u8; POSITION_LEN]> = sorted.iter().map(encode).collect();
    let wanted: Vec<&[u8]> = keys.iter().map(<[u8; POSITION_LEN]>::as_slice).collect();
    let found = reads.get_many(column, &wanted)?;
    let mut indexed: Vec<_> = sorted.into_iter().map(|(index, _)| index).zip(found).collect();
    indexed.sort_unstable_by_key(|(index, _)| *index);
    Ok(indexed.into_iter().map(|(_, row)| row).collect())
}
