//! A *census* finds the prefixes and the keys that occupy the most bytes (the *heaviest* ones), in
//! one pass over the rows. Prefixes are ranked by level: `/a/` is on the first level, and `/a/b/`
//! on the second.
//!
//! Live rows come in the order of their keys, so the rows of a prefix are adjacent and their sum
//! is exact. History comes in the order of revisions, and is added up in a [`Sketch`].

use std::cmp::Reverse;
use std::collections::HashMap;

use bytes::Bytes;

use super::names::{DEPTH_MAX, prefixes, shortened};

/// Selects the keys of a census, and limits the size of its report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Query {
    /// Only keys with this prefix are counted. The first level begins after it.
    pub prefix: Bytes,
    /// The maximum number of reported keys, and of reported prefixes on each level.
    pub limit: usize,
}

impl Default for Query {
    fn default() -> Self {
        Self { prefix: Bytes::new(), limit: 20 }
    }
}

/// The size of a group of keys. Bytes are counted in the same way as for the quota.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Size {
    pub keys: u64,
    pub live_bytes: u64,
    pub history_bytes: u64,
    /// `history_bytes` may be too low by up to this much.
    pub history_error: u64,
}

/// The keys that begin with a prefix, or one [`shortened`] key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Group {
    pub name: Vec<u8>,
    pub size: Size,
}

/// The result of a census.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Sizes {
    /// The prefix of the query.
    pub prefix: Bytes,
    pub total: Size,
    /// A tree in depth-first order: each prefix is followed by its children, the heaviest first.
    pub prefixes: Vec<Group>,
    /// The heaviest first.
    pub keys: Vec<Group>,
    /// For each level, the number of prefixes that were found and are not in the tree.
    pub omitted: [u64; DEPTH_MAX],
}

/// A census in progress. All history must be added before the first live row.
#[derive(Debug, Default)]
pub struct Census {
    query: Query,
    total: Size,
    prefix_levels: [Level; DEPTH_MAX],
    /// Whole keys are ranked like one more level, on which each key is a group of its own.
    key_level: Level,
}

#[derive(Debug, Default)]
struct Level {
    history: Sketch,
    /// The group that contains the last live row, and may still grow.
    open: Group,
    heaviest: Heaviest,
}

#[derive(Debug, Default)]
struct Heaviest {
    groups: Vec<Group>,
    /// The number of all candidates, including those that were too light to be kept.
    offered: u64,
}

impl Census {
    pub fn new(query: Query) -> Self {
        Self { query, ..Self::default() }
    }

    pub fn prefix(&self) -> &Bytes {
        &self.query.prefix
    }

    /// Adds a version that was replaced or deleted, and is not compacted.
    pub fn add_history(&mut self, key: &[u8], bytes: u64) {
        if key.starts_with(&self.query.prefix) {
            self.total.history_bytes += bytes;
            for (level, name) in self.levels_with_names(key) {
                level.history.add(name, bytes);
            }
        }
    }

    /// Adds a live version. Keys must ascend, and begin with the prefix.
    pub fn add_live(&mut self, key: &[u8], bytes: u64) {
        self.total.keys += 1;
        self.total.live_bytes += bytes;
        let limit = self.query.limit;
        for (level, name) in self.levels_with_names(key) {
            level.add_live(name, bytes, limit);
        }
    }

    /// Pairs each level with the name under which it counts `key`.
    fn levels_with_names<'k>(
        &mut self,
        key: &'k [u8],
    ) -> impl Iterator<Item = (&mut Level, &'k [u8])> {
        let names = prefixes(key, &self.query.prefix);
        self.prefix_levels.iter_mut().zip(names).chain([(&mut self.key_level, shortened(key))])
    }

    /// The bytes of all rows so far.
    pub fn bytes(&self) -> u64 {
        self.total.bytes()
    }

    pub fn finish(self) -> Sizes {
        let Query { prefix, limit } = self.query;
        let levels = self.prefix_levels.map(|level| level.finish(limit));
        let children = children_by_parent(&levels, &prefix);
        let mut tree = Vec::new();
        // Every prefix counts as omitted until it is appended to the tree.
        let mut omitted = levels.each_ref().map(|level| level.offered);
        append_descendants(&[], &children, &mut omitted, &mut tree);
        let keys = self.key_level.finish(limit).groups;
        Sizes { prefix, total: self.total, prefixes: tree, keys, omitted }
    }
}

/// The groups of the next level within each prefix, the heaviest first.
type Children<'g> = HashMap<&'g [u8], Vec<&'g Group>>;

/// Lists each group under the name of its parent. The parent of the first level is the empty name.
fn children_by_parent<'g>(levels: &'g [Heaviest], query_prefix: &Bytes) -> Children<'g> {
    let mut children = Children::new();
    for (depth, level) in levels.iter().enumerate() {
        for group in &level.groups {
            let parent = match depth {
                0 => &[],
                _ => prefixes(&group.name, query_prefix).nth(depth - 1).unwrap_or_default(),
            };
            children.entry(parent).or_default().push(group);
        }
    }
    children
}

/// Appends the descendants of `parent` to `tree`, depth first. `omitted` has one counter for each
/// remaining level, which is decremented for each appended group.
fn append_descendants(
    parent: &[u8],
    children: &Children<'_>,
    omitted: &mut [u64],
    tree: &mut Vec<Group>,
) {
    let Some((omitted_here, omitted_deeper)) = omitted.split_first_mut() else { return };
    for &group in children.get(parent).into_iter().flatten() {
        *omitted_here -= 1;
        tree.push(group.clone());
        append_descendants(&group.name, children, omitted_deeper, tree);
    }
}

impl Level {
    fn add_live(&mut self, name: &[u8], bytes: u64, limit: usize) {
        if self.open.name != name {
            self.close(limit);
            name.clone_into(&mut self.open.name);
        }
        self.open.size.keys += 1;
        self.open.size.live_bytes += bytes;
    }

    /// Ends the open group, and offers it together with its history as one of the heaviest.
    fn close(&mut self, limit: usize) {
        let size = std::mem::take(&mut self.open.size);
        let name = &self.open.name;
        if size.keys > 0 {
            let history = self.history.take(name);
            self.heaviest.offer(name, size.with_history(history), limit);
        }
    }

    fn finish(mut self, limit: usize) -> Heaviest {
        self.close(limit);
        // The names that remain in the sketch have history, but no live keys.
        for (name, sum) in self.history.into_sums() {
            self.heaviest.offer(&name, Size::default().with_history(sum), limit);
        }
        self.heaviest
    }
}

impl Heaviest {
    /// Keeps the group if it is among the `limit` heaviest. Equal sizes are ordered by name.
    fn offer(&mut self, name: &[u8], size: Size, limit: usize) {
        self.offered += 1;
        let rank = (Reverse(size.bytes()), name);
        let at = self.groups.partition_point(|it| (Reverse(it.size.bytes()), &it.name[..]) < rank);
        if at < limit {
            self.groups.insert(at, Group { name: name.to_vec(), size });
            self.groups.truncate(limit);
        }
    }
}

impl Size {
    fn bytes(&self) -> u64 {
        self.live_bytes + self.history_bytes
    }

    fn with_history(self, sum: Sum) -> Self {
        Self { history_bytes: sum.counted, history_error: sum.error, ..self }
    }
}

/// The number of names in a [`Sketch`]. No sum is too low by more than 2 / `CAPACITY` of all bytes
/// that were added.
pub(super) const CAPACITY: usize = 1024;

/// The true sum is from `counted` to `counted + error`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sum {
    pub counted: u64,
    pub error: u64,
}

/// Sums of weights by name for a stream in any order, in bounded memory: lossy counting, which
/// drops the lighter half of the names when the table is full.
#[derive(Debug, Default)]
pub(super) struct Sketch {
    sums: HashMap<Vec<u8>, Sum>,
    /// The largest possible sum of a name that is not in the table.
    dropped_sum_max: u64,
}

impl Sketch {
    pub(super) fn add(&mut self, name: &[u8], weight: u64) {
        if let Some(sum) = self.sums.get_mut(name) {
            sum.counted += weight;
            return;
        }
        if self.sums.len() == CAPACITY {
            self.drop_lighter_half();
        }
        self.sums.insert(name.to_vec(), Sum { counted: weight, error: self.dropped_sum_max });
    }

    fn drop_lighter_half(&mut self) {
        let mut bounds: Vec<_> = self.sums.values().map(|it| it.counted + it.error).collect();
        let (_lighter, median, _heavier) = bounds.select_nth_unstable(CAPACITY / 2);
        self.dropped_sum_max = *median;
        self.sums.retain(|_, it| it.counted + it.error > self.dropped_sum_max);
    }

    /// Removes a name, and returns its sum.
    pub(super) fn take(&mut self, name: &[u8]) -> Sum {
        // An empty table is checked first, which saves hashing the name.
        let sum = if self.sums.is_empty() { None } else { self.sums.remove(name) };
        sum.unwrap_or(Sum { counted: 0, error: self.dropped_sum_max })
    }

    fn into_sums(self) -> impl Iterator<Item = (Vec<u8>, Sum)> {
        self.sums.into_iter()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    use super::*;

    type Rows = [(Vec<u8>, u64)];

    fn sizes(history: &Rows, live: &BTreeMap<Vec<u8>, u64>) -> Sizes {
        let mut census = Census::default();
        history.iter().for_each(|(key, bytes)| census.add_history(key, *bytes));
        live.iter().for_each(|(key, bytes)| census.add_live(key, *bytes));
        census.finish()
    }

    /// A few heavy prefixes, and more light ones than a sketch holds.
    fn key() -> impl Strategy<Value = Vec<u8>> {
        let name = || prop_oneof![3 => 0..2_u32, 2 => 0..100_000_u32];
        let parts = vec((name(), prop_oneof![Just("/"), Just("/"), Just(":"), Just("//")]), 0..4);
        (parts, name()).prop_map(|(parts, last)| {
            let parts = parts.into_iter().map(|(name, separator)| format!("{name}{separator}"));
            format!("{}{last}", parts.collect::<String>()).into_bytes()
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(12))]

        #[test]
        fn sizes_are_within_their_error_and_no_heavy_prefix_is_missing(
            history in vec((key(), 1..500_u64), 0..12_000),
            live in btree_map(key(), 1..500_u64, 0..2000),
        ) {
            let found = sizes(&history, &live);
            let sum = |rows: &mut dyn Iterator<Item = (&Vec<u8>, &u64)>, prefix: &[u8]| {
                let within = rows.filter(|(key, _)| key.starts_with(prefix));
                within.fold((0, 0), |(rows, sum), (_, bytes)| (rows + 1, sum + bytes))
            };
            let history_of = |name: &[u8]| sum(&mut history.iter().map(|(k, v)| (k, v)), name).1;
            let total = Group { name: Vec::new(), size: found.total };
            for Group { name, size } in found.prefixes.iter().chain([&total]) {
                prop_assert_eq!((size.keys, size.live_bytes), sum(&mut live.iter(), name));
                let possible = size.history_bytes..=size.history_bytes + size.history_error;
                prop_assert!(possible.contains(&history_of(name)), "{size:?}");
                prop_assert!(size.history_error <= 2 * found.total.history_bytes / CAPACITY as u64);
            }
            let mut exact = BTreeMap::<&[u8], u64>::new();
            for (key, bytes) in history.iter().map(|(k, v)| (k, v)).chain(&live) {
                prefixes(key, b"").for_each(|prefix| *exact.entry(prefix).or_default() += bytes);
            }
            let named: BTreeSet<_> = found.prefixes.iter().map(|it| &it.name[..]).collect();
            for (prefix, bytes) in exact {
                prop_assert!(named.contains(prefix) || bytes * 100 < 6 * found.total.bytes());
            }
        }
    }

    #[test]
    fn prefixes_form_a_tree_that_includes_deleted_keys() {
        let row = |key: &str, bytes| (key.as_bytes().to_vec(), bytes);
        let live =
            [row("/a/x/1", 1), row("/a/y/1", 2), row("/a/z", 4), row("/b/1", 50), row("c", 9)];
        let found = sizes(&[row("/a/gone/1", 100), row("c", 200)], &live.into());
        let bytes = |groups: &[Group]| -> Vec<_> {
            groups.iter().map(|it| (it.name.clone(), it.size.bytes())).collect()
        };
        let tree = [("/a/", 107), ("/a/gone/", 100), ("/a/y/", 2), ("/a/x/", 1), ("/b/", 50)];
        assert_eq!(bytes(&found.prefixes), tree.map(|(name, bytes)| row(name, bytes)));
        assert_eq!(bytes(&found.keys[..2]), [row("c", 209), row("/a/gone/1", 100)]);
    }
}
