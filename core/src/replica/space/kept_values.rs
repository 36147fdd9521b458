//! Computes the space for the values that a command keeps. A put with `ignore_value` stores the
//! value of its key again, although the request does not contain it.

use metastore_domain::command::{Command, Operation, Put, Txn};
use metastore_domain::{Fault, View};

/// For a transaction, the branch that keeps more counts. Reads the row of each key.
pub(super) fn bytes_of(view: &impl View, command: &Command) -> Result<u64, Fault> {
    match command {
        Command::Put(put) => of_put(view, put),
        Command::Txn(txn) => of_txn(view, txn),
        Command::Follow(follow) => {
            follow.puts().filter(|put| put.value.is_none()).map(|put| of_key(view, &put.key)).sum()
        }
        _ => Ok(0),
    }
}

fn of_txn(view: &impl View, txn: &Txn) -> Result<u64, Fault> {
    let of_operation = |operation: &Operation| match operation {
        Operation::Put(put) => of_put(view, put),
        Operation::Txn(nested) => of_txn(view, nested),
        Operation::Range(_) | Operation::DeleteRange(_) => Ok(0),
    };
    let of_branch = |branch: &[Operation]| branch.iter().map(of_operation).sum::<Result<u64, _>>();
    Ok(of_branch(&txn.success)?.max(of_branch(&txn.failure)?))
}

fn of_put(view: &impl View, put: &Put) -> Result<u64, Fault> {
    if put.ignore_value { of_key(view, &put.key) } else { Ok(0) }
}

fn of_key(view: &impl View, key: &[u8]) -> Result<u64, Fault> {
    Ok(view.live(key)?.map_or(0, |version| version.whole_len() as u64))
}
