//! A put with `ignore_value` stores a value that its request does not contain.

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::requests::{Operation, put, txn};
use metastore_tests::client::{assert_refused, numbered};
use metastore_tests::store::Store;
use tonic::Code;

#[tokio::test]
async fn the_values_that_a_transaction_keeps_count_towards_the_quota() {
    let store = Store::start_with(&[("METASTORE_QUOTA_BACKEND_BYTES", "16MiB")]).await;
    let client = &store.client;
    for number in 0..10 {
        client.put(put(numbered("k", number), vec![7; 1 << 20])).await.unwrap();
    }
    let keep = |number| pb::PutRequest { ignore_value: true, ..put(numbered("k", number), "") };
    let keep_first = |count| txn((0..count).map(|number| keep(number).op()));

    // Only one branch counts.
    let either = pb::TxnRequest { failure: keep_first(4).success, ..keep_first(4) };
    client.txn(either).await.unwrap();
    let revision = client.revision().await;
    let refused = client.txn(keep_first(10)).await;
    assert_refused(refused, Code::ResourceExhausted, "etcdserver: mvcc: database space exceeded");
    assert_eq!(client.set("without an alarm", "1").await, revision + 1);
}
