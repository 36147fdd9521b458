//! Finds the watchers of a key.

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap};

use bytes::Bytes;
use slab::Slab;

use super::range_index::RangeIndex;
use super::spec::{GroupId, Spec, WatcherId};
use crate::KeyRange;

/// Watchers, grouped by range and filters. Exact keys are found by hash; ranges by [`RangeIndex`].
#[derive(Debug, Default)]
pub struct Registry {
    groups: Slab<Group>,
    /// The groups that watch a single key. Those of one key differ only in the three flags of their
    /// [`Spec`], so there are at most 8.
    by_key: HashMap<Bytes, Vec<GroupId>>,
    /// The groups that watch exactly this range. It is used to find the group of a new watcher.
    by_range: HashMap<KeyRange, Vec<GroupId>>,
    /// Finds the groups whose range contains a given key.
    range_index: RangeIndex,
}

#[derive(Debug)]
struct Group {
    spec: Spec,
    watchers: BTreeSet<WatcherId>,
}

impl Registry {
    /// Adds a watcher to the group with this `spec`, which is created if necessary. Returns the
    /// group.
    pub fn add(&mut self, spec: &Spec, watcher: WatcherId) -> GroupId {
        let Self { groups, by_key, by_range, range_index } = self;
        let siblings = match spec.range.as_single() {
            Some(key) => by_key.entry(key.clone()).or_default(),
            None => by_range.entry(spec.range.clone()).or_default(),
        };
        for id in &*siblings {
            if let Some(group) = groups.get_mut(id.0).filter(|group| group.spec == *spec) {
                group.watchers.insert(watcher);
                return *id;
            }
        }
        let id = GroupId(groups.insert(Group { spec: spec.clone(), watchers: [watcher].into() }));
        siblings.push(id);
        if spec.range.as_single().is_none() {
            range_index.add(spec.range.clone(), id);
        }
        id
    }

    pub fn remove(&mut self, id: GroupId, watcher: WatcherId) {
        let Some(group) = self.groups.get_mut(id.0) else { return };
        group.watchers.remove(&watcher);
        if !group.watchers.is_empty() {
            return;
        }
        let range = self.groups.remove(id.0).spec.range;
        if let Some(key) = range.as_single() {
            unlist(self.by_key.entry(key.clone()), id);
        } else {
            self.range_index.remove(&range, id);
            unlist(self.by_range.entry(range), id);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    pub fn spec(&self, id: GroupId) -> Option<&Spec> {
        self.groups.get(id.0).map(|group| &group.spec)
    }

    pub fn watchers(&self, id: GroupId) -> impl Iterator<Item = WatcherId> + '_ {
        self.groups.get(id.0).into_iter().flat_map(|group| group.watchers.iter().copied())
    }

    pub fn all_watchers(&self) -> impl Iterator<Item = WatcherId> + '_ {
        self.groups.iter().flat_map(|(_, group)| group.watchers.iter().copied())
    }

    /// The watchers whose ranges pass `test`.
    pub fn watchers_where(&self, test: impl Fn(&KeyRange) -> bool) -> Vec<WatcherId> {
        let groups = self.groups.iter().filter(|(_, group)| test(&group.spec.range));
        groups.flat_map(|(_, group)| group.watchers.iter().copied()).collect()
    }

    /// Replaces `found` by the groups whose range contains `key`.
    pub fn find(&self, key: &[u8], found: &mut Vec<GroupId>) {
        found.clear();
        if let Some(groups) = self.by_key.get(key) {
            found.extend(groups);
        }
        self.range_index.find(key, found);
    }
}

/// Removes a group from the list of its key or range, and removes the list if it becomes empty.
fn unlist<K>(siblings: Entry<'_, K, Vec<GroupId>>, id: GroupId) {
    if let Entry::Occupied(mut siblings) = siblings {
        siblings.get_mut().retain(|other| *other != id);
        if siblings.get().is_empty() {
            siblings.remove();
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn spec(start: u8, end: u8) -> Spec {
        let end = if end == 0 { Bytes::new() } else { Bytes::from(vec![end]) };
        let range = KeyRange::from_wire(Bytes::from(vec![start]), end);
        Spec { range, skip_puts: false, skip_deletes: false, prev_kv: false }
    }

    proptest! {
        /// The index finds the same watchers as a check of every range.
        #[test]
        fn finds_what_a_scan_would(
            changes in proptest::collection::vec((any::<bool>(), 1u8..60, 0u8..60), 0..400),
            key in 1u8..60,
        ) {
            let mut registry = Registry::default();
            let mut model = Vec::new();
            for (number, (add, start, end)) in changes.into_iter().enumerate() {
                if add || model.is_empty() {
                    let watcher = WatcherId(number as u64);
                    let spec = Spec { prev_kv: number % 3 == 0, ..spec(start, end) };
                    let group = registry.add(&spec, watcher);
                    prop_assert_eq!(registry.spec(group), Some(&spec));
                    model.push((spec, watcher, group));
                } else {
                    let (_, watcher, group) = model.swap_remove(number % model.len());
                    registry.remove(group, watcher);
                }
            }
            let mut groups = Vec::new();
            registry.find(&[key], &mut groups);
            let mut found: Vec<_> =
                groups.iter().flat_map(|id| registry.watchers(*id)).collect();
            found.sort();
            let mut expected: Vec<_> = model
                .iter()
                .filter(|(spec, ..)| spec.range.contains(&[key]))
                .map(|(_, watcher, _)| *watcher)
                .collect();
            expected.sort();
            prop_assert_eq!(found, expected);
        }
    }
}
