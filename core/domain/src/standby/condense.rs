//! Describes a revision that is too large for one entry in terms of the standby's own keys.
//!
//! The request that has made it was small: it deletes ranges, ends a lease, or puts keys with
//! `ignore_value`. So the events are compared with the keys before that revision, part by part.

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
    /// This is `None` after the changes have become too large.
    changes: Option<Vec<KeyChange>>,
    /// The keys of the puts among them, which the view lacks.
    written: BTreeSet<Bytes>,
    leased: Leased,
}

/// Whether all changes so far delete the first keys of one lease, in their order.
#[derive(Debug)]
enum Leased {
    NoChangeYet,
    Yes { lease: i64, count: i64, next: Bytes },
    No,
}

impl Condenser {
    /// The result takes at most `bytes_max` of memory.
    pub fn new(bytes_max: usize) -> Self {
        let written = BTreeSet::new();
        let leased = Leased::NoChangeYet;
        Self { bytes_left: bytes_max, changes: Some(Vec::new()), written, leased }
    }

    /// Adds the next puts and single deletes. `view` has the keys before the revision.
    pub fn add(&mut self, view: &impl View, mut part: &[KeyChange]) -> Result<(), Fault> {
        self.compare_with_lease(view, part)?;
        while self.changes.is_some()
            && let Some((change, rest)) = part.split_first()
        {
            let extended = self.extend_range(view, part)?;
            if extended > 0 {
                part = part.get(extended..).unwrap_or_default();
                continue;
            }
            let change = match change {
                KeyChange::Put(put) => KeyChange::Put(self.without_same_value(view, put)?),
                delete => delete.clone(),
            };
            match self.bytes_left.checked_sub(change.bytes()) {
                Some(left) => {
                    self.bytes_left = left;
                    self.changes.get_or_insert_default().push(change);
                }
                None => self.changes = None,
            }
            part = rest;
        }
        Ok(())
    }

    /// Returns `None` if the revision is still too large.
    pub fn finish(self) -> Option<Vec<KeyChange>> {
        // The keys of a lease may form many short ranges, whose events would not be spilled.
        match self.leased {
            Leased::Yes { lease, count, .. } => {
                Some(vec![KeyChange::DeleteLeased { lease, count }])
            }
            Leased::NoChangeYet | Leased::No => self.changes,
        }
    }

    fn compare_with_lease(&mut self, view: &impl View, part: &[KeyChange]) -> Result<(), Fault> {
        if let (Leased::NoChangeYet, Some(first)) = (&self.leased, part.first()) {
            let version = match deleted(first) {
                Some(key) => view.live(key)?,
                None => None,
            };
            self.leased = match version.map_or(0, |version| version.fields().lease) {
                0 => Leased::No,
                lease => Leased::Yes { lease, count: 0, next: Bytes::new() },
            };
        }
        if let Leased::Yes { lease, count, next } = &mut self.leased
            && !part.is_empty()
        {
            let (keys, _has_more) = view.lease_keys(*lease, next, part.len())?;
            let deletes_these_keys = keys.iter().map(Some).eq(part.iter().map(deleted));
            match keys.last() {
                Some(last) if deletes_these_keys => {
                    *count += keys.len() as i64;
                    *next = successor(last);
                }
                Some(_) | None => self.leased = Leased::No,
            }
        }
        Ok(())
    }

    /// If the last change is a delete, extends it by the first changes of `part` that delete the
    /// next keys. Returns their number.
    fn extend_range(&mut self, view: &impl View, part: &[KeyChange]) -> Result<usize, Fault> {
        let Some([.., change]) = self.changes.as_deref_mut() else { return Ok(0) };
        let (first, last) = match &*change {
            KeyChange::Delete { key } => (key, key),
            KeyChange::DeleteRange { first, last } => (first, last),
            KeyChange::Put(_) | KeyChange::DeleteLeased { .. } => return Ok(0),
        };

        // The range must end before the next key that this revision has put.
        let next_put = self.written.range::<Bytes, _>(last..).next();
        let keys = part.iter().map_while(deleted);
        let mut keys = keys.take_while(|key| next_put.is_none_or(|put| *key < put)).peekable();
        let mut count = 0;
        let mut end = None;
        if keys.peek().is_some_and(|key| *key > last) {
            view.scan(&KeyRange::between(successor(last), None), Detail::Heads, &mut |row| {
                let Some(key) = keys.next_if(|key| *key == row.key) else {
                    return ControlFlow::Break(());
                };
                count += 1;
                end = Some(key);
                if keys.peek().is_some() {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                }
            })?;
        }

        if let Some(last) = end.cloned() {
            let range = KeyChange::DeleteRange { first: first.clone(), last };
            self.bytes_left = (self.bytes_left + change.bytes()).saturating_sub(range.bytes());
            *change = range;
        }
        Ok(count)
    }

    fn without_same_value(
        &mut self,
        view: &impl View,
        put: &SourcePut,
    ) -> Result<SourcePut, Fault> {
        // After a delete in this revision the version is 1.
        let is_first_write = self.written.insert(put.key.clone()) && put.version > 1;
        let old = if is_first_write { view.live(&put.key)? } else { None };
        let old_value = match old {
            Some(version) => Some(view.whole(version)?.value()),
            None => None,
        };
        let value = put.value.clone().filter(|new| Some(new) != old_value.as_ref());
        Ok(SourcePut { value, ..put.clone() })
    }
}

const fn deleted(change: &KeyChange) -> Option<&Bytes> {
    if let KeyChange::Delete { key } = change { Some(key) } else { None }
}
