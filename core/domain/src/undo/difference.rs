//! Compares a key with its state at an earlier revision, and builds the conditional write with
//! which `undo` restores that state.

use bytes::Bytes;

use super::page::Key;
use crate::KeyRange;
use crate::command::{Command, Compare, DeleteRange, Operand, Operation, Put, Relation, Txn};

/// The maximum number of writes that `undo` sends to the server in one batch.
pub const BATCH_KEYS: usize = 1000;

/// What has happened to a key since the earlier state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Difference {
    Deleted,
    Changed,
    Created,
    /// The key differs, but is skipped because it had or has a lease. This is not reported if
    /// [`Selection::include_leased`] is set.
    Leased,
}

/// Selects the differences to undo. Deleted keys are restored without any option.
#[derive(Debug, Clone, Copy, Default)]
pub struct Selection {
    /// Restore the earlier values of changed keys.
    pub overwrite: bool,
    /// Delete the keys that were created since.
    pub delete: bool,
    pub include_leased: bool,
}

impl Selection {
    pub fn undoes(self, difference: Difference) -> bool {
        match difference {
            Difference::Deleted => true,
            Difference::Changed => self.overwrite,
            Difference::Created => self.delete,
            Difference::Leased => false,
        }
    }
}

/// A put or a delete that takes effect only if the key has not changed since the comparison.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Write {
    pub key: Bytes,
    /// The value to put, or `None` to delete the key.
    pub value: Option<Bytes>,
    /// The `mod_revision` that the key must have, or 0 if the key must not exist.
    pub modified: i64,
}

/// A key that differs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    pub difference: Difference,
    pub write: Write,
    /// The sort key of the write. For a delete it is the negated create revision, so deletes come
    /// first. Puts follow in the order in which their keys were created, because Kubernetes deletes
    /// an object that is restored before its owner.
    pub order: i64,
}

/// Compares the two states of one key, each of which is `None` if the key does not exist in it.
/// Returns `None` if the values are the same.
pub fn compare(then: Option<Key>, now: Option<Key>, selection: Selection) -> Option<Finding> {
    let has_lease = then.iter().chain(&now).any(|it| it.has_lease);
    let mut finding = match (then, now) {
        (None, None) => return None,
        (Some(then), Some(now)) if then.value == now.value => return None,
        (Some(then), Some(now)) => Finding {
            difference: Difference::Changed,
            write: Write { key: then.key, value: Some(then.value), modified: now.modified },
            order: then.create,
        },
        (Some(then), None) => Finding {
            difference: Difference::Deleted,
            write: Write { key: then.key, value: Some(then.value), modified: 0 },
            order: then.create,
        },
        (None, Some(now)) => Finding {
            difference: Difference::Created,
            write: Write { key: now.key, value: None, modified: now.modified },
            order: -now.create,
        },
    };
    if has_lease && !selection.include_leased {
        finding.difference = Difference::Leased;
    }
    Some(finding)
}

impl From<Write> for Command {
    /// Each key gets its own transaction, and so its own revision. A Kubernetes client that resumes
    /// a watch, or lists, in the middle of a revision would never receive the rest of it.
    fn from(Write { key, value, modified }: Write) -> Self {
        let range = KeyRange::single(key.clone());
        let operand = Operand::Modified(modified);
        let guard = Compare { range: range.clone(), relation: Relation::Equal, operand };
        let operation = match value {
            Some(value) => Operation::Put(Put {
                key,
                value,
                lease: 0,
                prev_kv: false,
                ignore_value: false,
                // A key that exists keeps its current lease, and a deleted key returns without one.
                ignore_lease: modified != 0,
            }),
            None => Operation::DeleteRange(DeleteRange { range, prev_kv: false }),
        };
        Self::Txn(Txn { compare: vec![guard], success: vec![operation], failure: Vec::new() })
    }
}
