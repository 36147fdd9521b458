//! A long-lived lease with many short-lived keys, such as a session that locks many names.

use metastore_messages::authpb::Permission;
use metastore_messages::authpb::permission::Type;
use metastore_messages::etcdserverpb as pb;
use metastore_tests::bucket::LIMIT;
use metastore_tests::client::Access;
use metastore_tests::client::requests::{bytes, delete_span, put};
use metastore_tests::data::Values;
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;
use metastore_tests::operator::{add_user, enable_auth};

use crate::state::checkpoint;

/// Core's CPU time for a user's calls with this lease.
async fn cost(core: &Core, lease: i64) -> u64 {
    let access = Access { login: Some(["app", "app"]), ..Access::default() };
    let client = access.connect(&core.url()).await.unwrap();
    let before = core.cpu_ticks();
    for _ in 0..200 {
        client.put(pb::PutRequest { lease, ..put("app/z", "") }).await.unwrap();
        client.keep_alive(&[lease]).await.unwrap();
        let request = pb::LeaseTimeToLiveRequest { id: lease, keys: true };
        assert_eq!(client.time_to_live(request).await.unwrap().keys, ["app/z"]);
    }
    core.cpu_ticks() - before
}

#[tokio::test]
async fn a_lease_costs_nothing_for_keys_that_it_no_longer_has() {
    let mut core = Core::start().await;
    let client = core.client();
    let old = client.granted(3600).await;
    let new = client.granted(3600).await;
    Values::of(10).fill(&client, "app/lock/", 0..40_000, |_| old).await;
    checkpoint(&core).await;
    client.delete(delete_span("app/", "app0")).await.unwrap();
    let perm_type = Type::Readwrite.into();
    add_user(
        &client,
        "app",
        Permission { perm_type, key: bytes("app/"), range_end: bytes("app0") },
    )
    .await;
    enable_auth(&client).await;
    let is_cheap = async |core: &Core| {
        let ticks = [cost(core, new).await, cost(core, old).await];
        eprintln!("clock ticks with a new lease and with the old one: {ticks:?}");
        ticks[1] <= 3 * ticks[0]
    };

    assert!(is_cheap(&core).await, "with the tombstones in memory");
    checkpoint(&core).await;
    assert!(is_cheap(&core).await, "after a flush");
    core.stop().await;
    core.restart().await;
    let is_compacted = async || is_cheap(&core).await.then_some(());
    eventually("the tombstones are compacted", LIMIT, is_compacted).await;
}
