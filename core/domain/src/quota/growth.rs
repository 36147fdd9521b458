//! How much a command adds to each prefix.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use super::amount::Amount;
use super::prefixes::Prefixes;
use crate::command::{Command, Operation, Put};
use crate::kv::totals::new_row_bytes;
use crate::kv::version::varint_len;
use crate::view::Detail;
use crate::{Fault, View};

/// The deleted keys that are read for one branch of a transaction.
const DELETED_KEYS_MAX: usize = 1000;

/// Of a transaction, the branch that adds more counts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Growth {
    /// By new keys and by longer values.
    pub added: Amount,
    /// The same, less the shorter values and the deleted keys.
    pub total: Amount,
}

impl Growth {
    fn max(self, other: Self) -> Self {
        Self { added: self.added.max(other.added), total: self.total.max(other.total) }
    }
}

/// By the position of the prefix.
type ByPrefix<T> = BTreeMap<usize, T>;

/// Visits an upper bound for each prefix of each put: as if its key were new, and all branches
/// ran. The revisions that a standby copies have no puts: they are never refused.
pub fn growth_at_most<T>(
    command: &Command,
    prefixes: &Prefixes<T>,
    visit: &mut impl FnMut(usize, Amount),
) {
    command.visit_puts(&mut |put| {
        for position in prefixes.positions(&put.key) {
            visit(position, of_new_key(put));
        }
    });
}

/// The growth of each prefix that has a put, if the command were applied to `view`.
pub fn growth_in<T>(
    view: &impl View,
    command: &Command,
    prefixes: &Prefixes<T>,
) -> Result<ByPrefix<Growth>, Fault> {
    let only_put;
    let branches: [&[Operation]; 2] = match command {
        Command::Txn(txn) => [&txn.success, &txn.failure],
        Command::Put(put) => {
            only_put = [Operation::Put(put.clone())];
            [&only_put, &[]]
        }
        _ => return Ok(ByPrefix::new()),
    };
    let mut larger = ByPrefix::<Growth>::new();
    for branch in branches {
        let added = of_puts(view, branch, prefixes)?;
        let deleted =
            if added.is_empty() { ByPrefix::new() } else { deleted(view, branch, prefixes)? };
        for (position, mut growth) in added {
            growth.total -= deleted.get(&position).copied().unwrap_or_default();
            let largest = larger.entry(position).or_default();
            *largest = largest.max(growth);
        }
    }
    Ok(larger)
}

fn of_new_key(put: &Put) -> Amount {
    Amount { keys: 1, bytes: new_row_bytes(&put.key, &put.value) }
}

fn of_puts<T>(
    view: &impl View,
    branch: &[Operation],
    prefixes: &Prefixes<T>,
) -> Result<ByPrefix<Growth>, Fault> {
    let mut sums = ByPrefix::<Growth>::new();
    let mut add = |position, more: Growth| {
        let sum = sums.entry(position).or_default();
        sum.added += more.added;
        sum.total += more.total;
    };
    for operation in branch {
        match operation {
            Operation::Put(put) => {
                let mut positions = prefixes.positions(&put.key).peekable();
                if positions.peek().is_some() {
                    let total = of_put(view, put)?;
                    let growth = Growth { added: total.max(Amount::ZERO), total };
                    positions.for_each(|position| add(position, growth));
                }
            }
            Operation::Txn(nested) => {
                // It begins at zero, because a branch may leave the prefix as it is.
                let mut larger = ByPrefix::<Growth>::new();
                for branch in [&nested.success, &nested.failure] {
                    for (position, growth) in of_puts(view, branch, prefixes)? {
                        let largest = larger.entry(position).or_default();
                        *largest = largest.max(growth);
                    }
                }
                larger.into_iter().for_each(|(position, growth)| add(position, growth));
            }
            Operation::Range(_) | Operation::DeleteRange(_) => {}
        }
    }
    Ok(sums)
}

/// An overwrite compares only the values and the lease ids. The revisions in a row may take a byte
/// more, which must not refuse a value of the same length.
fn of_put(view: &impl View, put: &Put) -> Result<Amount, Fault> {
    let Some(old) = view.live(&put.key)? else {
        return Ok(if put.ignore_value { Amount::ZERO } else { of_new_key(put) });
    };
    let old = old.fields();
    let old_len = old.apart.map_or(old.value.len(), |apart| apart.len);
    let of_value = if put.ignore_value { 0 } else { put.value.len() as i64 - old_len as i64 };
    let of_lease =
        if put.ignore_lease { 0 } else { lease_bytes(put.lease) - lease_bytes(old.lease) };
    Ok(Amount { keys: 0, bytes: of_value + of_lease })
}

/// The field's tag and its number.
fn lease_bytes(lease: i64) -> i64 {
    if lease == 0 { 0 } else { 1 + varint_len(lease.cast_unsigned()) as i64 }
}

/// The keys that the branch deletes for certain, so not those of nested transactions.
fn deleted<T>(
    view: &impl View,
    branch: &[Operation],
    prefixes: &Prefixes<T>,
) -> Result<ByPrefix<Amount>, Fault> {
    // Ranges may overlap. No two versions were written at the same position.
    let mut sums = ByPrefix::<Amount>::new();
    let mut seen = BTreeSet::new();
    let mut left = DELETED_KEYS_MAX;
    // As in etcd, a range without an end may contain a put. That is counted as an overwrite.
    let mut written = BTreeSet::new();
    for operation in branch {
        operation.visit_puts(&mut |put| _ = written.insert(put.key.clone()));
    }
    for operation in branch {
        if left > 0
            && let Operation::DeleteRange(delete) = operation
        {
            view.scan(&delete.range, Detail::Heads, &mut |row| {
                if !written.contains(row.key) && seen.insert(row.modified) {
                    for at in prefixes.positions(row.key) {
                        *sums.entry(at).or_default() += Amount::of_row(row);
                    }
                }
                left -= 1;
                if left == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            })?;
        }
    }
    Ok(sums)
}
