//! Range: which rows a read returns, in which order, and how many there are in all.
//!
//! A large value is stored apart from its row. A scan with [`Detail::Heads`] does not read it.

use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::ops::ControlFlow;

use crate::command::{Range, Sort, SortTarget};
use crate::kv::version::Fields;
use crate::view::{Detail, Visit};
use crate::{At, Fault, KeyValue, Order, RowRef, Timeline, Version};

/// Memory for the rows that are sorted for one response. A range that needs more is refused.
pub const SORTED_BYTES_MAX: usize = 64 << 20;

/// The fields of a range response other than its rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Summary {
    /// Rows were left out because of the limit.
    pub more: bool,
    /// The number of keys in the range at that revision, without limit and filters.
    pub count: i64,
}

/// Whether the response is ordered by key, so that the rows need no sorting.
pub fn is_by_key(query: &Range) -> bool {
    query.sort.is_none_or(|sort| sort.target == SortTarget::Key)
}

/// The direction of the scan for a response that is ordered by key.
pub fn order(query: &Range) -> Order {
    let is_descending = query.sort.is_some_and(|sort| sort.descending);
    if is_descending { Order::Descending } else { Order::Ascending }
}

/// The `count` of a response. `rows_read` is the number of rows that passed the filters, or `None`
/// if the read stopped before the end of the range. Knowing it may save a second scan.
pub fn count(
    view: &impl Timeline,
    query: &Range,
    at: At,
    rows_read: Option<i64>,
) -> Result<i64, Fault> {
    match rows_read {
        // etcd serves keys-only reads from its index, and counts 0 when no row is left.
        Some(0) if query.keys_only => Ok(0),
        Some(taken) if !query.is_filtered() => Ok(taken),
        _ => view.count(&query.range, at),
    }
}

/// Passes the rows of a query to `take` in key order, until the limit is reached or `take` breaks.
/// Returns whether more rows follow.
pub fn read_page(
    view: &impl Timeline,
    query: &Range,
    at: At,
    detail: Detail,
    take: Visit<'_>,
) -> Result<bool, Fault> {
    let limit = if query.limit > 0 { query.limit } else { i64::MAX };
    let detail = if query.keys_only { Detail::Heads } else { detail };
    let mut taken = 0;
    let mut is_full = false;
    let mut more = false;
    view.scan_at(order(query), &query.range, at, detail, &mut |row| {
        if query.is_filtered() && !passes_filters(query, &row.fields()) {
            return ControlFlow::Continue(());
        }
        // The scan runs one row past the page, to learn whether more rows follow.
        if taken == limit || is_full {
            more = true;
            return ControlFlow::Break(());
        }
        taken += 1;
        let row = if query.keys_only { without_value(row) } else { row };
        is_full = take(row).is_break();
        ControlFlow::Continue(())
    })?;
    Ok(more)
}

/// Sorts the rows of a query in memory, and returns them up to the limit. This is needed unless the
/// query [`is_by_key`]. Large values are read only if the rows are sorted by value. Returns `None`
/// if the rows need more than `bytes_max` of memory.
pub fn read_sorted(
    view: &impl Timeline,
    query: &Range,
    at: At,
    bytes_max: usize,
) -> Result<Option<(Vec<KeyValue>, Summary)>, Fault> {
    let limit = usize::try_from(query.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX);
    let sort = query.sort.unwrap_or(Sort { target: SortTarget::Key, descending: false });
    let by_value = sort.target == SortTarget::Value;
    let detail = if by_value { Detail::Whole } else { Detail::Heads };
    let mut scanned_count = 0;
    let mut matching_count = 0;
    let mut bytes = 0;
    // The heap contains the `limit` rows that sort first so far. Its top is the row that sorts
    // last, which is dropped when an earlier row arrives.
    let mut best_rows = BinaryHeap::new();
    view.scan_at(Order::Ascending, &query.range, at, detail, &mut |row| {
        scanned_count += 1;
        if !passes_filters(query, &row.fields()) {
            return ControlFlow::Continue(());
        }
        matching_count += 1;
        if best_rows.len() == limit {
            let is_later = |last: &SortedRow| compare(row, last.kv.as_row(), sort).is_gt();
            if best_rows.peek().is_some_and(is_later) {
                return ControlFlow::Continue(());
            }
            if let Some(displaced) = best_rows.pop() {
                bytes -= displaced.bytes();
            }
        }
        // A value that is needed for sorting is removed only after the scan.
        let row = if query.keys_only && !by_value { without_value(row) } else { row };
        let sorted = SortedRow { kv: row.to_owned(), sort };
        bytes += sorted.bytes();
        best_rows.push(sorted);
        if bytes > bytes_max { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    if bytes > bytes_max {
        return Ok(None);
    }

    let mut kvs: Vec<_> = best_rows.into_sorted_vec().into_iter().map(|sorted| sorted.kv).collect();
    if query.keys_only && by_value {
        kvs = kvs.iter().map(with_lease_only).collect();
    }
    // etcd serves keys-only reads from its index, and counts 0 when no row is left.
    let count = if query.keys_only && kvs.is_empty() { 0 } else { scanned_count };
    Ok(Some((kvs, Summary { more: matching_count > limit, count })))
}

/// A row that is ordered by its position in a sorted response.
struct SortedRow {
    kv: KeyValue,
    sort: Sort,
}

impl SortedRow {
    /// The approximate size of the row in memory, in bytes.
    fn bytes(&self) -> usize {
        size_of::<Self>() + self.kv.key.len() + self.kv.version.fields.len()
    }
}

impl Ord for SortedRow {
    fn cmp(&self, other: &Self) -> Ordering {
        compare(self.kv.as_row(), other.kv.as_row(), self.sort)
    }
}

impl PartialOrd for SortedRow {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for SortedRow {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for SortedRow {}

/// Whether a row is within the query's bounds on revisions. A bound of 0 is not set.
fn passes_filters(query: &Range, fields: &Fields<'_>) -> bool {
    (query.max_modified == 0 || fields.modified <= query.max_modified)
        && (query.min_modified == 0 || fields.modified >= query.min_modified)
        && (query.max_create == 0 || fields.create <= query.max_create)
        && (query.min_create == 0 || fields.create >= query.min_create)
}

/// Compares two rows by the sort target. Ties are in ascending key order.
fn compare(a: RowRef<'_>, b: RowRef<'_>, sort: Sort) -> Ordering {
    let a_fields = a.fields();
    let b_fields = b.fields();
    let ascending = match sort.target {
        SortTarget::Key => a.key.cmp(b.key),
        SortTarget::Version => a_fields.version.cmp(&b_fields.version),
        SortTarget::Create => a_fields.create.cmp(&b_fields.create),
        SortTarget::Modified => a_fields.modified.cmp(&b_fields.modified),
        SortTarget::Value => a_fields.value.cmp(b_fields.value),
    };
    let order = if sort.descending { ascending.reverse() } else { ascending };
    order.then_with(|| a.key.cmp(b.key))
}

/// The row without its value and its lease, which etcd's keys-only response also omits.
fn without_value(row: RowRef<'_>) -> RowRef<'_> {
    let head_len = row.fields().head_len;
    RowRef { fields: row.fields.get(..head_len).unwrap_or_default(), ..row }
}

/// The row without its value but with its lease, as in etcd's keys-only response sorted by value.
fn with_lease_only(kv: &KeyValue) -> KeyValue {
    let fields = kv.version.fields();
    let modified = kv.version.modified;
    let lease = fields.lease;
    let version = Version::encode(fields.create, modified, fields.version, &[], lease);
    KeyValue { key: kv.key.clone(), version }
}
