//! Cursors that read the rows of a response in slices, because the rows may be too many to keep in
//! memory. Each cursor holds a [`HistoryGuard`], which protects its rows from compactions.
//! The guard expires if a compaction stops waiting for it, and a read of compacted rows then fails.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use metastore_domain::command::Range;
use metastore_domain::effects::{Deleted, RangeAt};
use metastore_domain::kv::key::successor;
use metastore_domain::mvcc::compact;
use metastore_domain::mvcc::range::{self, Summary};
use metastore_domain::view::Detail;
use metastore_domain::{At, KeyRange, KeyValue, Order, Revision, RowRef};
use parking_lot::Mutex;

use super::reader::{Reader, Unreadable};
use crate::store::{HistoryGuard, Rows};

/// A sort that needs more memory than this must hold `LONG_SORT`, so only one such sort runs at a
/// time.
const SHORT_SORT_BYTES: usize = 2 << 20;
static LONG_SORT: Mutex<()> = Mutex::new(());

/// A cursor over rows. A clone reads the same rows again, even if they are compacted meanwhile.
pub trait Slices: Clone + Send + 'static {
    fn has_more(&self) -> bool;

    /// Prepares the cursor to be stored until its client reads. This sorts the rows now, so that
    /// each clone need not do so. It also copies the keys of the range, which could otherwise keep
    /// a large request in memory.
    fn prepare(&mut self) -> Result<(), Unreadable> {
        Ok(())
    }

    /// The bytes of rows and keys that this cursor keeps in memory.
    fn held_bytes(&self) -> usize {
        0
    }

    /// Reads the next rows, until `take` stops it.
    fn read(&mut self, detail: Detail, take: Take<'_>) -> Result<(), Unreadable>;
}

fn row_bytes(kv: &KeyValue) -> usize {
    size_of_val(kv) + kv.key.len() + kv.version.fields.len()
}

/// The callback that receives each row.
type Take<'t> = &'t mut dyn FnMut(RowRef<'_>) -> Taken;

/// Whether the caller has taken a row, and whether it wants more.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Taken {
    More,
    Enough,
    /// The row was not taken: the next read begins with it.
    Refused,
}

impl Taken {
    /// Increments `taken` if the row was taken. Returns whether to continue.
    fn count_and_flow(self, taken: &mut i64) -> ControlFlow<()> {
        if self != Self::Refused {
            *taken += 1;
        }
        if self == Self::More { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    }
}

impl Reader {
    /// The rows of a range, as they are when the first of them is read.
    pub fn list(&self, query: Range) -> Listing {
        Listing::new(self, query, None, self.keep())
    }

    /// The rows of a range of a transaction. `kept` was made before the transaction.
    pub fn list_at(&self, range: RangeAt, kept: &HistoryGuard) -> Listing {
        Listing::new(self, range.query, Some(range.before), kept.clone())
    }

    /// The deleted versions, if the request asked for them. `kept` was made before the delete.
    pub fn removed(&self, deleted: Deleted, kept: &HistoryGuard) -> Removed {
        Removed::new(self, deleted, kept.clone())
    }

    /// The version that the put at `revision` has replaced. `kept` was made before the put.
    pub fn replaced(&self, previous: KeyValue, revision: i64, kept: &HistoryGuard) -> Replaced {
        Replaced { reader: self.clone(), previous: Some(previous), revision, kept: kept.clone() }
    }
}

/// The rows of a range at one moment.
#[derive(Debug, Clone)]
pub struct Listing {
    reader: Reader,
    query: Range,
    /// The rows are read as they were before this position. The first read sets it, unless the
    /// range is part of a transaction.
    before: Option<Revision>,
    /// The newest revision at the first read.
    store_revision: i64,
    /// The part of the range that is not read yet.
    rest: KeyRange,
    /// The number of rows that the limit still allows. A sorted listing does not count it down.
    limit_left: i64,
    /// The number of rows that the caller has taken so far.
    rows_taken: i64,
    /// Whether the range has rows after those that were taken, even if the limit excludes them.
    /// This is the field `more` of the response, whereas [`Slices::has_more`] respects the limit.
    has_rows_after: bool,
    /// All rows, if they are sorted by something else than the key.
    sorted: Option<Sorted>,
    kept: HistoryGuard,
}

#[derive(Debug, Clone)]
struct Sorted {
    rows: Arc<Vec<KeyValue>>,
    summary: Summary,
}

impl Listing {
    /// `kept` must have been created before the write at position `before`.
    fn new(reader: &Reader, query: Range, before: Option<Revision>, kept: HistoryGuard) -> Self {
        Self {
            reader: reader.clone(),
            before,
            store_revision: 0,
            rest: query.range.clone(),
            limit_left: if query.limit > 0 { query.limit } else { i64::MAX },
            rows_taken: 0,
            has_rows_after: !query.count_only && !query.range.is_empty(),
            sorted: None,
            kept,
            query,
        }
    }

    /// Whether the first rows that are read are the first of the response: there is no filter, and
    /// no other order.
    pub fn is_in_key_order_without_filter(&self) -> bool {
        range::is_by_key(&self.query) && !self.query.is_filtered()
    }

    /// Whether [`Self::summary`] is quick: all keys were read, or the revision is the newest or a
    /// recent one.
    pub fn is_count_cheap(&self) -> bool {
        let is_whole = !self.has_rows_after && !self.query.count_only && !self.query.is_filtered();
        let reads_newest = self.query.revision <= 0;
        is_whole || reads_newest || self.reader.is_recent(self.query.revision)
    }

    /// Returns the `more` and `count` fields of the response, and the store's revision at the first
    /// read. Call this after the last row was read.
    pub fn summary(&mut self) -> Result<(Summary, i64), Unreadable> {
        if let Some(Sorted { summary, .. }) = self.sorted {
            return Ok((summary, self.store_revision));
        }
        let summary = Summary { more: self.has_rows_after, count: self.count_keys()? };
        Ok((summary, self.store_revision))
    }

    /// Returns the number of keys in the range, regardless of the limit and the filters.
    fn count_keys(&mut self) -> Result<i64, Unreadable> {
        let more = self.has_rows_after;
        // If all rows were read, their number saves a second scan, unless the query has filters.
        let total_rows = (!more && !self.query.count_only).then_some(self.rows_taken);
        let is_page = more && self.query.revision > 0 && self.is_in_key_order_without_filter();
        // If this listing is one page of a list and another page follows, its count may be cached,
        // and it caches the count for the next page. The cache is keyed by the position that is
        // read.
        let page_position = if is_page { self.before } else { None };
        let cached = match page_position {
            Some(before) => self.reader.page_counts.take(before, &self.query.range),
            None => None,
        };
        let count = match cached {
            Some(count) => count,
            None => self.read_rows(|listing, rows, at| {
                Ok(range::count(rows, &listing.query, at, total_rows)?)
            })?,
        };
        if let Some(before) = page_position {
            self.reader.page_counts.note(before, &self.rest, count - self.rows_taken);
        }
        Ok(count)
    }

    /// Runs `read` on a snapshot, and passes it the point in history that this listing reads.
    fn read_rows<T>(
        &mut self,
        read: impl FnOnce(&mut Self, &Rows<'_>, At) -> Result<T, Unreadable>,
    ) -> Result<T, Unreadable> {
        let reader = self.reader.clone();
        let kept = self.kept.clone();
        // If the guard has expired, the read fails if the revision `oldest` is compacted.
        let oldest = match self.before {
            // The rows before a position may belong to the preceding revision.
            Some(before) => before.main - 1,
            // No revision is pinned yet, so an expired guard always fails the read.
            None => i64::MIN,
        };
        reader.read_guarded(&kept, oldest, |rows| {
            let at = self.pin_moment(rows)?;
            read(self, rows, at)
        })
    }

    /// Returns the point in history to read. The first call pins it, so that all slices are read at
    /// the same revision.
    fn pin_moment(&mut self, rows: &Rows<'_>) -> Result<At, Unreadable> {
        if let Some(before) = self.before {
            return Ok(At::Before(before));
        }
        let state = rows.state()?;
        let at = compact::readable(self.query.revision, state.compacted, state.revision)?;
        self.store_revision = state.revision;
        self.before = Some(match at {
            At::Now => Revision::start_of(state.revision + 1),
            At::Before(before) => before,
        });
        Ok(at)
    }

    fn read_by_key(&mut self, detail: Detail, take: Take<'_>) -> Result<(), Unreadable> {
        let page = Range { range: self.rest.clone(), limit: self.limit_left, ..self.query.clone() };
        let mut taken = 0;
        // The key of the row at which the read stops. Only that key is copied. It stays empty if
        // the range ends first, and `rest` is then not read again.
        let mut stop_key = Bytes::new();
        let mut is_refused = false;
        let more = self.read_rows(|_, rows, at| {
            let more = range::read_page(rows, &page, at, detail, &mut |row| {
                let verdict = take(row);
                is_refused = verdict == Taken::Refused;
                let flow = verdict.count_and_flow(&mut taken);
                if flow.is_break() || taken == page.limit {
                    stop_key = Bytes::copy_from_slice(row.key);
                }
                flow
            });
            Ok(more?)
        })?;
        self.has_rows_after = more || is_refused;
        self.rows_taken += taken;
        self.limit_left -= taken;

        // The rest includes a refused row, and excludes a taken one. The start of a range is
        // inclusive, and its end is exclusive.
        self.rest = match range::order(&self.query) {
            Order::Ascending => {
                let start = if is_refused { stop_key } else { successor(&stop_key) };
                self.rest.starting_at(start)
            }
            Order::Descending => {
                let end = if is_refused { successor(&stop_key) } else { stop_key };
                KeyRange::between(self.rest.start().clone(), Some(end))
            }
        };
        Ok(())
    }

    /// Returns all rows in the requested order. The first call reads and sorts them.
    fn sorted(&mut self) -> Result<Arc<Vec<KeyValue>>, Unreadable> {
        if let Some(sorted) = &self.sorted {
            return Ok(Arc::clone(&sorted.rows));
        }
        let mut sort = |bytes_max| {
            self.read_rows(|listing, rows, at| {
                Ok(range::read_sorted(rows, &listing.query, at, bytes_max)?)
            })
        };
        // A sort returns `None` if its rows exceed the limit. It is then repeated with the high
        // limit.
        let (sorted, summary) = match sort(SHORT_SORT_BYTES)? {
            Some(short) => short,
            None => {
                let _turn = LONG_SORT.lock();
                sort(range::SORTED_BYTES_MAX)?.ok_or(Unreadable::Unsortable)?
            }
        };
        let rows = Arc::new(sorted);
        self.sorted = Some(Sorted { rows: Arc::clone(&rows), summary });
        Ok(rows)
    }

    fn read_sorted(&mut self, detail: Detail, take: Take<'_>) -> Result<(), Unreadable> {
        let sorted = self.sorted()?;
        let begun = usize::try_from(self.rows_taken).unwrap_or(usize::MAX);
        let mut taken = 0;
        self.read_rows(|_, rows, _| {
            let unread = sorted.iter().skip(begun);
            let visited = rows
                .visit_versions(unread, detail, &mut |row| take(row).count_and_flow(&mut taken));
            Ok(visited?)
        })?;
        self.rows_taken += taken;
        self.has_rows_after = (self.rows_taken as usize) < sorted.len();
        Ok(())
    }
}

impl Slices for Listing {
    fn prepare(&mut self) -> Result<(), Unreadable> {
        self.query.range = self.query.range.detached();
        self.rest = self.rest.detached();
        if range::is_by_key(&self.query) { Ok(()) } else { self.sorted().map(drop) }
    }

    fn held_bytes(&self) -> usize {
        let key_bytes = |range: &KeyRange| range.start().len() + range.end().map_or(0, Bytes::len);
        let sorted_bytes: usize = match &self.sorted {
            Some(sorted) => sorted.rows.iter().map(row_bytes).sum(),
            None => 0,
        };
        sorted_bytes + key_bytes(&self.query.range) + key_bytes(&self.rest)
    }

    fn has_more(&self) -> bool {
        self.has_rows_after && self.limit_left > 0
    }

    fn read(&mut self, detail: Detail, take: Take<'_>) -> Result<(), Unreadable> {
        let mut bytes = 0;
        let take = &mut |row: RowRef<'_>| {
            bytes += row.key.len() + row.whole_len();
            take(row)
        };
        let result = if range::is_by_key(&self.query) {
            self.read_by_key(detail, take)
        } else {
            self.read_sorted(detail, take)
        };
        // A compaction continues to wait for a guard whose reader makes progress.
        self.kept.advance(bytes);
        result
    }
}

/// The versions that a delete removed, in the order of their keys.
#[derive(Debug, Clone)]
pub struct Removed {
    reader: Reader,
    /// The position in the event log of the next deleted version.
    next: Revision,
    left: i64,
    kept: HistoryGuard,
}

impl Removed {
    /// `kept` was made before the delete.
    fn new(reader: &Reader, deleted: Deleted, kept: HistoryGuard) -> Self {
        let (next, left) = match deleted.previous {
            Some(first) => (first, deleted.count),
            None => (Revision::default(), 0),
        };
        Self { reader: reader.clone(), next, left, kept }
    }
}

impl Slices for Removed {
    fn has_more(&self) -> bool {
        self.left > 0
    }

    fn read(&mut self, detail: Detail, take: Take<'_>) -> Result<(), Unreadable> {
        let mut taken = 0;
        let mut bytes = 0;
        // The deleted versions belong to the revision before the delete.
        self.reader.read_guarded(&self.kept, self.next.main - 1, |rows| {
            let ended = rows.visit_ended(self.next, self.left, detail, &mut |row| {
                bytes += row.key.len() + row.whole_len();
                take(row).count_and_flow(&mut taken)
            });
            Ok(ended?)
        })?;
        self.kept.advance(bytes);
        self.next.sub += taken;
        self.left -= taken;
        Ok(())
    }
}

/// One row: the version that a put has replaced.
#[derive(Debug, Clone)]
pub struct Replaced {
    reader: Reader,
    /// `None` after the row was read.
    previous: Option<KeyValue>,
    /// The revision of the put.
    revision: i64,
    kept: HistoryGuard,
}

impl Slices for Replaced {
    fn held_bytes(&self) -> usize {
        self.previous.as_ref().map_or(0, row_bytes)
    }

    fn has_more(&self) -> bool {
        self.previous.is_some()
    }

    fn read(&mut self, detail: Detail, take: Take<'_>) -> Result<(), Unreadable> {
        let mut taken = 0;
        let whole = self.previous.as_ref().map(KeyValue::as_row).filter(RowRef::is_whole);
        if let Some(row) = whole {
            // There is no further row, so it does not matter whether the caller wants more.
            let _wants_more = take(row).count_and_flow(&mut taken);
        } else {
            // A large value is stored apart from its version, and must be read from the store.
            self.reader.read_guarded(&self.kept, self.revision - 1, |rows| {
                let visited = rows.visit_versions(&self.previous, detail, &mut |row| {
                    take(row).count_and_flow(&mut taken)
                });
                Ok(visited?)
            })?;
        }
        if taken > 0 {
            self.previous = None;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use metastore_domain::{Machine, Mutation, Version};

    use super::*;
    use crate::replica::status::MemberStatus;
    use crate::store::columns::Column;
    use crate::store::engine::memory::MemoryEngine;
    use crate::store::{Applied, Batch, Store};

    #[test]
    fn a_guard_that_is_over_fails_only_reads_of_compacted_revisions() {
        let store = Store::new(Arc::new(MemoryEngine::default()));
        let mut batch = Batch::default();
        batch.set_state(&Machine { revision: 9, ..Machine::default() }, Applied::default());
        store.engine().write(&batch).unwrap();
        let reader = Reader::new(store.clone(), Arc::new(MemberStatus::new()));
        let kept = reader.keep();
        reader.status.make_visible(9, 5);
        store
            .reclaim_with_timeout(std::time::Duration::ZERO, 5, crate::store::Thoroughness::Thrifty)
            .unwrap();
        let is_readable = |revision: i64| {
            let query = Range::of(KeyRange::all());
            let before = Revision::start_of(revision + 1);
            let mut rows = reader.list_at(RangeAt { query, before }, &kept);
            rows.read(Detail::Whole, &mut |_row| Taken::More).is_ok()
        };
        assert_eq!([4, 5, 9].map(is_readable), [false, true, true]);
    }

    #[test]
    fn the_next_page_of_a_list_does_not_count_the_rest_again() {
        let store = Store::new(Arc::new(MemoryEngine::default()));
        let mut batch = Batch::default();
        for key in 1..=20 {
            let at = Revision::start_of(i64::from(key) + 1);
            let version = Version::encode(at.main, at, 1, b"v", 0);
            batch.add(&Mutation::SetLive { key: vec![key].into(), version });
        }
        let machine = Machine { revision: 21, ..Machine::default() };
        batch.set_state(&machine, Applied { index: 1, term: 1 });
        store.engine().write(&batch).unwrap();
        let reader = Reader::new(store.clone(), Arc::new(MemberStatus::new()));
        let count = |start: &'static [u8], revision| {
            let range = KeyRange::between(start.into(), None);
            let mut page = reader.list(Range { limit: 2, revision, ..Range::of(range) });
            page.read(Detail::Whole, &mut |_row| Taken::More).unwrap();
            page.summary().ok().map(|(summary, _)| summary.count)
        };
        assert_eq!(count(&[1], 21), Some(20));
        // A count would fail at this row.
        batch.put(Column::Latest, &[&[21]], &[b"short"]);
        store.engine().write(&batch).unwrap();
        assert_eq!(count(&[2, 0], 20), None, "another revision");
        assert_eq!([count(&[2, 0], 21), count(&[4, 0], 21)], [Some(18), Some(16)]);
    }
}
