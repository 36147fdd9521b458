//! Makes a standby, and compares it with its source.

use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::join_all;
use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::Client;
use metastore_tests::client::requests::{delete, key};
use metastore_tests::cluster::{self, LIMIT, Members};
use metastore_tests::etcd::observed::Data;
use metastore_tests::etcd::site::{Ended, Site, text};
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, Process};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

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
    let (id, saved) = (format!("{source_id:x}"), site.path("saved"));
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

/// Clients that send bursts of writes, and give up before a distant source can respond. In turn,
/// they cancel their calls, and lose their connection. They delete a missing key, so that a checker
/// can account for every revision. They stop when this is dropped.
pub(crate) struct Impatient {
    _clients: JoinSet<()>,
}

impl Impatient {
    const BURST: usize = 200;
    const TIMEOUT: Duration = Duration::from_millis(25);

    /// `pause` separates the bursts.
    pub(crate) fn start(urls: &[String], pause: Duration) -> Self {
        let run = move |url: String| async move {
            let client = Client::new(&url);
            loop {
                drop(timeout(Self::TIMEOUT, Self::burst(&client)).await);
                sleep(pause).await;
                Self::die(&url).await;
                sleep(pause).await;
            }
        };
        Self { _clients: urls.iter().cloned().map(run).collect() }
    }

    async fn burst(client: &Client) {
        join_all((0..Self::BURST).map(|_| client.delete(delete("impatient")))).await;
    }

    /// The member sees the connection end without a frame of HTTP/2, as after a kill.
    async fn die(url: &str) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = Client::new(&format!("http://{}", listener.local_addr().unwrap()));
        let passing = async {
            let (mut near, _) = listener.accept().await?;
            let mut far = TcpStream::connect(url.trim_start_matches("http://")).await?;
            timeout(Self::TIMEOUT, tokio::io::copy_bidirectional(&mut near, &mut far)).await?
        };
        tokio::select! {
            _ended = passing => {}
            () = Self::burst(&client) => {}
        }
    }
}
