//! Turns the writes of one transaction into row mutations and events, and updates the totals.
//!
//! Each write has a position, which is etcd's pair of main and sub revision. A very large change is
//! *spilled*: parts of it are written to the store early, so that it need not fit into memory. That
//! can happen after each put, and wherever `delete.rs` has finished a range or a part of its keys.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::emptied::Emptied;
use crate::effects::{Event, LoggedEvent, Mutation};
use crate::kv::footprint::Footprint;
use crate::kv::tally::Tally;
use crate::kv::totals::Totals;
use crate::{Fault, KeyRange, Overlay, Revision, Version, View};

/// Writes keys at one revision; each write gets the next position in it.
pub struct Writer<'o, 'v, V> {
    overlay: &'o mut Overlay<'v, V>,
    totals: &'o mut Totals,
    /// The revision that is being written.
    main: i64,
    /// The sub revision of the next write.
    sub: i64,
    /// The lease that is being revoked, or 0. Its keys are deleted without a `Detach` for each key.
    ending_lease: i64,
    change: Change,
    /// The weight of the mutations in `change`.
    change_bytes: usize,
    first_events: FirstEvents,
    emptied: Emptied,
}

/// Finds the first event of a key. Events are indexed only when a key is written twice, which few
/// transactions do.
#[derive(Default)]
struct FirstEvents {
    /// The index of each key's first event.
    by_key: BTreeMap<Bytes, usize>,
    /// How many events `by_key` covers.
    indexed_count: usize,
}

impl FirstEvents {
    /// Returns the first event of `key`. Between calls, `events` may only grow at its end.
    fn find<'e>(&mut self, events: &'e [Event], key: &Bytes) -> Option<&'e Event> {
        for (index, event) in events.iter().enumerate().skip(self.indexed_count) {
            self.by_key.entry(event.key.clone()).or_insert(index);
        }
        self.indexed_count = events.len();
        events.get(*self.by_key.get(key)?)
    }
}

/// The changes that a command has made.
#[derive(Debug, Default)]
pub struct Change {
    pub mutations: Vec<Mutation>,
    pub events: Vec<Event>,
    /// Whether a part was spilled. Watchers must then read the events from the event log.
    pub is_spilled: bool,
    /// The keys that a spilled change has written. It is empty for any other change.
    pub footprint: Footprint,
    /// Counts of the operations that were performed.
    pub tally: Tally,
}

impl Change {
    /// Adds the keys that the current mutations write to the footprint, as inclusive ranges.
    fn extend_footprint(&mut self) {
        self.footprint.add(self.mutations.iter().filter_map(|mutation| match mutation {
            Mutation::SetLive { key, .. } | Mutation::RemoveLive { key } => Some((key, key)),
            Mutation::RemoveLiveRange { first, last } => Some((first, last)),
            _ => None,
        }));
    }
}

impl<'o, 'v, V: View> Writer<'o, 'v, V> {
    pub fn new(overlay: &'o mut Overlay<'v, V>, totals: &'o mut Totals, main: i64) -> Self {
        Self::starting_at(overlay, totals, Revision::start_of(main))
    }

    /// A writer whose first write gets the position `at`, for changes that another store has made.
    pub fn starting_at(
        overlay: &'o mut Overlay<'v, V>,
        totals: &'o mut Totals,
        at: Revision,
    ) -> Self {
        let Revision { main, sub } = at;
        Self {
            overlay,
            totals,
            main,
            sub,
            ending_lease: 0,
            change: Change::default(),
            change_bytes: 0,
            first_events: FirstEvents::default(),
            emptied: Emptied::default(),
        }
    }

    /// The rows as reads inside the transaction see them: with its earlier writes.
    pub fn view(&self) -> &Overlay<'v, V> {
        self.overlay
    }

    /// The store's revision as the transaction sees it. It rises by one with the first write.
    pub fn revision(&self) -> i64 {
        if self.sub == 0 { self.main - 1 } else { self.main }
    }

    /// The position that the next write gets.
    pub fn next_position(&self) -> Revision {
        Revision::new(self.main, self.sub)
    }

    /// Writes a new version of `key`. `old` is the version that was live until now. `make_version`
    /// gets the position of the write.
    pub fn set(
        &mut self,
        key: Bytes,
        old: Option<Version>,
        make_version: impl FnOnce(Revision) -> Version,
    ) -> Result<(), Fault> {
        let at = self.next_position();
        let version = make_version(at);
        self.update_lease_attachment(&key, old.as_ref(), Some(&version));
        let is_delete = false;
        self.advance_and_log(at, &key, is_delete, old.clone());
        if old.is_none() {
            self.emptied.remove(&key);
            self.record(Mutation::LogBirth { at, key: key.clone(), born: true });
        }
        // A value of `apart_bytes` or more is stored in a row of its own.
        let (stored, large_value) = version.stored(self.overlay.apart_bytes());
        self.totals.add_live(&key, &stored);
        if let Some(value) = large_value {
            self.record(Mutation::SetValue { at, value });
        }
        self.record(Mutation::SetLive { key: key.clone(), version: stored });
        self.add_event(at, key, Some(version), old);
        self.spill_if_full()
    }

    /// Deletes `key`, whose live version is `old`.
    pub fn remove(&mut self, key: Bytes, old: Version) {
        self.log_delete(key.clone(), old);
        self.record(Mutation::RemoveLive { key });
    }

    /// Records the delete of `key` in the event log. The key stays live until
    /// [`Self::remove_range`].
    pub(super) fn log_delete(&mut self, key: Bytes, old: Version) {
        let at = self.next_position();
        self.update_lease_attachment(&key, Some(&old), None);
        let is_delete = true;
        self.advance_and_log(at, &key, is_delete, Some(old.clone()));
        // The log of births records both the creation and the deletion of each key.
        self.record(Mutation::LogBirth { at, key: key.clone(), born: false });
        self.add_event(at, key, None, Some(old));
    }

    /// Removes the keys from `first` to `last`, after [`Self::log_delete`] was called for each.
    pub(super) fn remove_range(&mut self, first: Bytes, last: Bytes) {
        self.record(Mutation::RemoveLiveRange { first, last });
    }

    /// Declares that all keys of `range` are deleted next. Returns the parts of it that earlier
    /// operations have not emptied, in ascending order.
    pub(super) fn begin_emptying(&mut self, range: &KeyRange) -> Vec<KeyRange> {
        self.emptied.add(range)
    }

    /// Declares that the following deletes remove the keys of `lease` because it is being revoked.
    pub(super) fn set_ending_lease(&mut self, lease: i64) {
        self.ending_lease = lease;
    }

    /// Adds a mutation to the change, and makes it visible to later reads.
    pub(super) fn record(&mut self, mutation: Mutation) {
        self.overlay.absorb(&mutation);
        self.change_bytes += mutation.weight();
        self.change.mutations.push(mutation);
    }

    /// The number of keys that a command may handle before it calls [`Self::spill`]. There is no
    /// limit if the command cannot spill.
    pub(super) fn keys_per_part(&self) -> usize {
        self.overlay.spill().map_or(usize::MAX, |spill| spill.keys_per_part().max(1))
    }

    /// Spills the mutations so far, which frees their memory.
    pub(super) fn spill(&mut self) -> Result<(), Fault> {
        if let Some(spill) = self.overlay.spill() {
            self.change.extend_footprint();
            let spilled = spill.take(std::mem::take(&mut self.change.mutations))?;
            self.overlay.forget(spilled);
            self.change_bytes = 0;
            self.change.events = Vec::new();
            self.change.is_spilled = true;
        }
        Ok(())
    }

    /// Spills the mutations so far if they fill a part.
    pub(super) fn spill_if_full(&mut self) -> Result<(), Fault> {
        let is_full =
            self.overlay.spill().is_some_and(|spill| self.change_bytes > spill.bytes_per_part());
        if is_full { self.spill() } else { Ok(()) }
    }

    pub fn tally(&mut self) -> &mut Tally {
        &mut self.change.tally
    }

    pub fn finish(mut self) -> Change {
        if self.change.is_spilled {
            self.change.extend_footprint();
        }
        self.change
    }

    /// Advances to the next position, and adds the write at `at` to the event log. `ended` is the
    /// version that the write replaced or deleted.
    fn advance_and_log(
        &mut self,
        at: Revision,
        key: &Bytes,
        is_delete: bool,
        ended: Option<Version>,
    ) {
        self.sub += 1;
        if let Some(version) = &ended {
            self.totals.move_to_dead(key, version);
        }
        let dead = self.totals.dead;
        self.record(Mutation::LogEvent(LoggedEvent {
            at,
            key: key.clone(),
            is_delete,
            dead_rows: dead.rows,
            dead_bytes: dead.bytes,
            ended,
        }));
    }

    /// Detaches `key` from its old lease, and attaches it to its new one. The id 0 means no lease.
    fn update_lease_attachment(
        &mut self,
        key: &Bytes,
        old: Option<&Version>,
        new: Option<&Version>,
    ) {
        let lease_of = |version: Option<&Version>| version.map_or(0, |it| it.fields().lease);
        let from = lease_of(old);
        let to = lease_of(new);
        if from == to {
            return;
        }
        if from != 0 && from != self.ending_lease {
            self.record(Mutation::Detach { lease: from, key: key.clone() });
        }
        if to != 0 {
            self.record(Mutation::Attach { lease: to, key: key.clone() });
        }
    }

    /// Adds the event for watchers.
    fn add_event(
        &mut self,
        at: Revision,
        key: Bytes,
        version: Option<Version>,
        previous: Option<Version>,
    ) {
        // Watchers read the events of a spilled change from the event log.
        if self.change.is_spilled {
            return;
        }
        // If this transaction has already written the key, `previous` is an intermediate version
        // that is visible at no revision. The event then gets the version from before the
        // transaction, which is taken from the key's first event.
        let previous = match previous {
            Some(version) if version.modified.main < at.main => Some(version),
            Some(_) => {
                let first_event = self.first_events.find(&self.change.events, &key);
                first_event.and_then(|event| event.previous.clone())
            }
            None => None,
        };
        self.change.events.push(Event { at, key, version, previous });
    }
}
