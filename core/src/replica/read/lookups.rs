//! The reads of a [`Reader`] other than ranges and events. They serve authentication, a standby,
//! the command `undo`, and the queues of locks and elections, in this order.
//!
//! Each result passes through `Reader::report_fault`, directly or in `Reader::read_guarded`. That
//! calls the reader's fault hook if the read has failed, and returns the result unchanged. The
//! guard of `Reader::keep` delays compactions from removing rows during a read.

use std::ops::ControlFlow;

use bytes::Bytes;
use metastore_domain::auth::{Caller, Needs, Token};
use metastore_domain::command::{KeyChange, TokenHash};
use metastore_domain::lease::locks::{Place, Queue};
use metastore_domain::mvcc::compact;
use metastore_domain::standby::Condenser;
use metastore_domain::undo::{Page, Scope};
use metastore_domain::view::Detail;
use metastore_domain::{Fault, KeyRange, Rejection, Revision, View};

use super::reader::{Reader, Unreadable};
use crate::store::read::key_history::{key_written_at, last_written_keys};
use crate::store::read::undo::{self, Deletions};
use crate::store::read::users;

/// The cost of reading one key of a queue, in addition to the key's length in bytes.
const COST_PER_KEY: usize = 1 << 10;
/// The queue of a lock or an election is short if reading it costs less than this. So a short queue
/// has fewer than 256 keys.
const SHORT_QUEUE_COST: usize = 256 * COST_PER_KEY;

impl Reader {
    /// Checks the rights of `caller` against the newest state.
    pub fn check_rights(
        &self,
        caller: &Caller,
        request: &(impl Needs + ?Sized),
    ) -> Result<(), Unreadable> {
        // The rights to a lease depend on its keys, which the check reads one at a time.
        let first_key = |lease, from: &[u8]| {
            let mut page = self.store.at_one_moment(|rows| rows.lease_keys(lease, from, 1))?;
            Ok(page.keys.pop())
        };
        let granted_or_denied =
            self.report_fault(self.status.auth().check(caller, request, &first_key))?;
        granted_or_denied.map_err(|denial| Rejection::Auth(denial).into())
    }

    /// The stored token with this hash. Only etcd's "simple" tokens are stored, and JWTs are not.
    pub fn token(&self, hash: &TokenHash) -> Result<Option<Token>, Fault> {
        self.report_fault(users::token(self.store.engine().newest(), hash))
    }

    /// The number of changes of users and roles, and a checksum of their stored rows.
    pub fn auth_digest(&self) -> Result<users::Digest, Fault> {
        self.report_fault(users::digest(self.store.engine().snapshot().as_ref()))
    }

    /// On a standby, passes `part` of the source's next revision to `condenser`, together with the
    /// current rows. The condenser describes a revision that is too large for one log entry in
    /// terms of these rows.
    pub fn condense(&self, condenser: &mut Condenser, part: &[KeyChange]) -> Result<(), Fault> {
        // Large values are stored apart from their versions. Without this guard, entries of another
        // leader could replace and compact such a value during the read.
        let _kept = self.keep();
        self.report_fault(self.store.at_one_moment(|rows| condenser.add(rows, part)))
    }

    /// The first key that a client has changed at `revision`, if the history shows one.
    pub fn key_written_at(&self, revision: i64) -> Result<Option<Bytes>, Fault> {
        self.report_fault(self.store.at_one_moment(|rows| key_written_at(rows, revision)))
    }

    /// The keys of the last change and of the last put; none without history. A standby
    /// compares these keys with its source, to verify that both have the same history.
    pub fn last_written_keys(&self) -> Result<Vec<Bytes>, Fault> {
        self.report_fault(self.store.at_one_moment(last_written_keys))
    }

    /// Reads one page of the keys of `scope` at `revision` for `undo`, starting at the key `from`.
    /// The revision 0 means the newest revision.
    pub fn undo_page(&self, scope: &Scope, from: Bytes, revision: i64) -> Result<Page, Unreadable> {
        let oldest = if revision > 0 { revision } else { self.status.visible_revision() };
        self.read_guarded(&self.keep(), oldest, |rows| {
            let state = rows.state()?;
            let at = compact::readable(revision, state.compacted, state.revision)?;
            Ok(undo::keys(rows, scope, from, at)?)
        })
    }

    /// The deletions from the position `from` on that can still be undone, and the compacted
    /// revision at the time of the read.
    pub fn deletions(&self, scope: &Scope, from: Revision) -> Result<(Deletions, i64), Unreadable> {
        let kept = self.keep();
        // Undoing a deletion requires the revision before it.
        let oldest = self.status.compacted().max(from.main - 1);
        self.read_guarded(&kept, oldest, |rows| {
            // The compacted revision is −1 before the first compaction.
            let compacted = rows.state()?.compacted.max(0);
            let from = from.max(Revision::start_of(compacted + 1));
            Ok((undo::deletions(rows, scope, from)?, compacted))
        })
    }

    /// Whether `key`, which was put at `revision`, has since been deleted, or has become a
    /// Kubernetes object that is terminating.
    pub fn is_deleted_after(&self, key: &[u8], revision: i64) -> Result<bool, Unreadable> {
        self.read_guarded(&self.keep(), self.status.visible_revision(), |rows| {
            Ok(undo::is_deleted_after(rows, key, revision)?)
        })
    }

    /// Whether `range` has so few keys that a serving thread may read them itself.
    pub fn is_short_queue(&self, range: &KeyRange) -> Result<bool, Fault> {
        let mut cost_left = SHORT_QUEUE_COST;
        self.report_fault(self.store.newest().scan(range, Detail::Heads, &mut |row| {
            cost_left = cost_left.saturating_sub(row.key.len() + COST_PER_KEY);
            if cost_left == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        }))?;
        Ok(cost_left > 0)
    }

    /// The key of `range` with the lowest create revision. Reads every key of the range.
    pub fn first_in_queue(&self, range: &KeyRange) -> Result<Option<Place>, Fault> {
        let mut first: Option<Place> = None;
        self.report_fault(self.store.at_one_moment(|rows| {
            rows.scan(range, Detail::Heads, &mut |row| {
                let create = row.fields().create;
                // The keys come in ascending order, so the smallest key wins if several have the
                // same create revision.
                if first.as_ref().is_none_or(|first| create < first.create) {
                    first = Some(Place { create, key: Bytes::copy_from_slice(row.key) });
                }
                ControlFlow::Continue(())
            })
        }))?;
        Ok(first)
    }

    /// The oldest keys of `range` that fit into `bytes_max`, and the revision of the read. Reads
    /// every key of the range.
    pub fn queue(&self, range: &KeyRange, bytes_max: usize) -> Result<(Queue, i64), Fault> {
        self.report_fault(self.store.at_one_moment(|rows| {
            let mut queue = Queue::default();
            rows.scan(range, Detail::Heads, &mut |row| {
                queue.insert(row.key, row.fields().create, bytes_max);
                ControlFlow::Continue(())
            })?;
            Ok((queue, rows.state()?.revision))
        }))
    }
}
