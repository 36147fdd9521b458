//! Decides which commands share a write to the store with others, and which are applied alone.
//!
//! Only a command that is applied alone can be *spilled* (`mvcc/writer.rs`). Every other command
//! must therefore fit into memory, whatever the store contains.

use bytes::Bytes;

use super::follow::{Follow, KeyChange};
use super::kinds::{Command, Operation};

/// A command that shares its write changes at most this many keys. It copies the row of each, with
/// a value of up to 4 KiB.
const SHARING_KEYS_MAX: usize = 256;
/// A command that shares its write has at most this many puts that keep the value of their key.
/// Such a put copies the value, however large it is.
const SHARING_KEPT_VALUES_MAX: usize = 1;

/// One write of a command, as far as its cost is concerned.
enum KeyWrite<'c> {
    OneKey,
    /// A put that copies the value that this key has.
    KeptValue(&'c Bytes),
    ManyKeys,
}

impl Command {
    /// Whether the command needs a write batch of its own. It does in these cases:
    ///
    /// * It reads rows that must be written first: the event log, or the keys of a lease.
    /// * It may change more rows than memory should hold.
    /// * It changes the members that commit the next entries.
    pub fn needs_own_write(&self) -> bool {
        match self {
            Self::Compact { .. }
            | Self::LeaseRevoke { .. }
            | Self::ChangeMember(_)
            | Self::Follow(
                Follow::Compact { .. } | Follow::TakeOver { .. } | Follow::HandOver(_),
            ) => true,
            Self::DeleteRange(_) | Self::Txn(_) | Self::Follow(_) => self.may_be_large(),
            Self::Put(_)
            | Self::LeaseGrant { .. }
            | Self::LeaseCheckpoint(_)
            | Self::RaiseAlarm { .. }
            | Self::ClearAlarm { .. }
            | Self::PublishMember { .. }
            | Self::Auth(_)
            | Self::Tokens(_) => false,
        }
    }

    /// The keys whose values the command may copy, because a put keeps the value.
    pub fn keys_of_kept_values(&self) -> Vec<Bytes> {
        let mut keys = Vec::new();
        self.visit_writes(&mut |write| {
            if let KeyWrite::KeptValue(key) = write {
                keys.push(key.clone());
            }
        });
        keys
    }

    fn may_be_large(&self) -> bool {
        let mut keys = 0;
        let mut kept_values = 0;
        let mut has_range = false;
        self.visit_writes(&mut |write| {
            keys += 1;
            kept_values += usize::from(matches!(write, KeyWrite::KeptValue(_)));
            has_range |= matches!(write, KeyWrite::ManyKeys);
        });
        has_range || keys > SHARING_KEYS_MAX || kept_values > SHARING_KEPT_VALUES_MAX
    }

    /// Visits the puts and deletes that the command names, in all branches of a transaction.
    fn visit_writes(&self, visit: &mut impl FnMut(KeyWrite<'_>)) {
        if let Self::Put(put) = self {
            visit(KeyWrite::of_put(&put.key, put.ignore_value));
        } else if let Self::DeleteRange(delete) = self {
            visit(KeyWrite::of_delete(delete.range.as_single().is_none()));
        } else if let Self::Txn(txn) = self {
            visit_operations(&txn.success, visit);
            visit_operations(&txn.failure, visit);
        } else if let Self::Follow(follow) = self {
            for change in follow.changes() {
                visit(match change {
                    KeyChange::Put(put) => KeyWrite::of_put(&put.key, put.value.is_none()),
                    _ => KeyWrite::of_delete(change.may_delete_many()),
                });
            }
        }
    }
}

fn visit_operations(operations: &[Operation], visit: &mut impl FnMut(KeyWrite<'_>)) {
    for operation in operations {
        match operation {
            Operation::Put(put) => visit(KeyWrite::of_put(&put.key, put.ignore_value)),
            Operation::DeleteRange(delete) => {
                visit(KeyWrite::of_delete(delete.range.as_single().is_none()));
            }
            Operation::Txn(nested) => {
                visit_operations(&nested.success, visit);
                visit_operations(&nested.failure, visit);
            }
            Operation::Range(_) => {}
        }
    }
}

impl<'c> KeyWrite<'c> {
    fn of_put(key: &'c Bytes, keeps_value: bool) -> Self {
        if keeps_value { Self::KeptValue(key) } else { Self::OneKey }
    }

    fn of_delete(may_delete_many: bool) -> Self {
        if may_delete_many { Self::ManyKeys } else { Self::OneKey }
    }
}
