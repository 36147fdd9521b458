//! Which keys a command will look up: the rows of a whole group are then fetched in one read.
//!
//! This is only a hint. A key that is missing here is read when it is needed, and a key too many
//! costs one read. Ranges of more than one key are left out. So is the branch that a transaction
//! takes when its compares fail: it mostly reads the keys that were compared.

use bytes::Bytes;

use crate::command::{Command, KeyChange, Operation, SourcePut, Txn};

/// Calls `take` with each of the keys. A key may come more than once.
pub fn keys(command: &Command, take: &mut dyn FnMut(&Bytes)) {
    match command {
        Command::Put(put) => take(&put.key),
        Command::DeleteRange(delete) => single(delete.range.as_single(), take),
        Command::Txn(txn) => keys_of_txn(txn, take),
        Command::Follow(follow) => follow.changes().iter().for_each(|change| match change {
            KeyChange::Put(SourcePut { key, .. }) | KeyChange::Delete { key } => take(key),
            KeyChange::DeleteRange { .. } | KeyChange::DeleteLeased { .. } => {}
        }),
        Command::Compact { .. }
        | Command::LeaseGrant { .. }
        | Command::LeaseRevoke { .. }
        | Command::LeaseCheckpoint(_)
        | Command::RaiseAlarm { .. }
        | Command::ClearAlarm { .. }
        | Command::PublishMember { .. }
        | Command::ChangeMember(_)
        | Command::Auth(_)
        | Command::Tokens(_) => {}
    }
}

fn keys_of_txn(txn: &Txn, take: &mut dyn FnMut(&Bytes)) {
    for compare in &txn.compare {
        single(compare.range.as_single(), take);
    }
    for operation in &txn.success {
        match operation {
            Operation::Put(put) => take(&put.key),
            Operation::DeleteRange(delete) => single(delete.range.as_single(), take),
            Operation::Txn(nested) => keys_of_txn(nested, take),
            // The rows of a range are read later, for the response.
            Operation::Range(_) => {}
        }
    }
}

fn single(key: Option<&Bytes>, take: &mut dyn FnMut(&Bytes)) {
    if let Some(key) = key {
        take(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::KeyRange;
    use crate::command::{Compare, DeleteRange, Operand, Put, Range, Relation};

    fn put(key: &'static str) -> Put {
        let key = Bytes::from(key);
        let value = Bytes::new();
        Put { key, value, lease: 0, prev_kv: false, ignore_value: false, ignore_lease: false }
    }

    fn compare(range: KeyRange) -> Compare {
        Compare { range, relation: Relation::Equal, operand: Operand::Version(0) }
    }

    fn one(key: &'static str) -> KeyRange {
        KeyRange::single(Bytes::from(key))
    }

    fn looked_up(command: &Command) -> Vec<String> {
        let mut looked_up = Vec::new();
        keys(command, &mut |key| looked_up.push(String::from_utf8_lossy(key).into_owned()));
        looked_up
    }

    #[test]
    fn a_put_looks_up_its_key() {
        assert_eq!(looked_up(&Command::Put(put("a"))), ["a"]);
    }

    #[test]
    fn a_delete_of_one_key_looks_it_up_and_one_of_a_range_scans() {
        let delete = |range| Command::DeleteRange(DeleteRange { range, prev_kv: false });
        assert_eq!(looked_up(&delete(one("a"))), ["a"]);
        assert!(looked_up(&delete(KeyRange::all())).is_empty());
    }

    #[test]
    fn a_transaction_looks_up_what_it_compares_and_what_it_does_then() {
        let nested =
            Txn { compare: vec![compare(one("c"))], success: Vec::new(), failure: Vec::new() };
        let txn = Txn {
            compare: vec![compare(one("a")), compare(KeyRange::all())],
            success: vec![
                Operation::Put(put("b")),
                Operation::Txn(nested),
                Operation::Range(Range::of(one("d"))),
            ],
            failure: vec![Operation::Put(put("never mind"))],
        };
        assert_eq!(looked_up(&Command::Txn(txn)), ["a", "b", "c"]);
    }

    #[test]
    fn commands_without_keys_look_up_nothing() {
        assert!(looked_up(&Command::LeaseGrant { id: 1, ttl: 9 }).is_empty());
    }
}
