//! Computes how much a command adds to each prefix that has a quota.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use super::amount::Amount;
use super::prefixes::Prefixes;
use crate::command::{Command, Operation, Put};
use crate::kv::totals::new_row_bytes;
use crate::kv::version::varint_len;
use crate::view::Detail;
use crate::{Fault, View};

/// The maximum number of deleted keys that are read for one branch of a transaction. The space that
/// further keys free is not credited.
const DELETED_KEYS_MAX: usize = 1000;

/// The growth of one prefix. For a transaction, it is the maximum over both branches.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Growth {
    /// The growth from new keys and longer values.
    pub added: Amount,
    /// The net growth: `added`, minus the space that shorter values and deleted keys free.
    pub total: Amount,
}

impl Growth {
    fn max(self, other: Self) -> Self {
        Self { added: self.added.max(other.added), total: self.total.max(other.total) }
    }
}

/// A map whose keys are positions in [`Prefixes`].
type ByPrefix<T> = BTreeMap<usize, T>;

fn add_to_sum(sums: &mut ByPrefix<Growth>, position: usize, growth: Growth) {
    let sum = sums.entry(position).or_default();
    sum.added += growth.added;
    sum.total += growth.total;
}

/// A maximum starts at zero, because another branch may leave the prefix unchanged.
fn raise_maximum(maxima: &mut ByPrefix<Growth>, position: usize, growth: Growth) {
    let maximum = maxima.entry(position).or_default();
    *maximum = maximum.max(growth);
}

/// Calls `visit` with the position of each prefix of each put, and an upper bound of its growth.
/// The bound assumes that the key is new and that all branches run.
///
/// The command with which a standby copies a revision from its source contains no puts in this
/// sense, so a quota never refuses it.
pub fn growth_at_most<T>(
    command: &Command,
    prefixes: &Prefixes<T>,
    visit: &mut impl FnMut(usize, Amount),
) {
    command.visit_puts(&mut |put| {
        for position in prefixes.positions(&put.key) {
            visit(position, growth_of_new_key(put));
        }
    });
}

/// The growth of each prefix that has a put, if the command were applied to `view`.
pub fn growth_in<T>(
    view: &impl View,
    command: &Command,
    prefixes: &Prefixes<T>,
) -> Result<ByPrefix<Growth>, Fault> {
    // A put is treated as a transaction whose one branch contains only that put.
    let only_put;
    let branches: [&[Operation]; 2] = match command {
        Command::Txn(txn) => [&txn.success, &txn.failure],
        Command::Put(put) => {
            only_put = [Operation::Put(put.clone())];
            [&only_put, &[]]
        }
        _ => return Ok(ByPrefix::new()),
    };
    let mut maxima = ByPrefix::new();
    for branch in branches {
        let of_puts = growth_of_puts(view, branch, prefixes)?;
        if of_puts.is_empty() {
            continue;
        }
        let freed = freed_by_deletes(view, branch, prefixes)?;
        for (position, mut growth) in of_puts {
            growth.total -= freed.get(&position).copied().unwrap_or_default();
            raise_maximum(&mut maxima, position, growth);
        }
    }
    Ok(maxima)
}

fn growth_of_new_key(put: &Put) -> Amount {
    Amount { keys: 1, bytes: new_row_bytes(&put.key, &put.value) }
}

fn growth_of_puts<T>(
    view: &impl View,
    branch: &[Operation],
    prefixes: &Prefixes<T>,
) -> Result<ByPrefix<Growth>, Fault> {
    let mut sums = ByPrefix::new();
    for operation in branch {
        match operation {
            Operation::Put(put) => {
                let mut positions = prefixes.positions(&put.key).peekable();
                if positions.peek().is_none() {
                    // No quota covers the key, so its old version need not be read.
                    continue;
                }
                let total = growth_of_put(view, put)?;
                let growth = Growth { added: total.max(Amount::ZERO), total };
                for position in positions {
                    add_to_sum(&mut sums, position, growth);
                }
            }
            Operation::Txn(nested) => {
                // A nested transaction counts with its larger branch.
                let mut maxima = ByPrefix::new();
                for branch in [&nested.success, &nested.failure] {
                    for (position, growth) in growth_of_puts(view, branch, prefixes)? {
                        raise_maximum(&mut maxima, position, growth);
                    }
                }
                for (position, growth) in maxima {
                    add_to_sum(&mut sums, position, growth);
                }
            }
            Operation::Range(_) | Operation::DeleteRange(_) => {}
        }
    }
    Ok(sums)
}

/// The growth from one put. For an overwrite, only the value and the lease id are compared. The
/// row's revision numbers may need an additional byte, which is ignored so that a value of the same
/// length is never refused.
fn growth_of_put(view: &impl View, put: &Put) -> Result<Amount, Fault> {
    let Some(old) = view.live(&put.key)? else {
        // A put with `ignore_value` is rejected if the key does not exist, so it adds nothing.
        return Ok(if put.ignore_value { Amount::ZERO } else { growth_of_new_key(put) });
    };
    let old = old.fields();
    // A large value is stored apart from its row, which contains its length.
    let old_len = old.apart.map_or(old.value.len(), |apart| apart.len);
    let of_value = if put.ignore_value { 0 } else { put.value.len() as i64 - old_len as i64 };
    let of_lease =
        if put.ignore_lease { 0 } else { lease_bytes(put.lease) - lease_bytes(old.lease) };
    Ok(Amount { keys: 0, bytes: of_value + of_lease })
}

/// The encoded size of a row's lease field: a tag and a varint, or nothing without a lease.
fn lease_bytes(lease: i64) -> i64 {
    if lease == 0 { 0 } else { 1 + varint_len(lease.cast_unsigned()) as i64 }
}

/// The space that the deletes of a branch free. Nested transactions are ignored, because their
/// deletes may not run.
fn freed_by_deletes<T>(
    view: &impl View,
    branch: &[Operation],
    prefixes: &Prefixes<T>,
) -> Result<ByPrefix<Amount>, Fault> {
    let mut sums = ByPrefix::<Amount>::new();
    // Ranges may overlap, so each version is counted once. Its main and sub revision identify it.
    let mut seen = BTreeSet::new();
    let mut reads_left = DELETED_KEYS_MAX;
    // As in etcd, a branch may put a key that is in an open-ended range that it deletes. That key
    // counts as overwritten, and not as deleted.
    let mut written = BTreeSet::new();
    for operation in branch {
        operation.visit_puts(&mut |put| _ = written.insert(put.key.clone()));
    }
    for operation in branch {
        let Operation::DeleteRange(delete) = operation else { continue };
        if reads_left == 0 {
            break;
        }
        view.scan(&delete.range, Detail::Heads, &mut |row| {
            if !written.contains(row.key) && !seen.contains(&row.modified) {
                seen.insert(row.modified);
                for position in prefixes.positions(row.key) {
                    *sums.entry(position).or_default() += Amount::of_row(row);
                }
            }
            reads_left -= 1;
            if reads_left == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
    }
    Ok(sums)
}
