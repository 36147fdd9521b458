//! An in-memory copy of the queue of one lock or election. It is read from the store once and then
//! kept current from events, so neither a new waiter nor a release reads the whole queue.
//!
//! The queue contains the keys below the lock's name, ordered by create revision. A *place* is a
//! key with its create revision. The first place holds the lock or *leads* the election, and an
//! *observer* is a client that watches the leader's value.
//!
//! The functions that add keys take `bytes_max`, the limit of the queue's memory. Above that limit
//! the queue drops its last places. If only dropped places are left, the queue is *exhausted*, and
//! must be read from the store again.

use std::collections::VecDeque;

use bytes::Bytes;

use super::queue::{Place, Queue};
use crate::kv::key::detached;
use crate::{Event, KeyValue, Version};

/// The memory for changes that arrive while the store is being read. If they exceed it, they are
/// dropped, and the store may have to be read again.
const BACKLOG_BYTES_MAX: usize = 4 << 20;
/// Memory for the leader's newest versions. An observer that is further behind skips versions.
const RECENT_BYTES_MAX: usize = 8 << 10;
/// Memory that a change or a version takes besides its bytes.
const OVERHEAD_BYTES: usize = 96;

#[derive(Debug, Default)]
pub struct Mirror {
    state: State,
    queue: Queue,
    /// The store was read at this revision. Events up to it are in the queue already.
    read_at: i64,
    /// The first place has been the first at least since this revision.
    first_since: i64,
    /// The newest revision at which the first place, or its key's version, may have changed.
    changed_at: i64,
    /// The newest versions that keys got while they were the first, oldest first.
    recent_versions: VecDeque<KeyValue>,
    recent_bytes: usize,
}

#[derive(Debug, Default)]
enum State {
    /// The queue must be read from the store.
    #[default]
    Stale,
    Loading(Backlog),
    Current,
}

/// The changes that arrive while the store is being read.
#[derive(Debug, Default)]
struct Backlog {
    changes: Vec<Change>,
    bytes: usize,
    /// Changes up to this revision are missing.
    missing_until: i64,
}

#[derive(Debug)]
struct Change {
    at: i64,
    key: Bytes,
    /// The key's create revision; `None` for a delete.
    create: Option<i64>,
}

/// What an observer is told next.
#[derive(Debug, PartialEq, Eq)]
pub enum News {
    /// A version that the leader has written.
    Put(KeyValue),
    /// This place leads. Its version is in the store.
    Leads(Place),
}

impl Mirror {
    pub fn is_current(&self) -> bool {
        matches!(self.state, State::Current)
    }

    /// Returns the first place, and a revision since which it has been the first. Returns `None` if
    /// the queue is empty, or if the mirror is not current.
    pub fn first(&self) -> Option<(&Place, i64)> {
        self.queue.first().map(|place| (place, self.first_since))
    }

    pub fn queue(&self) -> &Queue {
        &self.queue
    }

    /// Returns the next message for an observer that has seen everything up to the revision `seen`,
    /// or `None` if it is up to date. Versions up to the revision `began_at`, at which the observer
    /// began, are not replayed, because each is either obsolete or is reported as [`News::Leads`].
    pub fn news(&self, seen: i64, began_at: i64) -> Option<News> {
        let is_new = |kv: &&KeyValue| kv.version.modified.main > seen.max(began_at);
        if let Some(kv) = self.recent_versions.iter().find(is_new) {
            return Some(News::Put(kv.clone()));
        }
        if self.changed_at > seen { self.queue.first().cloned().map(News::Leads) } else { None }
    }

    /// Resets the mirror, and starts to collect changes. Call this before reading the store.
    pub fn begin_load(&mut self) {
        *self = Self { state: State::Loading(Backlog::default()), ..Self::default() };
    }

    /// Installs `queue`, which was read from the store at `revision`, and applies the changes that
    /// were collected meanwhile. The mirror is then current, unless it has missed a later change.
    pub fn finish_load(&mut self, queue: Queue, revision: i64, bytes_max: usize) {
        // The mirror is reset first, so both early returns leave it stale.
        let previous = std::mem::take(self);
        let State::Loading(backlog) = previous.state else { return };
        if backlog.missing_until > revision {
            return;
        }
        self.state = State::Current;
        self.queue = queue;
        self.read_at = revision;
        self.first_since = revision;
        self.changed_at = revision;
        self.queue.trim(bytes_max);
        for Change { at, key, create } in backlog.changes {
            self.apply_change(at, &key, create, bytes_max);
        }
        // If only keys that were dropped from memory are left, the first place is unknown.
        if self.queue.is_exhausted() {
            self.invalidate();
        }
    }

    /// Discards everything, so that the queue must be read from the store again.
    pub fn invalidate(&mut self) {
        *self = Self::default();
    }

    /// Records that events up to `revision` were dropped. If the mirror needed any of them, it must
    /// be loaded again.
    pub fn record_gap(&mut self, revision: i64) {
        match &mut self.state {
            State::Loading(backlog) => backlog.missing_until = backlog.missing_until.max(revision),
            State::Current if revision > self.read_at => self.invalidate(),
            State::Current | State::Stale => {}
        }
    }

    /// Applies an event for a key of this queue. Returns whether the first place or its version has
    /// changed. The mirror must not be queried until all events of the revision have been applied.
    ///
    /// If the queue has observers (`is_observed`), a new version of the leader is kept for them.
    pub fn follow(&mut self, event: &Event, is_observed: bool, bytes_max: usize) -> bool {
        let at = event.at.main;
        let key = &event.key;
        let create = event.version.as_ref().map(|version| version.fields().create);
        match &mut self.state {
            State::Stale => return false,
            State::Loading(backlog) => {
                backlog.push(at, key, create);
                return false;
            }
            State::Current => {}
        }
        let has_changed = self.apply_change(at, key, create, bytes_max);
        if self.queue.is_exhausted() {
            self.invalidate();
        } else if has_changed
            && is_observed
            && let Some(version) = &event.version
        {
            self.keep_for_observers(key, version);
        }
        has_changed
    }

    /// Inserts the key, or removes it if `create` is `None`. Returns whether the key was or is the
    /// first.
    fn apply_change(&mut self, at: i64, key: &[u8], create: Option<i64>, bytes_max: usize) -> bool {
        if at <= self.read_at {
            return false;
        }
        let leads = |queue: &Queue| queue.first().is_some_and(|first| first.key == key);
        let was_first = leads(&self.queue);
        match create {
            Some(create) => self.queue.insert(key, create, bytes_max),
            None => self.queue.remove(key),
        }
        let is_first = leads(&self.queue);
        if was_first != is_first {
            self.first_since = at;
        }
        if was_first || is_first {
            self.changed_at = at;
        }
        was_first || is_first
    }

    /// Keeps for observers the version that the leading key has just got, at `changed_at`.
    fn keep_for_observers(&mut self, key: &Bytes, version: &Version) {
        // If one transaction creates several keys, only the smallest ever leads. A version that was
        // kept for the same revision is therefore replaced.
        let is_of_this_revision = |kv: &mut KeyValue| kv.version.modified.main == self.changed_at;
        if let Some(replaced) = self.recent_versions.pop_back_if(is_of_this_revision) {
            self.recent_bytes -= kept_bytes(&replaced);
        }
        if !version.is_whole() {
            // A version whose large value is stored separately cannot be sent from memory. All
            // versions are then dropped, so that observers read the leader from the store.
            self.recent_versions.clear();
            self.recent_bytes = 0;
            return;
        }
        let kv = KeyValue { key: detached(key), version: version.clone() };
        self.recent_bytes += kept_bytes(&kv);
        self.recent_versions.push_back(kv);
        while self.recent_bytes > RECENT_BYTES_MAX
            && let Some(oldest) = self.recent_versions.pop_front()
        {
            self.recent_bytes -= kept_bytes(&oldest);
        }
    }
}

/// The memory that is counted for a version in `Mirror::recent_versions`.
fn kept_bytes(kv: &KeyValue) -> usize {
    kv.key.len() + kv.version.whole_len() + OVERHEAD_BYTES
}

impl Backlog {
    fn push(&mut self, at: i64, key: &Bytes, create: Option<i64>) {
        self.bytes += key.len() + OVERHEAD_BYTES;
        self.changes.push(Change { at, key: detached(key), create });
        if self.bytes > BACKLOG_BYTES_MAX {
            *self = Self { missing_until: at, ..Self::default() };
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::Revision;

    fn event(at: i64, key: u8, create: Option<i64>) -> Event {
        let at = Revision::start_of(at);
        let version = create.map(|create| Version::encode(create, at, 1, b"v", 0));
        Event { at, key: vec![key].into(), version, previous: None }
    }

    fn loaded() -> Mirror {
        let mut mirror = Mirror::default();
        mirror.begin_load();
        mirror.finish_load(Queue::default(), 1, usize::MAX);
        mirror
    }

    #[test]
    fn an_observer_gets_each_version_of_the_leader_and_then_its_successor() {
        let mut mirror = loaded();
        for (at, key, create) in [(2, 1, Some(2)), (3, 2, Some(3)), (4, 1, Some(2)), (5, 1, None)] {
            assert_eq!(mirror.follow(&event(at, key, create), true, usize::MAX), key == 1);
        }
        for (seen, at) in [(0, 2), (2, 4)] {
            let news = mirror.news(seen, 1);
            assert!(matches!(news, Some(News::Put(kv)) if kv.version.modified.main == at));
        }
        let successor = Place { create: 3, key: vec![2].into() };
        assert_eq!(mirror.news(4, 1), Some(News::Leads(successor)));
        assert_eq!(mirror.news(5, 1), None);
    }

    #[test]
    fn a_read_that_is_older_than_dropped_events_is_not_taken() {
        for (read_at, is_current) in [(6, false), (7, true)] {
            let mut mirror = Mirror::default();
            mirror.begin_load();
            mirror.record_gap(7);
            mirror.finish_load(Queue::default(), read_at, usize::MAX);
            assert_eq!(mirror.is_current(), is_current);
        }
    }

    proptest! {
        /// With any memory, and with changes during each read of the store.
        #[test]
        fn a_current_mirror_has_the_first_key_of_the_store(
            steps in proptest::collection::vec((0u8..12, any::<bool>(), 0u8..20), 0..300),
            bytes_max in 200usize..3000,
        ) {
            let mut mirror = loaded();
            let mut store = BTreeMap::new();
            let mut read = None;
            for (at, (key, is_put, chance)) in (2..).zip(steps) {
                let create = is_put.then(|| *store.entry(key).or_insert(at));
                if !is_put {
                    store.remove(&key);
                }
                match chance {
                    0 => mirror.record_gap(at),
                    _ => drop(mirror.follow(&event(at, key, create), true, bytes_max)),
                }
                if let Some((queue, revision)) = read.take_if(|_| chance < 10) {
                    mirror.finish_load(queue, revision, bytes_max);
                }
                if mirror.is_current() {
                    let first = mirror.first().map(|(place, _)| (place.create, place.key[0]));
                    prop_assert_eq!(first, store.iter().map(|(key, at)| (*at, *key)).min());
                    prop_assert!(mirror.queue().bytes() <= bytes_max);
                } else if read.is_none() {
                    mirror.begin_load();
                    let mut queue = Queue::default();
                    store.iter().for_each(|(key, at)| queue.insert(&[*key], *at, bytes_max));
                    read = Some((queue, at));
                }
            }
        }
    }
}
