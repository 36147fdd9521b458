//! The traits through which commands read the store, and an overlay that adds pending writes.
//!
//! A key's *live* version is its current one. A large value is stored *apart* from its row, and is
//! read only on request.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;

use super::effects::{Mutation, Spill, Spilled};
use super::kv::key::successor;
use super::kv::spans::Spans;
use super::kv::version::APART_BYTES;
use super::mvcc::DeadTotals;
use super::{Fault, KeyRange, Revision, RowRef, Version};

/// The point in history that a read sees.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum At {
    /// The newest state.
    Now,
    /// The state before the write at this position, which is neither compacted nor in the future.
    Before(Revision),
}

impl At {
    /// The state right after `revision`.
    pub const fn after(revision: i64) -> Self {
        Self::Before(Revision::start_of(revision + 1))
    }
}

/// How much of each row to read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Detail {
    /// Reads only the *head* of each row, which lacks a value that is stored apart. This is enough
    /// to read keys, revisions and leases.
    Heads,
    Whole,
}

/// Some consecutive keys of a lease, in ascending order.
#[derive(Debug)]
pub struct LeaseKeysPage {
    pub keys: Vec<Bytes>,
    /// Whether the lease has further keys after these.
    pub has_more: bool,
}

/// Which way to go through keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    Ascending,
    Descending,
}

impl Order {
    /// Whether `key` comes before `other`.
    pub fn is_before(self, key: &[u8], other: &[u8]) -> bool {
        match self {
            Self::Ascending => key < other,
            Self::Descending => key > other,
        }
    }
}

/// Called for each row; `Break` ends the scan.
pub type Visit<'v> = &'v mut dyn FnMut(RowRef<'_>) -> ControlFlow<()>;

/// The newest state, as the rules see it. RocksDB and the simulator's memory implement it through
/// `store/read/rows.rs`.
pub trait View {
    /// The live version of a key, without its value if that is stored apart.
    fn live(&self, key: &[u8]) -> Result<Option<Version>, Fault>;

    /// Completes a version with its value, if that is stored apart.
    fn whole(&self, version: Version) -> Result<Version, Fault>;

    /// Visits the keys of a range in ascending order.
    fn scan(&self, range: &KeyRange, detail: Detail, visit: Visit<'_>) -> Result<(), Fault>;

    /// Returns up to `most` keys of a lease in ascending order, starting at `from`. Pending writes
    /// are not visible, so a command that calls this must not share its write batch with other
    /// commands (`Command::needs_own_write`).
    fn lease_keys(&self, lease: i64, from: &[u8], most: usize) -> Result<LeaseKeysPage, Fault>;

    /// The totals of the versions that were replaced or deleted up to `revision`, including
    /// compacted ones.
    fn dead_until(&self, revision: i64) -> Result<DeadTotals, Fault>;
}

/// The state at any moment that can be read, for the ranges that clients ask for.
pub trait Timeline {
    /// Visits the keys of a range.
    fn scan_at(
        &self,
        order: Order,
        range: &KeyRange,
        at: At,
        detail: Detail,
        visit: Visit<'_>,
    ) -> Result<(), Fault>;

    /// The number of keys in a range.
    fn count(&self, range: &KeyRange, at: At) -> Result<i64, Fault>;
}

/// Pending writes on top of a view, so that a command sees the effects of earlier commands in its
/// batch.
///
/// Only reads of live versions and [`Self::first_lease_key`] see pending writes. Other reads of a
/// lease's keys, and reads of the event log, go directly to the base. `replica/write/backlog.rs`
/// therefore writes the batch before it applies a command that needs such a read.
pub struct Overlay<'v, V> {
    base: &'v V,
    /// Writes the parts of a large change early. See [`Self::with_spill`].
    spill: Option<&'v dyn Spill>,
    /// The pending version of each written key, or `None` if the key was deleted.
    written: BTreeMap<Bytes, Option<Version>>,
    /// The values of those versions in `written` whose value is stored apart, by their position.
    values: BTreeMap<Revision, Bytes>,
    /// Values of this length and more are stored apart from their rows.
    apart_bytes: usize,
    /// Ranges of deleted keys. An entry in `written` is newer and takes precedence.
    removed: Spans,
    /// Keys that were attached to a lease (true), or detached from it.
    attached: BTreeMap<(i64, Bytes), bool>,
}

impl<V> std::fmt::Debug for Overlay<'_, V> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Overlay")
            .field("live", &self.written)
            .field("removed", &self.removed)
            .finish()
    }
}

impl<'v, V: View> Overlay<'v, V> {
    pub fn new(base: &'v V) -> Self {
        Self {
            base,
            spill: None,
            written: BTreeMap::new(),
            values: BTreeMap::new(),
            apart_bytes: APART_BYTES,
            removed: Spans::default(),
            attached: BTreeMap::new(),
        }
    }

    /// Lets a large change be written early, in parts, through `spill`. The command must be alone
    /// in its batch.
    pub fn with_spill(self, spill: &'v dyn Spill) -> Self {
        Self { spill: Some(spill), ..self }
    }

    /// Sets the length from which a value is stored apart from its row.
    pub fn with_values_apart(self, apart_bytes: usize) -> Self {
        Self { apart_bytes, ..self }
    }

    pub(super) fn apart_bytes(&self) -> usize {
        self.apart_bytes
    }

    pub(super) fn spill(&self) -> Option<&'v dyn Spill> {
        self.spill
    }

    /// Forgets the pending writes that the base contains after a spill.
    pub(super) fn forget(&mut self, spilled: Spilled) {
        self.values.clear();
        if spilled == Spilled::AllRows {
            self.written.clear();
            self.removed = Spans::default();
        }
    }

    /// Makes a mutation visible to later reads.
    pub fn absorb(&mut self, mutation: &Mutation) {
        match mutation {
            Mutation::SetValue { at, value } => {
                self.values.insert(*at, value.clone());
            }
            Mutation::SetLive { key, version } => {
                self.written.insert(key.clone(), Some(version.clone()));
            }
            Mutation::RemoveLive { key } => {
                self.written.insert(key.clone(), None);
            }
            Mutation::RemoveLiveRange { first, last } => self.remove_range(first, last),
            // Attachments are tracked only for later commands. A command that may spill is the last
            // in its batch, so they are not needed then.
            Mutation::Attach { lease, key } | Mutation::Detach { lease, key }
                if self.spill.is_none() =>
            {
                let is_attached = matches!(mutation, Mutation::Attach { .. });
                self.attached.insert((*lease, key.clone()), is_attached);
            }
            Mutation::LogEvent(_)
            | Mutation::LogBirth { .. }
            | Mutation::Attach { .. }
            | Mutation::Detach { .. }
            | Mutation::DetachUntil { .. }
            | Mutation::SetLease { .. }
            | Mutation::SetLeaseLeft { .. }
            | Mutation::RemoveLease { .. }
            | Mutation::Compacted { .. }
            | Mutation::SetAlarms(_)
            | Mutation::SetMember(_)
            | Mutation::RemoveMember { .. }
            | Mutation::Mark { .. }
            | Mutation::Unmark { .. }
            | Mutation::SetStandby(_)
            | Mutation::SetTakeOver(_)
            | Mutation::SetHandOver(_)
            | Mutation::SetLevel(_)
            | Mutation::Auth(_) => {}
        }
    }

    /// The first key of a lease from `from` on, with the pending writes.
    pub fn first_lease_key(&self, lease: i64, from: &[u8]) -> Result<Option<Bytes>, Fault> {
        let mut from = Bytes::copy_from_slice(from);
        // The result is the smaller of two candidates: the first key with a pending attachment, and
        // the first stored key whose attachment has no pending change.
        let first_pending = self.first_pending_attachment(lease, &from);
        let first_stored = loop {
            let mut keys = self.base.lease_keys(lease, &from, 1)?.keys;
            let Some(key) = keys.pop() else { break None };
            if !self.attached.contains_key(&(lease, key.clone())) {
                break Some(key);
            }
            from = successor(&key);
        };
        Ok(first_stored.into_iter().chain(first_pending.cloned()).min())
    }

    /// The first key from `from` on that a pending write attaches to `lease`.
    fn first_pending_attachment(&self, lease: i64, from: &Bytes) -> Option<&Bytes> {
        let changes = self.attached.range((lease, from.clone())..);
        let mut of_lease = changes.take_while(|((id, _key), _)| *id == lease);
        of_lease.find_map(|((_id, key), is_attached)| is_attached.then_some(key))
    }

    /// Notes that the keys from `first` to `last` are deleted.
    fn remove_range(&mut self, first: &Bytes, last: &Bytes) {
        let range = KeyRange::spanning(first.clone(), last);
        let written: Vec<_> = self.written_in(&range).map(|(key, _)| key.clone()).collect();
        for key in &written {
            self.written.remove(key);
        }
        self.removed.insert(first.clone(), successor(last));
    }

    /// The entries of `written` within a range, in ascending order.
    fn written_in(&self, range: &KeyRange) -> impl Iterator<Item = (&Bytes, Option<&Version>)> {
        let from = self.written.range::<Bytes, _>(range.start()..);
        from.map_while(|(key, version)| range.contains(key).then_some((key, version.as_ref())))
    }

    /// Visits a pending put. A pending delete, whose `version` is `None`, is skipped.
    fn visit_pending(
        &self,
        key: &Bytes,
        version: Option<&Version>,
        detail: Detail,
        visit: Visit<'_>,
    ) -> ControlFlow<()> {
        let Some(version) = version else { return ControlFlow::Continue(()) };
        let Version { modified, fields } = self.detailed(version, detail);
        visit(RowRef { key, modified, fields: &fields })
    }

    /// Returns a pending version, completed with its pending value if `detail` is `Whole`.
    fn detailed(&self, version: &Version, detail: Detail) -> Version {
        if detail == Detail::Whole
            && let Some(value) = self.values.get(&version.modified)
            && let Some(whole) = version.with_value(value)
        {
            return whole;
        }
        version.clone()
    }
}

impl<V: View> View for Overlay<'_, V> {
    fn live(&self, key: &[u8]) -> Result<Option<Version>, Fault> {
        match self.written.get(key) {
            Some(pending) => Ok(pending.clone()),
            None if self.removed.contains(key) => Ok(None),
            None => self.base.live(key),
        }
    }

    fn whole(&self, version: Version) -> Result<Version, Fault> {
        if self.values.contains_key(&version.modified) {
            return Ok(self.detailed(&version, Detail::Whole));
        }
        self.base.whole(version)
    }

    fn scan(&self, range: &KeyRange, detail: Detail, visit: Visit<'_>) -> Result<(), Fault> {
        // Merge the two sorted sequences. A pending write overrides the stored row of the same key.
        let mut pending = self.written_in(range).peekable();
        let mut stopped = false;
        self.base.scan(range, detail, &mut |row| {
            while let Some((key, version)) = pending.next_if(|(key, _)| key.as_ref() < row.key) {
                if self.visit_pending(key, version, detail, visit).is_break() {
                    stopped = true;
                    return ControlFlow::Break(());
                }
            }
            let flow = match pending.next_if(|(key, _)| key.as_ref() == row.key) {
                Some((key, version)) => self.visit_pending(key, version, detail, visit),
                None if self.removed.contains(row.key) => ControlFlow::Continue(()),
                None => visit(row),
            };
            stopped = flow.is_break();
            flow
        })?;
        // The remaining pending keys come after the last stored row.
        if !stopped {
            for (key, version) in pending {
                if self.visit_pending(key, version, detail, visit).is_break() {
                    break;
                }
            }
        }
        Ok(())
    }

    fn lease_keys(&self, lease: i64, from: &[u8], most: usize) -> Result<LeaseKeysPage, Fault> {
        self.base.lease_keys(lease, from, most)
    }

    fn dead_until(&self, revision: i64) -> Result<DeadTotals, Fault> {
        self.base.dead_until(revision)
    }
}
