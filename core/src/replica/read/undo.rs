//! The reads of `undo` in a running member.

use bytes::Bytes;
use metastore_domain::Revision;
use metastore_domain::mvcc::compact;
use metastore_domain::undo::{Page, Scope};

use super::reader::{Reader, Unreadable};
use crate::store::read::undo::{self, Deletions};

impl Reader {
    /// The keys of the scope at `revision`, from the key `from` on; 0 is the newest revision.
    pub fn page(&self, scope: &Scope, from: Bytes, revision: i64) -> Result<Page, Unreadable> {
        let oldest = if revision > 0 { revision } else { self.status.visible_revision() };
        self.kept(&self.keep(), oldest, |rows| {
            let state = rows.state()?;
            let at = compact::readable(revision, state.compacted, state.revision)?;
            Ok(undo::keys(rows, scope, from, at)?)
        })
    }

    /// The deletions from the position `from` on that can still be undone, and the compacted
    /// revision at the time of the read.
    pub fn deletions(&self, scope: &Scope, from: Revision) -> Result<(Deletions, i64), Unreadable> {
        let kept = self.keep();
        self.kept(&kept, self.status.compacted().max(from.main - 1), |rows| {
            let compacted = rows.state()?.compacted.max(0);
            let from = from.max(Revision::start_of(compacted + 1));
            Ok((undo::deletions(rows, scope, from)?, compacted))
        })
    }

    /// Whether the key that `revision` has put was deleted since, or marked for deletion.
    pub fn is_deleted_after(&self, key: &[u8], revision: i64) -> Result<bool, Unreadable> {
        self.kept(&self.keep(), self.status.visible_revision(), |rows| {
            Ok(undo::is_deleted_after(rows, key, revision)?)
        })
    }
}
