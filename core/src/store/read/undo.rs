//! The reads for `metastore-core undo`, which puts keys back to an earlier state: the keys at a
//! revision, the deletions in the history, and whether a key that `undo` has put back still exists.
//!
//! Kubernetes may delete an object in two steps. It first sets the object's `deletionTimestamp`,
//! which makes the object *terminating*, and later deletes the key. Both steps count as deletions.

use std::ops::ControlFlow;

use bytes::Bytes;
use metastore_domain::undo::{Deletion, DeletionKind, KEY_OVERHEAD_BYTES, PAGE_BYTES, Page, Scope};
use metastore_domain::view::Detail;
use metastore_domain::{At, Fault, Order, Revision, RowRef, Timeline, Version, View};
use metastore_messages::kubernetes::Object;

use super::rows::Rows;
use crate::store::codec::EventRow;

/// One page of deletions, in revision order.
#[derive(Debug, Default)]
pub struct Deletions {
    pub deletions: Vec<Deletion>,
    /// Where the next page begins; `None` if this is the last page.
    pub next: Option<Revision>,
    pub read_bytes: usize,
}

/// Reads one page of the keys in `scope` as they were at `at`, beginning with the key `from`.
pub fn keys(rows: &Rows<'_>, scope: &Scope, from: Bytes, at: At) -> Result<Page, Fault> {
    let mut page = Page::default();
    let visit = &mut |row: RowRef<'_>| page.add(row, scope);
    rows.scan_at(Order::Ascending, &scope.range(from), at, Detail::Whole, visit)?;
    Ok(page)
}

/// Reads one page of the deletions in `scope`, beginning with the change at `from`. The caller must
/// make sure that no compaction has removed the history from there on.
pub fn deletions(rows: &Rows<'_>, scope: &Scope, from: Revision) -> Result<Deletions, Fault> {
    let mut page = Deletions::default();
    rows.scan_events(from, rows.state()?.revision, &mut |event, row_bytes| {
        if page.read_bytes >= PAGE_BYTES {
            page.next = Some(event.at);
            return Ok(ControlFlow::Break(()));
        }
        page.read_bytes += row_bytes + KEY_OVERHEAD_BYTES;
        if scope.contains(event.key)
            && let Some(ended) = event.ended()?
        {
            // A large value is stored apart from its row, so `row_bytes` does not include it.
            page.read_bytes += ended.fields().apart.map_or(0, |large_value| large_value.len);
            if let Some(deletion) = classify_deletion(rows, event, ended)? {
                page.deletions.push(deletion);
            }
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(page)
}

/// Returns the deletion that `event` represents, or `None` for an ordinary put. `ended` is the
/// version that the event overwrote or deleted.
fn classify_deletion(
    rows: &Rows<'_>,
    event: EventRow<'_>,
    ended: Version,
) -> Result<Option<Deletion>, Fault> {
    let EventRow { key, at, is_delete, .. } = event;
    let has_lease = ended.fields().lease != 0;
    let kind = match Object::of(&rows.whole(ended)?.value()) {
        Some(Object::Terminating) if is_delete => DeletionKind::Finalized,
        _ if is_delete => DeletionKind::Deleted,
        Some(Object::Active) if is_terminating(rows, rows.written_at(key, at)?)? => {
            DeletionKind::Marked
        }
        _ => return Ok(None),
    };
    Ok(Some(Deletion { key: Bytes::copy_from_slice(key), revision: at.main, kind, has_lease }))
}

/// Whether `key`, which was put at `revision`, has since been deleted or become terminating. A key
/// that was deleted and created again counts as deleted.
pub fn is_deleted_after(rows: &Rows<'_>, key: &[u8], revision: i64) -> Result<bool, Fault> {
    match rows.live(key)?.filter(|live| live.fields().create <= revision) {
        None => Ok(true),
        Some(live) if live.modified.main == revision => Ok(false),
        Some(changed) => is_terminating(rows, Some(changed)),
    }
}

fn is_terminating(rows: &Rows<'_>, version: Option<Version>) -> Result<bool, Fault> {
    let Some(version) = version else { return Ok(false) };
    Ok(Object::is_terminating(&rows.whole(version)?.value()))
}
