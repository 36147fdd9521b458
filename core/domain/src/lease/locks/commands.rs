//! The keys of a lock or an election, and the transactions that change them. The keys are those of
//! the package `concurrency` of etcd's Go client, so that its users wait in the same queue.
//!
//! Each contender has a key in a queue that is ordered by create revision, and the oldest key holds
//! the lock or leads. A [`Place`] is a key together with its create revision.

use bytes::Bytes;

use super::queue::Place;
use crate::KeyRange;
use crate::command::{Compare, DeleteRange, Operand, Operation, Put, Range, Relation, Txn};

/// The keys that are in the queue of `name`: all that begin with `name/`.
pub fn range(name: &[u8]) -> KeyRange {
    // `0` is the byte after `/`, so `name0` is the first key without the prefix.
    KeyRange::between([name, b"/"].concat().into(), Some([name, b"0"].concat().into()))
}

/// The key with which a lease waits: `name/`, followed by the lease's id in hexadecimal. A negative
/// id has a minus sign, as in Go.
pub fn key(name: &[u8], lease: i64) -> Bytes {
    let sign = if lease < 0 { "-" } else { "" };
    [name, format!("/{sign}{:x}", lease.unsigned_abs()).as_bytes()].concat().into()
}

/// Builds a transaction that creates the key, and thus adds it to the end of the queue. If the key
/// already exists, the failure branch reads it instead.
pub fn enter(key: &Bytes, value: Bytes, lease: i64) -> Txn {
    // A key that does not exist has the create revision 0.
    let absent = Place { create: 0, key: key.clone() };
    let read = Operation::Range(Range::of(KeyRange::single(key.clone())));
    when(&absent, put(key.clone(), value, lease), vec![read])
}

/// Builds a transaction that sets the key's value, if the key still has this place.
pub fn proclaim(place: &Place, value: Bytes, lease: i64) -> Txn {
    when(place, put(place.key.clone(), value, lease), Vec::new())
}

fn put(key: Bytes, value: Bytes, lease: i64) -> Operation {
    Operation::Put(Put {
        key,
        value,
        lease,
        prev_kv: false,
        ignore_value: false,
        ignore_lease: false,
    })
}

/// Builds a transaction that deletes the key, if the key still has this place.
pub fn resign(place: &Place) -> Txn {
    when(place, Operation::DeleteRange(delete(place.key.clone())), Vec::new())
}

/// Builds a transaction that deletes the key only if it is still waiting: it has this place, and
/// one of the older places in `ahead` still exists. The key has then never been first, so no caller
/// can have been told that it holds the lock.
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

/// Builds a transaction that runs `then` if the key has the create revision of `place`, and
/// `failure` otherwise.
fn when(place: &Place, then: Operation, failure: Vec<Operation>) -> Txn {
    let range = KeyRange::single(place.key.clone());
    let operand = Operand::Create(place.create);
    let compare = vec![Compare { range, relation: Relation::Equal, operand }];
    Txn { compare, success: vec![then], failure }
}
