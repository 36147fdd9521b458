//! Ranges and compares on the keys of one revision.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use bytes::Bytes;
use metastore_domain::KeyRange;
use metastore_domain::command::{Compare, Operand, Operation, Range, Relation, SortTarget, Txn};

use crate::client::response::{Found, Kv};

/// Every key with its version, at one revision.
pub type State = BTreeMap<Bytes, Kv>;

pub(super) fn inside(state: &State, range: &KeyRange) -> Vec<Kv> {
    state.values().filter(|kv| range.contains(&kv.key)).cloned().collect()
}

pub(super) fn branch<'t>(state: &State, txn: &'t Txn) -> (bool, &'t [Operation]) {
    let succeeded = txn.compare.iter().all(|compare| holds(state, compare));
    (succeeded, if succeeded { &txn.success } else { &txn.failure })
}

/// An empty range is compared like one missing key: all its numbers are zero, and no compare of its
/// value holds.
fn holds(state: &State, compare: &Compare) -> bool {
    let found = inside(state, &compare.range);
    if found.is_empty() {
        let about_value = matches!(compare.operand, Operand::Value(_));
        return !about_value && holds_for(&Kv::default(), compare);
    }
    found.iter().all(|kv| holds_for(kv, compare))
}

fn holds_for(kv: &Kv, compare: &Compare) -> bool {
    let ordering = match &compare.operand {
        Operand::Version(it) => kv.version.cmp(it),
        Operand::Create(it) => kv.create_revision.cmp(it),
        Operand::Modified(it) => kv.mod_revision.cmp(it),
        Operand::Value(it) => kv.value.cmp(it),
        Operand::Lease(it) => kv.lease.cmp(it),
        Operand::Unknown => Ordering::Equal,
    };
    match compare.relation {
        Relation::Equal => ordering.is_eq(),
        Relation::NotEqual => ordering.is_ne(),
        Relation::Greater => ordering.is_gt(),
        Relation::Less => ordering.is_lt(),
        Relation::Any => true,
    }
}

/// What a read of `state` returns, whatever revision it names.
pub fn select(state: &State, query: &Range) -> Found {
    let mut kvs = inside(state, &query.range);
    let mut count = kvs.len() as i64;
    if query.count_only {
        return Found { kvs: Vec::new(), more: false, count };
    }
    let at_least = |bound: i64, number: i64| bound == 0 || number >= bound;
    let at_most = |bound: i64, number: i64| bound == 0 || number <= bound;
    kvs.retain(|kv| {
        at_least(query.min_modified, kv.mod_revision)
            && at_most(query.max_modified, kv.mod_revision)
            && at_least(query.min_create, kv.create_revision)
            && at_most(query.max_create, kv.create_revision)
    });
    if let Some(sort) = query.sort {
        kvs.sort_by(|a, b| {
            let ascending = by(sort.target, a, b);
            if sort.descending { ascending.reverse() } else { ascending }
        });
    }
    let limit = if query.limit > 0 { query.limit as usize } else { usize::MAX };
    let more = kvs.len() > limit;
    kvs.truncate(limit);
    if query.keys_only {
        // etcd answers from its index, which has no lease; to sort by value it reads the values.
        let reads_rows = query.sort.is_some_and(|sort| sort.target == SortTarget::Value);
        for kv in &mut kvs {
            kv.value = Bytes::new();
            kv.lease = if reads_rows { kv.lease } else { 0 };
        }
        count = if kvs.is_empty() { 0 } else { count };
    }
    Found { kvs, more, count }
}

fn by(target: SortTarget, a: &Kv, b: &Kv) -> Ordering {
    match target {
        SortTarget::Key => a.key.cmp(&b.key),
        SortTarget::Version => a.version.cmp(&b.version),
        SortTarget::Create => a.create_revision.cmp(&b.create_revision),
        SortTarget::Modified => a.mod_revision.cmp(&b.mod_revision),
        SortTarget::Value => a.value.cmp(&b.value),
    }
}
