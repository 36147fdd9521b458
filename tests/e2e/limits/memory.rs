//! A restore and a standby accept data beyond the limits on the state, unless it cannot fit into
//! their memory.

use metastore_messages::etcdserverpb as pb;
use metastore_messages::failpoints::{self, Limit};
use metastore_tests::backups::commands::{CHEAP_LOGINS, run, temporary, text};
use metastore_tests::bucket::{Bucket, LIMIT};
use metastore_tests::client::Client;
use metastore_tests::client::requests::{key, put};
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, core_binary};
use metastore_tests::operator::{add_user, logged};
use tempfile::TempDir;

use crate::state::reading;

/// The state may take an eighth of this, which is enough for 10 leases.
const MEMORY_BYTES: usize = 8000;
const TOO_MANY_LEASES: &str = "needs at least 193 MiB of memory for the source's 11 leases";
const SYSTEM: i32 = 71;

/// A directory of failpoints, with which core sees a memory limit of [`MEMORY_BYTES`].
fn little_memory() -> TempDir {
    let directory = temporary();
    Limit::MemoryBytes.shrink(directory.path(), MEMORY_BYTES).unwrap();
    directory
}

async fn grant_leases(client: &Client, count: usize) -> Vec<i64> {
    let mut ids = Vec::new();
    for _ in 0..count {
        ids.push(client.granted(600).await);
    }
    ids
}

async fn assert_restore_is_refused(source: &str, reason: &str) {
    let limits = little_memory();
    let parent = temporary();
    let data = parent.path().join("data");
    let arguments = ["restore", source, "--data-dir", text(&data)];
    let variables = [(failpoints::DIRECTORY, text(limits.path()))];
    run(&core_binary(), &arguments, &variables).await.assert_refused(SYSTEM, &[reason]);
    assert!(!data.exists());
    run(&core_binary(), &arguments, &[]).await.succeeded();
}

/// Starts a standby in `directory`, on a copy of `source`.
async fn standby_of(source: &Core, directory: &TempDir, more: &[(&str, &str)]) -> Core {
    let url = source.url();
    let data = directory.path().join("data");
    let arguments = ["restore", "--follow", &url, "--data-dir", text(&data)];
    run(&core_binary(), &arguments, &[]).await.succeeded();
    let mut core = Core::launch_on(&data, &[&[("METASTORE_FOLLOW", &*url)], more].concat());
    core.ready().await;
    core
}

async fn until_copied(standby: &Core, name: &str) {
    eventually("the standby has the key", LIMIT, async || {
        let read = pb::RangeRequest { serializable: true, ..key(name) };
        standby.client().range(read).await.ok()?.kvs.pop()
    })
    .await;
}

#[tokio::test]
async fn a_restore_names_the_memory_for_the_leases_of_each_kind_of_source() {
    let bucket = Bucket::new();
    let mut core = Core::start().await;
    let client = core.client();
    let sidecar = bucket.sidecar(&core, &[]).await;
    bucket.has(client.set("a", "").await).await;
    grant_leases(&client, 11).await;
    bucket.has(client.set("b", "").await).await;
    drop(sidecar);
    assert_restore_is_refused(&bucket.url, TOO_MANY_LEASES).await;
    assert_restore_is_refused(&core.url(), TOO_MANY_LEASES).await;
    core.stop().await;
    assert_restore_is_refused(text(core.data()), TOO_MANY_LEASES).await;
}

#[tokio::test]
async fn a_restore_names_the_memory_for_users() {
    let mut core = Core::start_with(&[CHEAP_LOGINS]).await;
    add_user(&core.client(), "ann", reading(vec![7; 1 << 20])).await;
    let reason = "needs at least 199 MiB of memory for the source's 2.00 MiB of users and roles";
    assert_restore_is_refused(&core.url(), reason).await;
    core.stop().await;
    assert_restore_is_refused(text(core.data()), reason).await;
}

#[tokio::test]
async fn a_standby_follows_beyond_its_own_limits() {
    let source = Core::start_with(&[CHEAP_LOGINS]).await;
    let directory = temporary();
    let limits = ["METASTORE_MAX_KEY_BYTES", "METASTORE_MAX_LEASES", "METASTORE_MAX_AUTH_BYTES"];
    let standby = standby_of(&source, &directory, &limits.map(|it| (it, "1"))).await;
    let client = source.client();
    add_user(&client, "ann", reading("a")).await;
    for lease in grant_leases(&client, 3).await {
        client.put(pb::PutRequest { lease, ..put("leased", "") }).await.unwrap();
    }
    client.set("last", "").await;
    until_copied(&standby, "last").await;
    logged(&standby, "the standby has copied the source's users and roles").await;
}

#[tokio::test]
async fn a_standby_names_the_memory_that_it_needs_and_continues_with_enough() {
    let source = Core::start().await;
    let directory = temporary();
    let limits = little_memory();
    let variables = [(failpoints::DIRECTORY, text(limits.path()))];
    let mut standby = standby_of(&source, &directory, &variables).await;
    let client = source.client();
    for lease in grant_leases(&client, 10).await {
        client.put(pb::PutRequest { lease, ..put("leased", "") }).await.unwrap();
    }
    let copied = client.set("fits", "").await;
    until_copied(&standby, "fits").await;
    let lease = client.granted(600).await;
    client.put(pb::PutRequest { lease, ..put("last", "") }).await.unwrap();
    logged(&standby, TOO_MANY_LEASES).await;
    assert_eq!(standby.metric("etcd_debugging_mvcc_current_revision").await, Some(copied));

    standby.stop().await;
    standby.unset(failpoints::DIRECTORY);
    standby.restart().await;
    until_copied(&standby, "last").await;
}
