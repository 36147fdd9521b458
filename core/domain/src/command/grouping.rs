//! Decides which commands share a write to the store with others, and which are applied alone.
//!
//! Only a command that is applied alone can be *spilled* (`mvcc/writer.rs`). Every other command
//! must therefore fit into memory, whatever the store contains.

use super::follow::{Follow, KeyChange};
use super::kinds::{Command, Operation};

/// A command that shares its write changes at most this many keys. It copies the row of each, with
/// a value of up to 4 KiB.
const SHARING_KEYS_MAX: usize = 256;
/// A command that shares its write has at most this many puts that keep the value of their key.
/// Such a put copies the value, however large it is.
const SHARING_KEPT_VALUES_MAX: usize = 1;

/// One write of a command, as far as its cost is concerned.
#[derive(Clone, Copy, PartialEq, Eq)]
enum KeyWrite {
    OneKey,
    /// A put that copies the value that its key has.
    KeptValue,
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

    /// Whether a put of the command keeps the value of its key, and therefore copies it.
    pub fn keeps_values(&self) -> bool {
        let mut keeps_values = false;
        self.visit_writes(&mut |write| keeps_values |= write == KeyWrite::KeptValue);
        keeps_values
    }

    fn may_be_large(&self) -> bool {
        let mut keys = 0;
        let mut kept_values = 0;
        let mut has_range = false;
        self.visit_writes(&mut |write| {
            keys += 1;
            kept_values += usize::from(write == KeyWrite::KeptValue);
            has_range |= write == KeyWrite::ManyKeys;
        });
        has_range || keys > SHARING_KEYS_MAX || kept_values > SHARING_KEPT_VALUES_MAX
    }

    /// Visits the puts and deletes that the command names, in all branches of a transaction.
    fn visit_writes(&self, visit: &mut impl FnMut(KeyWrite)) {
        if let Self::Put(put) = self {
            visit(KeyWrite::of_put(put.ignore_value));
        } else if let Self::DeleteRange(delete) = self {
            visit(KeyWrite::of_delete(delete.range.as_single().is_none()));
        } else if let Self::Txn(txn) = self {
            txn.visit_operations(&mut |operation| match operation {
                Operation::Put(put) => visit(KeyWrite::of_put(put.ignore_value)),
                Operation::DeleteRange(delete) => {
                    visit(KeyWrite::of_delete(delete.range.as_single().is_none()));
                }
                Operation::Range(_) | Operation::Txn(_) => {}
            });
        } else if let Self::Follow(follow) = self {
            follow.changes().iter().map(KeyWrite::of_change).for_each(visit);
        }
    }
}

impl KeyChange {
    /// Whether a revision with these changes may [keep values](Command::keeps_values) or
    /// [need its own write](Command::needs_own_write). Its cost then depends on the stored rows.
    pub fn may_cost_more_than_their_size(changes: &[Self]) -> bool {
        changes.len() > SHARING_KEYS_MAX
            || changes.iter().any(|change| KeyWrite::of_change(change) != KeyWrite::OneKey)
    }
}

impl KeyWrite {
    fn of_put(keeps_value: bool) -> Self {
        if keeps_value { Self::KeptValue } else { Self::OneKey }
    }

    fn of_change(change: &KeyChange) -> Self {
        match change.as_put() {
            Some(put) => Self::of_put(put.value.is_none()),
            None => Self::of_delete(change.may_delete_many()),
        }
    }

    fn of_delete(may_delete_many: bool) -> Self {
        if may_delete_many { Self::ManyKeys } else { Self::OneKey }
    }
}
