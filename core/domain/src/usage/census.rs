//! Finds the heaviest prefixes of each level, and the heaviest keys, in one pass over the rows.
//!
//! Live rows come in the order of their keys, so the rows of a prefix are adjacent and their sum
//! is exact. History comes in the order of revisions, and is added up in a [`Sketch`].

use std::cmp::Reverse;

use super::names::{DEPTH_MAX, prefixes, shortened};
use super::sketch::{Sketch, Sum};

/// The prefixes of each level, and the keys, that a census reports.
const HEAVIEST: usize = 20;

/// Bytes are those that count toward the quota.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Size {
    pub keys: u64,
    pub live_bytes: u64,
    pub history_bytes: u64,
    /// The most bytes that `history_bytes` may lack.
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
    pub total: Size,
    /// A tree: each prefix is followed by those of the next level within it, the heaviest first.
    pub prefixes: Vec<Group>,
    /// The heaviest first.
    pub keys: Vec<Group>,
}

/// Takes all history, and then all live rows.
#[derive(Debug, Default)]
pub struct Census {
    total: Size,
    levels: [Level; DEPTH_MAX],
    keys: Level,
}

#[derive(Debug, Default)]
struct Level {
    history: Sketch,
    /// The group of the last live row.
    open: Group,
    heaviest: Heaviest,
}

#[derive(Debug, Default)]
struct Heaviest(Vec<Group>);

impl Census {
    /// Adds a version that was replaced or deleted, and is not compacted.
    pub fn add_history(&mut self, key: &[u8], bytes: u64) {
        self.total.history_bytes += bytes;
        self.groups(key).for_each(|(level, name)| level.history.add(name, bytes));
    }

    /// Adds a live version. Keys must ascend.
    pub fn add_live(&mut self, key: &[u8], bytes: u64) {
        self.total.keys += 1;
        self.total.live_bytes += bytes;
        self.groups(key).for_each(|(level, name)| level.add_live(name, bytes));
    }

    fn groups<'k>(&mut self, key: &'k [u8]) -> impl Iterator<Item = (&mut Level, &'k [u8])> {
        self.levels.iter_mut().zip(prefixes(key)).chain([(&mut self.keys, shortened(key))])
    }

    /// The bytes of all rows so far.
    pub fn bytes(&self) -> u64 {
        self.total.bytes()
    }

    pub fn finish(self) -> Sizes {
        let mut tree = Vec::new();
        append_within(&[], &self.levels.map(Level::finish), &mut tree);
        Sizes { total: self.total, prefixes: tree, keys: self.keys.finish() }
    }
}

fn append_within(prefix: &[u8], levels: &[Vec<Group>], tree: &mut Vec<Group>) {
    let Some((level, deeper)) = levels.split_first() else { return };
    for group in level.iter().filter(|it| it.name.starts_with(prefix)) {
        tree.push(group.clone());
        append_within(&group.name, deeper, tree);
    }
}

impl Level {
    fn add_live(&mut self, name: &[u8], bytes: u64) {
        if self.open.name != name {
            self.close();
            name.clone_into(&mut self.open.name);
        }
        self.open.size.keys += 1;
        self.open.size.live_bytes += bytes;
    }

    fn close(&mut self) {
        let (size, name) = (std::mem::take(&mut self.open.size), &self.open.name);
        if size.keys > 0 {
            self.heaviest.offer(name, size.with_history(self.history.take(name)));
        }
    }

    fn finish(mut self) -> Vec<Group> {
        self.close();
        for (name, sum) in self.history.into_sums() {
            self.heaviest.offer(&name, Size::default().with_history(sum));
        }
        self.heaviest.0
    }
}

impl Heaviest {
    fn offer(&mut self, name: &[u8], size: Size) {
        let rank = (Reverse(size.bytes()), name);
        let at = self.0.partition_point(|it| (Reverse(it.size.bytes()), &it.name[..]) < rank);
        if at < HEAVIEST {
            self.0.insert(at, Group { name: name.to_vec(), size });
            self.0.truncate(HEAVIEST);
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

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    use super::super::sketch::CAPACITY;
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
                prefixes(key).for_each(|prefix| *exact.entry(prefix).or_default() += bytes);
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
