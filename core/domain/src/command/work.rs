//! An estimate of how long a command takes to apply, from the command alone. The unit is one small
//! put.

use super::auth::TokenChange;
use super::follow::Follow;
use super::kinds::{Command, Compare, Operation, Txn};

/// Work of at least this many units, about a millisecond, counts as long.
pub const LONG_WORK: usize = 128;
/// The estimate for work that depends on the data, such as the scan of a range.
const UNKNOWN_WORK: usize = 4 * LONG_WORK;
/// Writing this many bytes takes about as long as one small put.
const BYTES_PER_UNIT: u64 = 4096;

impl Command {
    /// The estimated time to apply the command, in units of one small put.
    pub fn work(&self) -> usize {
        self.operation_work() + (self.entry_bytes() / BYTES_PER_UNIT) as usize
    }

    /// The part of the work that does not depend on the size of keys and values.
    pub fn operation_work(&self) -> usize {
        match self {
            _ if self.needs_own_write() => UNKNOWN_WORK,
            Self::Txn(txn) => txn.work(),
            Self::LeaseCheckpoint(leases) => leases.len().max(1),
            Self::Auth(change) if change.may_end_tokens() => UNKNOWN_WORK,
            Self::Tokens(TokenChange::Renew(hashes)) => hashes.len(),
            Self::Tokens(TokenChange::Tick { .. }) => UNKNOWN_WORK,
            Self::Follow(Follow::Users(_)) => UNKNOWN_WORK,
            Self::Follow(follow) => follow.item_count().max(1),
            _ => 1,
        }
    }
}

impl Txn {
    /// The work of the compares plus the work of the larger branch.
    fn work(&self) -> usize {
        let branch = |operations: &[Operation]| -> usize {
            let work = |it: &Operation| if let Operation::Txn(txn) = it { txn.work() } else { 1 };
            operations.iter().map(work).sum()
        };
        let compare_work =
            |it: &Compare| if it.range.as_single().is_some() { 1 } else { UNKNOWN_WORK };
        let compares: usize = self.compare.iter().map(compare_work).sum();
        compares + branch(&self.success).max(branch(&self.failure)).max(1)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::KeyRange;
    use crate::command::{Operand, Put, Relation};

    fn put(bytes: usize) -> Put {
        let key = Bytes::from_static(b"k");
        let value = vec![0; bytes].into();
        Put { key, value, lease: 0, prev_kv: false, ignore_value: false, ignore_lease: false }
    }

    fn guarded(range: KeyRange, puts: usize) -> Txn {
        let compare = Compare { range, relation: Relation::Less, operand: Operand::Modified(9) };
        let success = vec![Operation::Put(put(10)); puts];
        Txn { compare: vec![compare], success, failure: Vec::new() }
    }

    #[test]
    fn a_compare_of_a_range_many_operations_and_many_bytes_are_long() {
        let key = || KeyRange::single(Bytes::from_static(b"k"));
        let nested = vec![Operation::Txn(guarded(KeyRange::all(), 1))];
        for (command, is_long) in [
            (Command::Put(put(10)), false),
            (Command::Txn(guarded(key(), 1)), false),
            (Command::Put(put(1 << 20)), true),
            (Command::Txn(guarded(key(), 125)), true),
            (Command::Txn(guarded(KeyRange::all(), 1)), true),
            (Command::Txn(Txn { failure: nested, ..guarded(key(), 1) }), true),
        ] {
            assert_eq!(command.work() >= LONG_WORK, is_long, "{}", command.work());
        }
    }
}
