//! The keys that hold or wait for one lock or election, oldest first, in bounded memory. The first
//! key holds the lock. If memory runs out, the newest keys are dropped from memory, but remain in
//! the store.

use std::collections::{BTreeSet, HashMap};

use bytes::Bytes;

/// Memory that a key takes in a queue besides its bytes.
const PLACE_BYTES: usize = 160;
/// A hash map keeps its capacity when keys are removed. It is shrunk once its capacity exceeds its
/// length by this factor.
const SHRINK_FACTOR: usize = 8;

/// A key's place in a queue. A key that is deleted and put again has another place.
///
/// A new key comes after all that exist. So a place that is the first stays the first until its key
/// is deleted.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    /// The key's create revision.
    pub create: i64,
    pub key: Bytes,
}

/// The oldest keys of one lock or election, as many as its memory allows.
#[derive(Debug, Default)]
pub struct Queue {
    places: BTreeSet<Place>,
    /// The create revision of each key in `places`.
    create_revisions: HashMap<Bytes, i64>,
    /// Keys after the last place were dropped for lack of memory.
    has_dropped_keys: bool,
    bytes: usize,
}

impl Queue {
    /// Adds a key unless it is already present, then drops the newest keys until the rest fit in
    /// `bytes_max`.
    pub fn insert(&mut self, key: &[u8], create: i64, bytes_max: usize) {
        let precedes_new_key = |last: &Place| (last.create, last.key.as_ref()) < (create, key);
        // Once keys were dropped, a key that sorts after the last place is not added, because a
        // dropped key may be ahead of it.
        let may_follow_dropped_key =
            self.has_dropped_keys && self.places.last().is_none_or(precedes_new_key);
        if may_follow_dropped_key || self.create_revisions.contains_key(key) {
            return;
        }
        let key = Bytes::copy_from_slice(key);
        self.bytes += key.len() + PLACE_BYTES;
        self.create_revisions.insert(key.clone(), create);
        self.places.insert(Place { create, key });
        self.trim(bytes_max);
    }

    /// Drops the newest keys until the rest fit in `bytes_max`.
    pub fn trim(&mut self, bytes_max: usize) {
        while self.bytes > bytes_max
            && let Some(last) = self.places.last().cloned()
        {
            self.remove(&last.key);
            self.has_dropped_keys = true;
        }
    }

    pub fn remove(&mut self, key: &[u8]) {
        if let Some((key, create)) = self.create_revisions.remove_entry(key) {
            self.bytes -= key.len() + PLACE_BYTES;
            self.places.remove(&Place { create, key });
            if self.create_revisions.len() < self.create_revisions.capacity() / SHRINK_FACTOR {
                self.create_revisions.shrink_to_fit();
            }
        }
    }

    pub fn first(&self) -> Option<&Place> {
        self.places.first()
    }

    /// Returns up to two places that are ahead of `place`: the first in the queue, and the one
    /// directly before `place`. While either exists, `place` is not the first.
    pub fn ahead_of(&self, place: &Place) -> Vec<Place> {
        let mut ahead = self.places.range(..place);
        [ahead.next(), ahead.next_back()].into_iter().flatten().cloned().collect()
    }

    /// Whether only dropped keys are left, so that the first one is unknown.
    pub fn is_exhausted(&self) -> bool {
        self.has_dropped_keys && self.places.is_empty()
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn first(queue: &Queue) -> Option<&[u8]> {
        queue.first().map(|place| place.key.as_ref())
    }

    #[test]
    fn the_oldest_key_is_first_and_of_one_revision_the_smallest() {
        let mut queue = Queue::default();
        for (key, create) in [(b"a", 9), (b"c", 5), (b"b", 5)] {
            queue.insert(key, create, usize::MAX);
        }
        for key in [b"b", b"c", b"a"] {
            assert_eq!(first(&queue), Some(&key[..]));
            queue.remove(key);
        }
        assert_eq!((first(&queue), queue.bytes(), queue.is_exhausted()), (None, 0, false));
    }

    #[test]
    fn a_new_key_does_not_pass_one_that_was_dropped() {
        let mut queue = Queue::default();
        let two = 2 * (1 + PLACE_BYTES);
        for (key, create) in [(b"a", 4), (b"b", 3), (b"c", 2)] {
            queue.insert(key, create, two);
        }
        queue.remove(b"c");
        queue.insert(b"d", 5, two);
        assert_eq!(first(&queue), Some(&b"b"[..]));
        queue.remove(b"b");
        assert!(queue.is_exhausted());
    }
}
