//! Makes the requests of clients: on few keys, so that requests affect each other, and with bytes
//! that are hard to store in order.

use bytes::Bytes;
use metastore_domain::KeyRange;
use metastore_domain::alarm::{AlarmCause, AlarmKind};
use metastore_domain::command::{
    Command, Compare, DeleteRange, Operand, Operation, Put, Range, Relation, Sort, SortTarget, Txn,
};
use metastore_domain::watch::Spec;

use crate::rng::Rng;

/// Keys that only correct escaping keeps apart and in order.
const KEYS: [&[u8]; 14] = [
    b"\0",
    b"\0\0",
    b"\0\xff",
    b"a",
    b"a\0",
    b"a\0\0",
    b"a\0\x01",
    b"a\0\xff",
    b"ab",
    b"a\xff",
    b"b",
    b"k/1",
    b"\xff",
    b"\xff\xff",
];
const RELATIONS: [Relation; 5] =
    [Relation::Equal, Relation::Greater, Relation::Less, Relation::NotEqual, Relation::Any];
const TARGETS: [SortTarget; 5] = [
    SortTarget::Key,
    SortTarget::Version,
    SortTarget::Create,
    SortTarget::Modified,
    SortTarget::Value,
];
pub(super) const LEASES: i64 = 5;
pub(crate) const TTL_MAX: i64 = 20;

/// What the clients know of the store.
pub(crate) struct Known {
    pub(crate) revision: i64,
    pub(crate) compacted: i64,
    pub(crate) is_alarmed: bool,
    /// Proposals so far: makes values differ.
    pub(crate) number: u64,
    /// The number of additional keys. With 800 the store divides its counts into chunks. 0: none.
    pub(crate) crowd: usize,
}

pub(crate) fn command(rng: &mut Rng, known: &Known) -> Command {
    if known.is_alarmed && rng.percent(15) {
        return clear_alarm(rng);
    }
    if known.crowd > 0 && rng.percent(15) {
        return many_puts(rng, known);
    }
    match rng.below(100) {
        0..45 => Command::Put(put(rng, known)),
        45..60 => Command::DeleteRange(delete_range(rng, known)),
        60..80 => Command::Txn(txn(rng, known, &mut Touched::default(), 3)),
        80..86 => Command::Compact { revision: compact_revision(rng, known) },
        86..93 => Command::LeaseGrant { id: rng.between(1, LEASES), ttl: rng.between(1, TTL_MAX) },
        93..97 => {
            // Half of them end all keys.
            let limit = rng.between(-2, 2).max(0);
            Command::LeaseRevoke { id: rng.between(1, LEASES), limit }
        }
        97..98 => publish_member(known),
        _ => raise_alarm(rng),
    }
}

pub(crate) fn key(rng: &mut Rng, known: &Known) -> Bytes {
    if known.crowd > 0 && rng.percent(60) {
        return crowd_key(rng.below(known.crowd));
    }
    Bytes::from_static(KEYS[rng.below(KEYS.len())])
}

fn crowd_key(number: usize) -> Bytes {
    Bytes::from(format!("crowd/{number:04}"))
}

/// Single keys, spans (now and then inverted), open ends, and everything.
pub(super) fn range(rng: &mut Rng, known: &Known) -> KeyRange {
    match rng.below(10) {
        0..4 => KeyRange::single(key(rng, known)),
        4..8 => KeyRange::from_wire(key(rng, known), key(rng, known)),
        8 => KeyRange::from_wire(key(rng, known), Bytes::from_static(b"\0")),
        _ => KeyRange::all(),
    }
}

/// A read, in which each option is set now and then.
pub(crate) fn query(rng: &mut Rng, known: &Known) -> Range {
    let mut query = Range { revision: revision(rng, known), ..Range::of(range(rng, known)) };
    if rng.percent(30) {
        query.limit = rng.between(-1, 4);
    }
    if rng.percent(30) {
        query.sort = Some(Sort { target: *rng.pick(&TARGETS), descending: rng.percent(50) });
    }
    query.keys_only = rng.percent(20);
    query.count_only = rng.percent(10);
    let bounds = [
        &mut query.min_modified,
        &mut query.max_modified,
        &mut query.min_create,
        &mut query.max_create,
    ];
    for bound in bounds {
        if rng.percent(8) {
            *bound = rng.between(0, known.revision);
        }
    }
    query
}

/// A read of the newest keys, or only of their number.
pub(crate) fn glance(rng: &mut Rng, known: &Known) -> Range {
    Range { count_only: rng.percent(40), ..Range::of(range(rng, known)) }
}

pub(crate) fn spec(rng: &mut Rng, known: &Known) -> Spec {
    Spec {
        range: range(rng, known),
        skip_puts: rng.percent(10),
        skip_deletes: rng.percent(10),
        prev_kv: rng.percent(50),
    }
}

/// Now, the past, the compacted past, and sometimes the future.
pub(crate) fn revision(rng: &mut Rng, known: &Known) -> i64 {
    match rng.below(10) {
        0..3 => 0,
        3..9 => rng.between((known.compacted - 2).max(0), known.revision),
        _ => rng.between(known.revision - 1, known.revision + 3),
    }
}

pub(super) fn put(rng: &mut Rng, known: &Known) -> Put {
    let value = match rng.below(10) {
        0..2 => Bytes::new(),
        2 => Bytes::from(vec![0xff; rng.below(300)]),
        _ => Bytes::from(format!("value {}", known.number)),
    };
    let mut put = Put {
        key: key(rng, known),
        value,
        lease: if rng.percent(25) { rng.between(1, LEASES) } else { 0 },
        prev_kv: rng.percent(40),
        ignore_value: rng.percent(8),
        ignore_lease: rng.percent(8),
    };
    // The API refuses a put that both keeps the value and has one.
    if put.ignore_value {
        put.value = Bytes::new();
    }
    put
}

/// Neighbours, in one transaction.
fn many_puts(rng: &mut Rng, known: &Known) -> Command {
    let first = rng.below(known.crowd);
    let neighbours = (first..known.crowd).take(100);
    let puts = neighbours.map(|number| Put { key: crowd_key(number), ..put(rng, known) });
    let puts = puts.map(|put| Put { lease: 0, ignore_value: false, ignore_lease: false, ..put });
    let success = puts.map(Operation::Put).collect();
    Command::Txn(Txn { compare: Vec::new(), success, failure: Vec::new() })
}

fn delete_range(rng: &mut Rng, known: &Known) -> DeleteRange {
    // A delete of everything is rare, so that the store keeps some keys.
    let range = if rng.percent(60) { KeyRange::single(key(rng, known)) } else { range(rng, known) };
    DeleteRange { range, prev_kv: rng.percent(40) }
}

/// Mostly what can be compacted; sometimes what is compacted already, or not there yet.
fn compact_revision(rng: &mut Rng, known: &Known) -> i64 {
    if rng.percent(20) {
        return rng.between(known.compacted - 1, known.revision + 2);
    }
    rng.between((known.compacted + 1).min(known.revision), known.revision)
}

/// What a transaction writes so far: etcd refuses one that puts a key twice, or after deleting it.
#[derive(Default)]
struct Touched {
    puts: Vec<Bytes>,
    deletes: Vec<KeyRange>,
}

fn txn(rng: &mut Rng, known: &Known, touched: &mut Touched, depth: usize) -> Txn {
    let compares = rng.below(3);
    Txn {
        compare: (0..compares).map(|_| compare(rng, known)).collect(),
        success: operations(rng, known, touched, depth),
        failure: operations(rng, known, touched, depth),
    }
}

fn operations(rng: &mut Rng, known: &Known, touched: &mut Touched, depth: usize) -> Vec<Operation> {
    let mut operations = Vec::new();
    for _ in 0..rng.below(4) {
        match rng.below(10) {
            0..5 => {
                let put = put(rng, known);
                // etcd does not look at deletes without an end.
                let has_end = |it: &&KeyRange| it.as_single().is_some() || it.end().is_some();
                let mut deletes = touched.deletes.iter().filter(has_end);
                let is_deleted = deletes.any(|range| range.contains(&put.key));
                if !is_deleted && !touched.puts.contains(&put.key) {
                    touched.puts.push(put.key.clone());
                    operations.push(Operation::Put(put));
                }
            }
            5..7 => {
                let delete = delete_range(rng, known);
                touched.deletes.push(delete.range.clone());
                operations.push(Operation::DeleteRange(delete));
            }
            7..9 => operations.push(Operation::Range(query(rng, known))),
            _ if depth > 0 => {
                operations.push(Operation::Txn(txn(rng, known, touched, depth - 1)));
            }
            _ => {}
        }
    }
    operations
}

fn compare(rng: &mut Rng, known: &Known) -> Compare {
    let range = if rng.percent(70) { KeyRange::single(key(rng, known)) } else { range(rng, known) };
    let operand = match rng.below(6) {
        0 => Operand::Version(rng.between(0, 3)),
        1 => Operand::Create(rng.between(0, known.revision)),
        2 => Operand::Modified(rng.between(0, known.revision)),
        3 => Operand::Value(Bytes::from(format!("value {}", known.number / 2))),
        4 => Operand::Lease(rng.between(0, LEASES)),
        _ => Operand::Unknown,
    };
    Compare { range, relation: *rng.pick(&RELATIONS), operand }
}

fn raise_alarm(rng: &mut Rng) -> Command {
    let kind = if rng.percent(70) { AlarmKind::NoSpace } else { AlarmKind::Corrupt };
    let member = rng.between(1, 2).cast_unsigned();
    Command::RaiseAlarm { member, kind, cause: cause(rng) }
}

fn clear_alarm(rng: &mut Rng) -> Command {
    let kinds = [AlarmKind::NoSpace, AlarmKind::Corrupt];
    let member = rng.between(0, 2).cast_unsigned();
    Command::ClearAlarm { member, kind: *rng.pick(&kinds), cause: cause(rng) }
}

fn cause(rng: &mut Rng) -> AlarmCause {
    *rng.pick(&[AlarmCause::Quota, AlarmCause::Disk, AlarmCause::Operator])
}

fn publish_member(known: &Known) -> Command {
    let name = format!("member {}", known.number);
    Command::PublishMember { id: 1, name, client_urls: vec!["http://127.0.0.1:2379".into()] }
}
