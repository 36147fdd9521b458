//! Shrinks a revision of a standby's source whose events are too large for one log entry.
//!
//! The request that caused such a revision was small: it deleted ranges, revoked a lease, or put
//! keys with `ignore_value`. The standby has the keys as they were before the revision, so it can
//! recover a short description. Deletes of adjacent keys become one range, deletes of a lease's
//! keys become one change, and a put omits a value that has not changed.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use bytes::Bytes;

use crate::command::{KeyChange, SourcePut};
use crate::kv::key::successor;
use crate::view::Detail;
use crate::{Fault, KeyRange, View};

#[derive(Debug)]
pub struct Condenser {
    bytes_left: usize,
    /// The condensed changes, or `None` once they have exceeded the size limit.
    changes: Option<Vec<KeyChange>>,
    /// The keys that this revision has put so far. The view does not show these writes.
    written: BTreeSet<Bytes>,
    lease_deletes: LeaseDeletes,
}

/// Tracks whether all changes so far delete the first keys of one lease, in their order.
#[derive(Debug)]
enum LeaseDeletes {
    NoChangeYet,
    /// The changes delete the first `count` keys of `lease`. Its remaining keys begin at `next`.
    Matching {
        lease: i64,
        count: i64,
        next: Bytes,
    },
    Mismatch,
}

impl Condenser {
    /// The result takes at most `bytes_max` of memory.
    pub fn new(bytes_max: usize) -> Self {
        let written = BTreeSet::new();
        let lease_deletes = LeaseDeletes::NoChangeYet;
        Self { bytes_left: bytes_max, changes: Some(Vec::new()), written, lease_deletes }
    }

    /// Adds `part`, the revision's next changes, which are puts and deletes of single keys. `view`
    /// shows the keys as they were before the revision.
    pub fn add(&mut self, view: &impl View, mut part: &[KeyChange]) -> Result<(), Fault> {
        self.track_lease_deletes(view, part)?;
        while self.changes.is_some()
            && let Some((change, rest)) = part.split_first()
        {
            let absorbed = self.extend_range(view, part)?;
            if absorbed > 0 {
                part = part.get(absorbed..).unwrap_or_default();
                continue;
            }
            let change = match change {
                KeyChange::Put(put) => KeyChange::Put(self.condense_put(view, put)?),
                delete => delete.clone(),
            };
            self.push(change);
            part = rest;
        }
        Ok(())
    }

    /// Returns `None` if the revision is still too large.
    pub fn finish(self) -> Option<Vec<KeyChange>> {
        // Prefer the lease to the ranges. Its keys may form many short ranges, and the events of
        // short deletes are all kept in memory, whereas one large delete is written in parts.
        match self.lease_deletes {
            LeaseDeletes::Matching { lease, count, .. } => {
                Some(vec![KeyChange::DeleteLeased { lease, count }])
            }
            LeaseDeletes::NoChangeYet | LeaseDeletes::Mismatch => self.changes,
        }
    }

    /// Appends a condensed change, or discards all changes if it exceeds the size limit.
    fn push(&mut self, change: KeyChange) {
        let Some(bytes_left) = self.bytes_left.checked_sub(change.bytes()) else {
            self.changes = None;
            return;
        };
        self.bytes_left = bytes_left;
        if let Some(changes) = &mut self.changes {
            changes.push(change);
        }
    }

    /// Updates `self.lease_deletes` with `part`. The first deleted key determines the lease.
    fn track_lease_deletes(&mut self, view: &impl View, part: &[KeyChange]) -> Result<(), Fault> {
        if let (LeaseDeletes::NoChangeYet, Some(first)) = (&self.lease_deletes, part.first()) {
            let version = match deleted_key(first) {
                Some(key) => view.live(key)?,
                None => None,
            };
            self.lease_deletes = match version.map(|version| version.fields().lease) {
                // The lease id 0 means that the key has no lease.
                None | Some(0) => LeaseDeletes::Mismatch,
                Some(lease) => LeaseDeletes::Matching { lease, count: 0, next: Bytes::new() },
            };
        }
        if let LeaseDeletes::Matching { lease, count, next } = &mut self.lease_deletes
            && !part.is_empty()
        {
            let keys = view.lease_keys(*lease, next, part.len())?.keys;
            let deletes_these_keys = keys.iter().map(Some).eq(part.iter().map(deleted_key));
            match keys.last() {
                Some(last) if deletes_these_keys => {
                    *count += keys.len() as i64;
                    *next = successor(last);
                }
                Some(_) | None => self.lease_deletes = LeaseDeletes::Mismatch,
            }
        }
        Ok(())
    }

    /// If the last condensed change is a delete, extends it into a range. The range absorbs the
    /// leading changes of `part` for as long as they delete the store's next keys without a gap.
    /// Returns the number of absorbed changes.
    fn extend_range(&mut self, view: &impl View, part: &[KeyChange]) -> Result<usize, Fault> {
        let Some([.., change]) = self.changes.as_deref_mut() else { return Ok(0) };
        let (first, last) = match &*change {
            KeyChange::Delete { key } => (key, key),
            KeyChange::DeleteRange { first, last } => (first, last),
            KeyChange::Put(_) | KeyChange::DeleteLeased { .. } => return Ok(0),
        };

        // The range must end before the next key that this revision has put.
        let next_put = self.written.range::<Bytes, _>(last..).next();
        let deleted = part.iter().map_while(deleted_key);
        let deleted = deleted.take_while(|key| next_put.is_none_or(|put| *key < put));
        let adjacent = adjacent_keys(view, last, deleted)?;

        if let Some(new_last) = adjacent.last {
            let range = KeyChange::DeleteRange { first: first.clone(), last: new_last.clone() };
            self.bytes_left = (self.bytes_left + change.bytes()).saturating_sub(range.bytes());
            *change = range;
        }
        Ok(adjacent.count)
    }

    /// Records the key as written, and returns the put, without its value if that is unchanged.
    fn condense_put(&mut self, view: &impl View, put: &SourcePut) -> Result<SourcePut, Fault> {
        let is_first_put = self.written.insert(put.key.clone());
        // Version 1 means that the key is new, or was deleted earlier in this revision.
        let replaces_stored_version = is_first_put && put.version > 1;
        let old = if replaces_stored_version { view.live(&put.key)? } else { None };
        let old_value = match old {
            Some(version) => Some(view.whole(version)?.value()),
            None => None,
        };
        let value = put.value.clone().filter(|new| Some(new) != old_value.as_ref());
        Ok(SourcePut { value, ..put.clone() })
    }
}

/// Keys that follow each other in the store without a gap.
struct AdjacentKeys<'k> {
    count: usize,
    last: Option<&'k Bytes>,
}

/// Finds the leading `keys` that are exactly the store's next keys after the key `after`.
fn adjacent_keys<'k>(
    view: &impl View,
    after: &Bytes,
    keys: impl Iterator<Item = &'k Bytes>,
) -> Result<AdjacentKeys<'k>, Fault> {
    let mut keys = keys.peekable();
    let mut adjacent = AdjacentKeys { count: 0, last: None };
    if keys.peek().is_none_or(|key| *key <= after) {
        return Ok(adjacent);
    }
    view.scan(&KeyRange::between(successor(after), None), Detail::Heads, &mut |row| {
        let Some(key) = keys.next_if(|key| *key == row.key) else {
            return ControlFlow::Break(());
        };
        adjacent.count += 1;
        adjacent.last = Some(key);
        if keys.peek().is_some() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok(adjacent)
}

const fn deleted_key(change: &KeyChange) -> Option<&Bytes> {
    if let KeyChange::Delete { key } = change { Some(key) } else { None }
}
