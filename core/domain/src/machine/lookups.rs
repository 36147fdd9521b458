//! Predicts the keys that a command will look up, so that the rows for a whole group of commands
//! can be fetched in one read.
//!
//! This is only a hint. A key that is missing here is read when it is needed, and an unnecessary
//! key costs one read. Ranges of more than one key are left out. So is the failure branch of a
//! transaction, because it mostly reads the keys that were compared.

use bytes::Bytes;

use crate::command::{Command, KeyChange, Operation, SourcePut, Txn};

/// Calls `visit` with each key that `command` is expected to look up. A key may be repeated.
pub fn keys(command: &Command, visit: &mut dyn FnMut(&Bytes)) {
    match command {
        Command::Put(put) => visit(&put.key),
        Command::DeleteRange(delete) => visit_if_single(delete.range.as_single(), visit),
        Command::Txn(txn) => keys_of_txn(txn, visit),
        Command::Follow(follow) => follow.changes().iter().for_each(|change| match change {
            KeyChange::Put(SourcePut { key, .. }) | KeyChange::Delete { key } => visit(key),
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

fn keys_of_txn(txn: &Txn, visit: &mut dyn FnMut(&Bytes)) {
    for compare in &txn.compare {
        visit_if_single(compare.range.as_single(), visit);
    }
    for operation in &txn.success {
        match operation {
            Operation::Put(put) => visit(&put.key),
            Operation::DeleteRange(delete) => visit_if_single(delete.range.as_single(), visit),
            Operation::Txn(nested) => keys_of_txn(nested, visit),
            // The rows of a range are read later, for the response.
            Operation::Range(_) => {}
        }
    }
}

fn visit_if_single(key: Option<&Bytes>, visit: &mut dyn FnMut(&Bytes)) {
    if let Some(key) = key {
        visit(key);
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
