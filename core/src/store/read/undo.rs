//! The reads of `undo`: keys at a revision, the deletions in the history, and whether a key
//! that it has written is still there.

use std::ops::ControlFlow;

use bytes::Bytes;
use metastore_domain::undo::{Deletion, DeletionKind, KEY_BYTES, PAGE_BYTES, Page, Scope};
use metastore_domain::view::Detail;
use metastore_domain::{At, Fault, Order, Revision, RowRef, Timeline, Version, View};
use metastore_messages::kubernetes::Object;

use super::rows::Rows;

/// Deletions in the order of their revisions.
#[derive(Debug, Default)]
pub struct Deletions {
    pub deletions: Vec<Deletion>,
    /// Where the next page begins; `None` in the last one.
    pub next: Option<Revision>,
    pub read_bytes: usize,
}

/// A change that has ended a version.
struct Change {
    key: Bytes,
    at: Revision,
    is_delete: bool,
    ended: Version,
}

/// The keys of the scope at `at`, from the key `from` on.
pub fn keys(rows: &Rows<'_>, scope: &Scope, from: Bytes, at: At) -> Result<Page, Fault> {
    let mut page = Page::default();
    let visit = &mut |row: RowRef<'_>| page.add(row, scope);
    rows.scan_at(Order::Ascending, &scope.range(from), at, Detail::Whole, visit)?;
    Ok(page)
}

/// The deletions in the scope, from the position `from` on. Its rows must not be reclaimed.
pub fn deletions(rows: &Rows<'_>, scope: &Scope, from: Revision) -> Result<Deletions, Fault> {
    let mut page = Deletions::default();
    let mut changes = Vec::new();
    rows.events(from, &mut |event| {
        if page.read_bytes >= PAGE_BYTES {
            page.next = Some(event.at);
            return ControlFlow::Break(());
        }
        page.read_bytes += event.key.len() + event.ended.len() + KEY_BYTES;
        if scope.contains(event.key)
            && let Some(ended) = event.ended().transpose()
        {
            let apart = ended.as_ref().ok().and_then(|ended| ended.fields().apart);
            page.read_bytes += apart.map_or(0, |apart| apart.len);
            let key = Bytes::copy_from_slice(event.key);
            let change = |ended| Change { key, at: event.at, is_delete: event.is_delete, ended };
            changes.push(ended.map(change));
        }
        ControlFlow::Continue(())
    })?;
    for change in changes {
        page.deletions.extend(deletion(rows, change?)?);
    }
    Ok(page)
}

fn deletion(rows: &Rows<'_>, change: Change) -> Result<Option<Deletion>, Fault> {
    let Change { key, at, is_delete, ended } = change;
    let has_lease = ended.fields().lease != 0;
    let kind = match Object::of(&rows.whole(ended)?.value()) {
        Some(Object::Terminating) if is_delete => DeletionKind::Finalized,
        _ if is_delete => DeletionKind::Deleted,
        Some(Object::Active) if is_terminating(rows, rows.written_at(&key, at)?)? => {
            DeletionKind::Marked
        }
        _ => return Ok(None),
    };
    Ok(Some(Deletion { key, revision: at.main, kind, has_lease }))
}

/// Whether the key that `revision` has put was deleted since, or marked for deletion.
pub fn is_deleted_after(rows: &Rows<'_>, key: &[u8], revision: i64) -> Result<bool, Fault> {
    match rows.live(key)?.filter(|live| live.fields().create <= revision) {
        None => Ok(true),
        Some(live) if live.modified.main == revision => Ok(false),
        changed => is_terminating(rows, changed),
    }
}

fn is_terminating(rows: &Rows<'_>, version: Option<Version>) -> Result<bool, Fault> {
    let Some(version) = version else { return Ok(false) };
    Ok(Object::is_terminating(&rows.whole(version)?.value()))
}
