//! The writes that a release gets before its directory is kept. Values repeat one byte, so that
//! the archives stay small.

use std::ops::Range;

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::requests::{
    Operation, branches, compare, delete, delete_span, everything, missing, put, txn,
};
use metastore_tests::client::{Client, numbered};
use pb::alarm_request::AlarmAction;
use pb::compare::{CompareResult, TargetUnion};

/// No lease ends while a test runs.
const TTL: i64 = 1_000_000;
/// On both sides of the length from which a value is stored apart.
const LENGTHS: [usize; 5] = [0, 1, 4095, 4096, 20_000];
/// Keys that the column `history` must escape, and their neighbours.
const ODD_KEYS: [&[u8]; 5] = [b"a", b"a\0", b"a\0\x01", b"a\0\xff", b"\xff\xff"];

/// Each kind of write. Rounds are numbered from 1, and change what earlier ones have written.
pub(crate) async fn round(client: &Client, number: u8) {
    let lengths = LENGTHS.iter().cycle().skip(number.into());
    let odd = ODD_KEYS.iter().zip(lengths).map(|(key, len)| put(key, vec![number; *len]).op());
    client.txn(txn(odd)).await.unwrap();
    client.set(format!("once/{number}"), vec![number; 5000]).await;
    client.set("again", [number]).await;
    client.delete(delete("again")).await.unwrap();
    client.set("again", [number, number]).await;

    // More keys than a chunk of the column `counts` has.
    let first = 100 * usize::from(number - 1);
    put_many(client, "many", first..first + 120, &[number]).await;
    let some = delete_span(numbered("many", first + 30), numbered("many", first + 45));
    client.delete(some).await.unwrap();

    let has_value =
        compare("again", CompareResult::Equal, TargetUnion::Value(vec![number; 2].into()));
    let nested = branches([missing("a")], [put("wrong", "").op()], [delete("a").op()]);
    let operations = [put("branch", [number]).op(), nested.op(), everything().op()];
    client.txn(branches([has_value], operations, [put("wrong", "").op()])).await.unwrap();
    leases(client, number).await;
}

async fn leases(client: &Client, number: u8) {
    let kept = i64::from(number);
    let revoked = 100 + i64::from(number);
    let unused = -i64::from(number);
    for id in [kept, revoked, unused] {
        client.grant(pb::LeaseGrantRequest { id, ttl: TTL + id }).await.unwrap();
    }
    let leased = |name: &str, lease| pb::PutRequest { lease, ..put(name, vec![number; 4100]) };
    let names = [format!("leased/{number}"), "moved".to_owned(), "revoked".to_owned()];
    let puts = names.iter().zip([kept, kept, revoked]).map(|(name, id)| leased(name, id).op());
    client.txn(txn(puts)).await.unwrap();
    let same_value = pb::PutRequest { ignore_value: true, ignore_lease: true, ..put("moved", "") };
    client.put(same_value).await.unwrap();
    client.revoke(pb::LeaseRevokeRequest { id: revoked }).await.unwrap();
    // A refused command is in the log, too.
    client.put(leased("wrong", revoked)).await.unwrap_err();
}

async fn put_many(client: &Client, name: &str, numbers: Range<usize>, value: &[u8]) {
    client.txn(txn(numbers.map(|number| put(numbered(name, number), value).op()))).await.unwrap();
}

/// Writes 5 MB and deletes them at once: more than a store changes in one write.
pub(crate) async fn large_delete(client: &Client) {
    for first in (0..20).step_by(5) {
        put_many(client, "large", first..first + 5, &vec![7; 250_000]).await;
    }
    client.delete(delete_span("large/", "large0")).await.unwrap();
}

/// Compacts up to a revision that has overwritten a key, and leaves the rows on the disk.
pub(crate) async fn compact(client: &Client, revision: i64) {
    client.compact(pb::CompactionRequest { revision, physical: false }).await.unwrap();
}

/// Raises or clears the alarm NOSPACE, as an operator does.
pub(crate) async fn alarm(client: &Client, action: AlarmAction) {
    client.alarms(action, pb::AlarmType::Nospace).await;
}
