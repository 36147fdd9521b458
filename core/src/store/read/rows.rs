//! Reads versions of keys, ranges, counts and events from the store's rows, for the state machine
//! and for clients' reads.
//!
//! A *revision* numbers a transaction, and is an `i64`. A *position* identifies one change within a
//! transaction. Despite its name, the type [`Revision`] is a position: `main` is the revision, and
//! `sub` numbers the change. An [`At`] selects the state to read: the newest one, or the one before
//! a position.
//!
//! A version is *live* until a change *ends* it by overwriting or deleting it. It is then *dead*.
//!
//! * The column `latest` contains the live versions.
//! * `events` contains each change, with the version that it ended and a running total of all dead
//!   versions so far ([`DeadTotals`]).
//! * `history` indexes the dead versions by key.
//! * `values` contains the large values. A version that includes its value is *whole*.

use std::ops::ControlFlow;

use bytes::Bytes;
use metastore_domain::mvcc::DeadTotals;
use metastore_domain::view::{Detail, LeaseKeysPage, Visit};
use metastore_domain::{
    At, Fault, KeyRange, KeyValue, Order, Revision, RowRef, Timeline, Version, View,
};

use super::births::net_created_from;
use super::counts::Counts;
use super::deleted::live::CursorSource;
use super::fetch::{self, Fetcher};
use super::past::{Lifetime, scan_before};
use super::prefetch::Prefetched;
use crate::store::codec::{self, EventRow, encode_position, row_of_latest};
use crate::store::columns::Column;
use crate::store::engine::{Cursor, Reads};
use crate::store::state::StateRow;

/// One call of `lease_keys` returns at most about 4 MiB of keys.
const KEY_BYTES_MAX: usize = 4 << 20;
/// A count at an older revision reads `births`, the log of created and deleted keys, unless a scan
/// of the range is cheaper. Up to this many rows of `births` are always considered cheap.
const BIRTHS_BUDGET_MIN: i64 = 1000;

/// A reader of rows. If it is based on a RocksDB snapshot, all its reads see the same state.
/// Otherwise each read sees the newest rows.
#[derive(Clone, Copy)]
pub struct Rows<'r> {
    reads: &'r dyn Reads,
    counts: Option<CountSource<'r>>,
    prefetched: Option<&'r Prefetched>,
}

/// What a reader needs to count keys without reading them.
#[derive(Clone, Copy)]
struct CountSource<'r> {
    counts: &'r Counts,
    /// The newest rows. If the counts are newer than the reader's rows, these say which keys were
    /// created or deleted in between.
    newest: &'r dyn Reads,
}

impl std::fmt::Debug for Rows<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Rows")
    }
}

impl<'r> Rows<'r> {
    pub fn new(reads: &'r dyn Reads) -> Self {
        Self { reads, counts: None, prefetched: None }
    }

    /// Creates a reader that uses `counts` to count the keys of a range without reading each key,
    /// and to skip deleted keys. `reads` must be a RocksDB snapshot, unless the caller is the
    /// thread that writes. `newest` reads the current rows, which may be newer than `reads`.
    pub fn counted(reads: &'r dyn Reads, counts: &'r Counts, newest: &'r dyn Reads) -> Self {
        Self { counts: Some(CountSource { counts, newest }), ..Self::new(reads) }
    }

    /// Returns a reader that takes live versions from `prefetched` if they are there. It is valid
    /// only until the next write.
    pub fn with_prefetched(self, prefetched: &'r Prefetched) -> Self {
        Self { prefetched: Some(prefetched), ..self }
    }

    pub fn reads(&self) -> &'r dyn Reads {
        self.reads
    }

    /// Reads the revisions, the totals and the applied entry that belong to these rows.
    pub fn state(&self) -> Result<StateRow, Fault> {
        StateRow::read(self.reads)
    }

    /// The version that `key` had before the change at `before`.
    pub fn version_before(&self, key: &[u8], before: Revision) -> Result<Option<Version>, Fault> {
        if let Some(live) = self.live(key)?.filter(|version| version.modified < before) {
            return Ok(Some(live));
        }
        match self.first_ended(key, before)? {
            Some(Lifetime { made_at, ended_at }) if made_at < before => {
                self.version_ended_by(ended_at)
            }
            _ => Ok(None),
        }
    }

    /// The version that the change at `position` ended.
    pub fn version_ended_by(&self, position: Revision) -> Result<Option<Version>, Fault> {
        let key = encode_position(position);
        let Some(row) = self.reads.get(Column::Events, &key)? else {
            return Ok(None);
        };
        let event = codec::decode_event(&key, &row);
        event.ok_or_else(|| codec::damaged_row(Column::Events, &key))?.ended()
    }

    /// The version of `key` that the change at `position` wrote.
    pub fn written_at(&self, key: &[u8], position: Revision) -> Result<Option<Version>, Fault> {
        if let Some(live) = self.live(key)?.filter(|version| version.modified == position) {
            return Ok(Some(live));
        }
        // That change itself has ended the previous version, so the search begins after it.
        let next_position = Revision::new(position.main, position.sub + 1);
        match self.first_ended(key, next_position)? {
            Some(Lifetime { made_at, ended_at }) if made_at == position => {
                self.version_ended_by(ended_at)
            }
            _ => Ok(None),
        }
    }

    /// The first version of `key` that ended at the position `from` or later.
    fn first_ended(&self, key: &[u8], from: Revision) -> Result<Option<Lifetime>, Fault> {
        let mut start = codec::escape_key(key);
        let key_len = start.len();
        start.extend_from_slice(&encode_position(from));
        let cursor = self.reads.cursor(Column::History, &start, None)?;
        let Some((found, row)) = cursor.row() else {
            return Ok(None);
        };
        if found.get(..key_len) != start.get(..key_len) || found.len() != start.len() {
            // The row belongs to a later key.
            return Ok(None);
        }
        let damaged = || codec::damaged_row(Column::History, found);
        let ended_at = found.get(key_len..).and_then(codec::decode_position).ok_or_else(damaged)?;
        let made_at = codec::decode_position(row).ok_or_else(damaged)?;
        Ok(Some(Lifetime { made_at, ended_at }))
    }

    /// Visits the versions that were ended by `count` consecutive changes of one revision,
    /// beginning with the change at `first`.
    pub fn visit_ended(
        &self,
        first: Revision,
        count: i64,
        detail: Detail,
        visit: Visit<'_>,
    ) -> Result<(), Fault> {
        let mut fetcher = Fetcher::new(self.reads, detail, visit);
        let mut cursor = self.reads.cursor(Column::Events, &encode_position(first), None)?;
        for offset in 0..count {
            let expected_key = encode_position(Revision::new(first.main, first.sub + offset));
            let damaged = || codec::damaged_row(Column::Events, &expected_key);
            let (key, row) =
                cursor.row().filter(|(key, _)| *key == expected_key).ok_or_else(damaged)?;
            let event = codec::decode_event(key, row).ok_or_else(damaged)?;
            let ended = codec::decode_row(event.key, event.ended).ok_or_else(damaged)?;
            if fetcher.add(ended).is_break() {
                break;
            }
            cursor.advance()?;
        }
        fetcher.finish()
    }

    /// Visits `kvs`, and first reads their large values if `detail` asks for them.
    pub fn visit_versions<'k>(
        &self,
        kvs: impl IntoIterator<Item = &'k KeyValue>,
        detail: Detail,
        visit: Visit<'_>,
    ) -> Result<(), Fault> {
        let mut fetcher = Fetcher::new(self.reads, detail, visit);
        for kv in kvs {
            if fetcher.add(kv.as_row()).is_break() {
                break;
            }
        }
        fetcher.finish()
    }

    /// Adds the missing large values to versions that were read from events.
    pub fn add_values(&self, versions: Vec<&mut Version>) -> Result<(), Fault> {
        fetch::add_values(self.reads, versions)
    }

    /// Brings the large values of these versions into the page cache.
    pub fn load_values(&self, versions: &[Version]) {
        fetch::load_values(self.reads, versions);
    }

    /// Visits the events from the position `from` up to the newest revision.
    pub fn events(
        &self,
        from: Revision,
        visit: &mut dyn FnMut(EventRow<'_>) -> ControlFlow<()>,
    ) -> Result<(), Fault> {
        let start = encode_position(from);
        // Stop at the visible revision: a large delete writes its events before it is visible.
        let end = encode_position(Revision::start_of(self.state()?.revision + 1));
        let cursor = self.reads.cursor(Column::Events, &start, Some(&end))?;
        visit_events(cursor, &mut |event, _row_bytes| Ok(visit(event)))
    }

    /// Like [`Self::events`], but it stops after `last_revision`, which must be visible. It adds
    /// nothing to the cache, so it suits reading much of the history once.
    pub(super) fn scan_events(
        &self,
        from: Revision,
        last_revision: i64,
        visit: VisitEvent<'_>,
    ) -> Result<(), Fault> {
        if from.main > last_revision {
            return Ok(());
        }
        let end = encode_position(Revision::start_of(last_revision + 1));
        visit_events(self.reads.scan(Column::Events, &encode_position(from), Some(&end))?, visit)
    }

    /// Counts the keys of a range by reading each of them.
    pub fn scan_count(&self, range: &KeyRange, at: At) -> Result<i64, Fault> {
        let mut count = 0;
        self.scan_at(Order::Ascending, range, at, Detail::Heads, &mut |_row| {
            count += 1;
            ControlFlow::Continue(())
        })?;
        Ok(count)
    }

    /// Returns the source of cursors on the column `latest`.
    fn latest_cursors(&self) -> CursorSource<'r> {
        let gaps = self.counts.map(|source| source.counts.gaps());
        CursorSource { reads: self.reads, column: Column::Latest, gaps }
    }

    fn scan_newest(
        &self,
        order: Order,
        range: &KeyRange,
        fetcher: &mut Fetcher<'_>,
    ) -> Result<(), Fault> {
        let mut cursor = self.latest_cursors().cursor(order, range)?;
        while let Some((key, row)) = cursor.row() {
            if fetcher.add(row_of_latest(key, row)?).is_break() {
                break;
            }
            cursor.advance()?;
        }
        Ok(())
    }

    /// Passes to `fetcher` the versions that the keys of `range` had before the position `before`.
    fn scan_past(
        &self,
        order: Order,
        range: &KeyRange,
        before: Revision,
        fetcher: &mut Fetcher<'_>,
    ) -> Result<(), Fault> {
        let newest_revision = self.state()?.revision;
        if before.main > newest_revision {
            return self.scan_newest(order, range, fetcher);
        }
        scan_before(self.latest_cursors(), order, range, before, newest_revision, fetcher)
    }
}

/// Takes an event and the size of its row.
type VisitEvent<'v> = &'v mut dyn FnMut(EventRow<'_>, usize) -> Result<ControlFlow<()>, Fault>;

fn visit_events(mut cursor: Box<dyn Cursor + '_>, visit: VisitEvent<'_>) -> Result<(), Fault> {
    while let Some((key, row)) = cursor.row() {
        let event = codec::decode_event(key, row);
        let event = event.ok_or_else(|| codec::damaged_row(Column::Events, key))?;
        if visit(event, row.len())?.is_break() {
            break;
        }
        cursor.advance()?;
    }
    Ok(())
}

impl View for Rows<'_> {
    fn live(&self, key: &[u8]) -> Result<Option<Version>, Fault> {
        if let Some(version_or_none) = self.prefetched.and_then(|rows| rows.find(key)) {
            return Ok(version_or_none.clone());
        }
        let Some(row) = self.reads.get(Column::Latest, key)? else {
            return Ok(None);
        };
        let version = codec::decode_version(row);
        version.map(Some).ok_or_else(|| codec::damaged_row(Column::Latest, key))
    }

    fn whole(&self, version: Version) -> Result<Version, Fault> {
        fetch::whole(self.reads, version)
    }

    fn scan(&self, range: &KeyRange, detail: Detail, visit: Visit<'_>) -> Result<(), Fault> {
        self.scan_at(Order::Ascending, range, At::Now, detail, visit)
    }

    fn lease_keys(&self, lease: i64, from: &[u8], most: usize) -> Result<LeaseKeysPage, Fault> {
        let start = codec::lease_key(lease, from);
        let lease_prefix = codec::encode_number(lease);
        let mut keys = Vec::new();
        let mut bytes = 0;
        let mut has_more = false;
        // The range ends at the prefix of the next lease, if there is one. Without an end, RocksDB
        // would step over the deleted keys of all later leases.
        let next_prefix = u64::from_be_bytes(lease_prefix).checked_add(1).map(u64::to_be_bytes);
        let end = next_prefix.map(|prefix| Bytes::copy_from_slice(&prefix));
        let range = KeyRange::between(start.into(), end);
        let gaps = self.counts.map(|source| source.counts.lease_gaps());
        let cursors = CursorSource { reads: self.reads, column: Column::LeaseKeys, gaps };
        let mut cursor = cursors.cursor(Order::Ascending, &range)?;
        while let Some(key) = cursor.row().and_then(|(key, _)| key.strip_prefix(&lease_prefix)) {
            if keys.len() == most || bytes > KEY_BYTES_MAX {
                has_more = true;
                break;
            }
            bytes += key.len();
            keys.push(Bytes::copy_from_slice(key));
            cursor.advance()?;
        }
        Ok(LeaseKeysPage { keys, has_more })
    }

    fn dead_until(&self, revision: i64) -> Result<DeadTotals, Fault> {
        // The totals are running totals, so only the last event up to `revision` is read.
        let end = encode_position(Revision::start_of(revision + 1));
        let backwards = self.reads.cursor_in(Order::Descending, Column::Events, &[], Some(&end))?;
        let Some((key, row)) = backwards.row() else {
            return Ok(DeadTotals::default());
        };
        let event = codec::decode_event(key, row);
        Ok(event.ok_or_else(|| codec::damaged_row(Column::Events, key))?.dead)
    }
}

impl Timeline for Rows<'_> {
    fn scan_at(
        &self,
        order: Order,
        range: &KeyRange,
        at: At,
        detail: Detail,
        visit: Visit<'_>,
    ) -> Result<(), Fault> {
        if range.is_empty() {
            return Ok(());
        }
        let mut fetcher = Fetcher::new(self.reads, detail, visit);
        match (range.as_single(), at) {
            (Some(key), _) => {
                let version = match at {
                    At::Now => self.live(key)?,
                    At::Before(position) => self.version_before(key, position)?,
                };
                if let Some(Version { modified, fields }) = version {
                    // There is no further row that a `Break` could stop.
                    let _flow = fetcher.add(RowRef { key, modified, fields: &fields });
                }
            }
            (None, At::Now) => self.scan_newest(order, range, &mut fetcher)?,
            (None, At::Before(position)) => self.scan_past(order, range, position, &mut fetcher)?,
        }
        fetcher.finish()
    }

    fn count(&self, range: &KeyRange, at: At) -> Result<i64, Fault> {
        let Some(CountSource { counts, newest }) = self.counts else {
            return self.scan_count(range, at);
        };
        if range.as_single().is_some() {
            return self.scan_count(range, at);
        }
        if range.is_empty() {
            return Ok(0);
        }
        let revision = self.state()?.revision;
        let current_count = counts.count(range, self.reads, revision, newest)?;
        let At::Before(from) = at else { return Ok(current_count) };
        // Correct the current count by the keys created and deleted since `from`. If that needs
        // more rows than the range has keys, scanning the range is cheaper. The number of revisions
        // does not predict the cost: most revisions overwrite a key.
        let rows_max = current_count.max(BIRTHS_BUDGET_MIN);
        match net_created_from(self.reads, range, from, revision, rows_max)? {
            Some(net_created) => Ok(current_count - net_created),
            None => self.scan_count(range, at),
        }
    }
}

#[cfg(test)]
#[path = "rows_tests.rs"]
mod tests;
