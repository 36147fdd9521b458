//! Makes a standby, and compares it with its source.

use std::path::{Path, PathBuf};

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::Client;
use metastore_tests::client::requests::key;
use metastore_tests::cluster::{self, LIMIT, Members};
use metastore_tests::etcd::observed::Data;
use metastore_tests::etcd::site::{Ended, Site, text};
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, Process};

pub(crate) const FORWARD: (&str, &str) = ("METASTORE_FOLLOW_FORWARD", "true");
pub(crate) const OFTEN: (&str, &str) = ("METASTORE_FOLLOW_CHECK_INTERVAL", "1s");

/// Runs `restore --follow`, and returns the new directory.
pub(crate) async fn copy(site: &Site, url: &str, more: &[&str]) -> PathBuf {
    let data = site.path(&format!("standby-{}", rand::random::<u32>()));
    let arguments = [&["restore", "--follow", url, "--data-dir", text(&data)], more].concat();
    site.core(&arguments).await.assert(0, "read-only standby");
    data
}

/// One member that follows a source without users.
pub(crate) async fn standby_of(site: &Site, url: &str, more: &[(&str, &str)]) -> Core {
    let variables = [&[("METASTORE_FOLLOW", url)], more].concat();
    let mut core = Core::launch_on(&copy(site, url, &[]).await, &variables);
    core.ready().await;
    core
}

/// Three members, the first of them on a copy.
pub(crate) async fn three_on(data: &Path, variables: &[(&str, &str)]) -> Members {
    let list = cluster::list(3);
    let mut cores = vec![cluster::launch_on(data, &list, 0, variables)];
    cores.extend((1..3).map(|index| cluster::launch(&list, index, variables)));
    for core in &mut cores {
        core.ready().await;
        shows(core, "etcd_server_is_learner", 0).await;
    }
    Members { list, cores }
}

pub(crate) async fn leader(standby: &Members) -> usize {
    eventually("the standby has a leader", LIMIT, async || {
        for (index, core) in standby.cores.iter().enumerate() {
            if core.metric("etcd_server_is_leader").await == Some(1) {
                return Some(index);
            }
        }
        None
    })
    .await
}

/// Starts `take-over` beside `core`. It saves the source in the directory `saved`.
pub(crate) fn take_over(core: &Core, site: &Site, source_id: u64) -> Process {
    let id = format!("{source_id:x}");
    let saved = site.path("saved");
    core.command(&["take-over", "--cluster-id", &id, "--save-to", text(&saved)])
}

pub(crate) async fn check(core: &Core) -> Ended {
    Ended::of(core.command(&["take-over", "--check"])).await
}

pub(crate) async fn cluster_id(client: &Client) -> u64 {
    client.status(pb::StatusRequest {}).await.unwrap().header.unwrap().cluster_id
}

pub(crate) async fn revision_of(core: &Core) -> Option<i64> {
    core.metric("etcd_debugging_mvcc_current_revision").await
}

/// Waits until a metric has a value.
pub(crate) async fn shows(core: &Core, metric: &str, value: i64) {
    let has_value = async || (core.metric::<f64>(metric).await? == value as f64).then_some(());
    eventually(&format!("{metric} is {value}"), LIMIT, has_value).await;
}

pub(crate) async fn reaches(core: &Core, revision: i64) {
    shows(core, "etcd_debugging_mvcc_current_revision", revision).await;
}

pub(crate) fn serializable(name: &str) -> pb::RangeRequest {
    pb::RangeRequest { serializable: true, ..key(name) }
}

/// The hash, the compacted revision, and the newest one.
pub(crate) async fn hash(client: &Client) -> Option<(u32, i64, i64)> {
    let hashed = client.hash_kv(pb::HashKvRequest { revision: 0 }).await.ok()?;
    Some((hashed.hash, hashed.compact_revision, hashed.header?.revision))
}

async fn lease_ids(client: &Client) -> Option<Vec<i64>> {
    let listed = client.leases(pb::LeaseLeasesRequest {}).await.ok()?.leases;
    let mut ids: Vec<_> = listed.into_iter().map(|it| it.id).collect();
    ids.sort_unstable();
    Some(ids)
}

/// Waits until the standby has the hash and the leases of a source that is no longer written.
pub(crate) async fn converges(standby: &Core, source: &Client) {
    let brief = async |client: &Client| Some((hash(client).await?, lease_ids(client).await?));
    let client = standby.client();
    eventually("the standby has the source's hash and leases", 3 * LIMIT, async || {
        (brief(source).await? == brief(&client).await?).then_some(())
    })
    .await;
}

/// Panics unless clients see the same keys, history, events and leases at both sides.
pub(crate) async fn assert_equal(standby: &Core, source: &Client) {
    converges(standby, source).await;
    Data::of(&standby.client()).await.assert_is(&Data::of(source).await);
}
