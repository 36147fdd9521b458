//! The keys of a lock or an election, and the transactions that change them. The keys are those of
//! the package `concurrency` of etcd's Go client, so that its users wait in the same queue.

use bytes::Bytes;

use super::queue::Place;
use crate::KeyRange;
use crate::command::{Compare, DeleteRange, Operand, Operation, Put, Range, Relation, Txn};

/// The keys that are in the queue of `name`: all that begin with `name/`.
pub fn range(name: &[u8]) -> KeyRange {
    KeyRange::between([name, b"/"].concat().into(), Some([name, b"0"].concat().into()))
}

/// The key with which a lease waits: `name/`, and the lease in hexadecimal digits with its sign.
pub fn key(name: &[u8], lease: i64) -> Bytes {
    let sign = if lease < 0 { "-" } else { "" };
    [name, format!("/{sign}{:x}", lease.unsigned_abs()).as_bytes()].concat().into()
}

/// Puts the key at the end of the queue. Fails, and reads the key, if it has a place already.
pub fn enter(key: &Bytes, value: Bytes, lease: i64) -> Txn {
    let read = Operation::Range(Range::of(KeyRange::single(key.clone())));
    Txn { failure: vec![read], ..proclaim(&Place { create: 0, key: key.clone() }, value, lease) }
}

/// Gives the key a value, if it still has this place.
pub fn proclaim(place: &Place, value: Bytes, lease: i64) -> Txn {
    let key = place.key.clone();
    let put = Put { key, value, lease, prev_kv: false, ignore_value: false, ignore_lease: false };
    when(place, Operation::Put(put), Vec::new())
}

/// Deletes the key, if it still has this place.
pub fn resign(place: &Place) -> Txn {
    when(place, Operation::DeleteRange(delete(place.key.clone())), Vec::new())
}

/// Deletes the key, if it still has this place and one of `ahead` exists. No call can have been
/// told that such a key holds the lock.
pub fn withdraw(place: &Place, ahead: &[Place]) -> Txn {
    // Each place ahead wraps the transaction so far, which becomes its failure branch.
    let mut txn = Txn { compare: Vec::new(), success: Vec::new(), failure: Vec::new() };
    for older in ahead {
        txn = when(older, Operation::Txn(resign(place)), vec![Operation::Txn(txn)]);
    }
    txn
}

pub fn delete(key: Bytes) -> DeleteRange {
    DeleteRange { range: KeyRange::single(key), prev_kv: false }
}

fn when(place: &Place, then: Operation, failure: Vec<Operation>) -> Txn {
    let range = KeyRange::single(place.key.clone());
    let operand = Operand::Create(place.create);
    let compare = vec![Compare { range, relation: Relation::Equal, operand }];
    Txn { compare, success: vec![then], failure }
}
