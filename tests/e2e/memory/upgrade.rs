//! Exchanges the data of expensive inputs with the last release. `make test-upgrade` runs these.

use std::os::unix::process::ExitStatusExt;

use metastore_messages::etcdserverpb as pb;
use metastore_tests::data::count;
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, released_binary};
use metastore_tests::skip::skip;
use rustix::process::Signal;
use tonic::Code;

use crate::container::{Container, STEP_TIMEOUT, assert_modest, hash, ready};
use crate::inputs::{DAY_SECONDS, Input, NEW_LEASE, scaled};

async fn is_killed(core: &mut Core) {
    let status =
        eventually("core is killed", STEP_TIMEOUT, async || core.process().has_ended()).await;
    assert_eq!(status.signal(), Some(Signal::KILL.as_raw()), "{status}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "it needs the last release, which `make test-upgrade` builds"]
async fn an_upgrade_rescues_a_member_that_an_entry_kills_at_every_start() {
    let container = Container::new();
    if !container.is_enforced() {
        return skip("it needs a cgroup v1 with a memory limit (root)");
    }
    let input = Input::SmallPrefixes { keys_each: 1000 };
    let mut released = container.launch_program(&released_binary(), &[]);
    ready(&mut released).await;
    input.prepare(&released.client()).await;
    let before = released.client().set("kept", "1").await;
    input.send_entry(&released.client()).await.expect_err("the release has too little memory");
    is_killed(&mut released).await;
    released.launch_again();
    is_killed(&mut released).await;

    let mut core = container.launch(&[]);
    ready(&mut core).await;
    let rescued = hash(&core).await;
    assert_eq!(rescued.revision, before + 1);
    assert_eq!((count(&core.client(), "k/").await, count(&core.client(), "kept").await), (0, 1));
    assert_modest(&mut core, "the rescue");
    assert!(core.stop().await.success());

    let mut released = container.launch_program(&released_binary(), &[]);
    ready(&mut released).await;
    assert_eq!(hash(&released).await, rescued);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "it needs the last release, which `make test-upgrade` builds"]
async fn the_last_release_opens_the_data_of_each_input_after_a_clean_stop() {
    for input in [
        Input::small_prefixes(),
        Input::moved_values(),
        Input::lease_with_long_keys(),
        Input::longest_keys_in_pairs(),
    ] {
        let container = Container::new();
        let mut core = container.launch(&[]);
        ready(&mut core).await;
        input.prepare(&core.client()).await;
        input.perform(&core.client()).await;
        let expected = hash(&core).await;
        let keys = count(&core.client(), "k/").await;
        assert_modest(&mut core, &format!("{input:?}"));
        assert!(core.stop().await.success());

        let mut released = container.launch_program(&released_binary(), &[]);
        ready(&mut released).await;
        assert_eq!(hash(&released).await, expected, "{input:?}");
        let client = released.client();
        assert_eq!(count(&client, "k/").await, keys, "{input:?}");
        let is_found = client.get(input.key(input.changes() / 2)).await.is_some();
        assert_eq!(is_found, !input.deletes(), "{input:?}");
        assert_eq!(client.set("k/new", "1").await, expected.revision + 1);
    }
}

/// At the scale 10 the limit is the default one, and the last release cannot start in 512 MiB.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "it needs the last release, which `make test-upgrade` builds"]
async fn more_leases_than_the_limit_open_after_an_upgrade() {
    let container = Container::new();
    let input = Input::many_leases();
    let mut released = container.launch_program(&released_binary(), &[]);
    ready(&mut released).await;
    input.prepare(&released.client()).await;
    input.perform(&released.client()).await;
    let expected = hash(&released).await;
    let Input::ManyLeases { leases } = input else { unreachable!() };
    let last = NEW_LEASE + leases as i64;
    released.kill();

    let mut core = container.launch(&[("METASTORE_MAX_LEASES", &scaled(200_000).to_string())]);
    ready(&mut core).await;
    assert_eq!(hash(&core).await, expected);
    let client = core.client();
    let refusal = client.grant(pb::LeaseGrantRequest { id: 0, ttl: 60 }).await.unwrap_err();
    assert_eq!(refusal.code(), Code::FailedPrecondition, "{refusal:?}");
    assert_eq!(client.keep_alive(&[last]).await.unwrap()[0].ttl, DAY_SECONDS);
    client.revoke(pb::LeaseRevokeRequest { id: last }).await.unwrap();
    assert_modest(&mut core, "the upgrade");
}
