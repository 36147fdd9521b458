//! Core compacts by itself only if it is asked to, leads, and has no sidecar.

use std::time::Duration;

use metastore_messages::etcdserverpb::RangeRequest;
use metastore_tests::client::Client;
use metastore_tests::client::requests::key;
use metastore_tests::cluster;
use metastore_tests::eventually::{eventually, throughout};
use metastore_tests::member::{Core, START_LIMIT, Sidecar};
use rustix::process::Signal;
use tonic::Code;

use crate::harness::{probe, text};

const RETENTION: &str = "METASTORE_AUTO_COMPACTION_RETENTION";
const BY_REVISIONS: [(&str, &str); 2] =
    [("METASTORE_AUTO_COMPACTION_MODE", "revision"), ("METASTORE_CHECK_INTERVAL", "1s")];
const COMPACTED: &str = "history was compacted";
/// Long enough for two runs.
const SPAN: Duration = Duration::from_secs(3);

fn keeping(revisions: &str) -> Vec<(&str, &str)> {
    [&BY_REVISIONS[..], &[(RETENTION, revisions)]].concat()
}

/// Makes 10 revisions, and returns the last.
async fn fill(client: &Client) -> i64 {
    for _ in 0..10 {
        client.set("a", "1").await;
    }
    client.revision().await
}

async fn is_readable(client: &Client, revision: i64) -> bool {
    match client.range(RangeRequest { revision, ..key("a") }).await {
        Err(status) if status.code() == Code::OutOfRange => false,
        read => read.map(|_| true).unwrap(),
    }
}

async fn becomes_the_oldest(client: &Client, revision: i64) {
    let is_gone = async || (!is_readable(client, revision - 1).await).then_some(());
    eventually("history is compacted", START_LIMIT, is_gone).await;
    assert!(is_readable(client, revision).await);
}

#[tokio::test]
async fn only_the_leader_compacts_and_a_probe_is_no_sidecar() {
    let list = cluster::list(3);
    let slow_elections = [("METASTORE_ELECTION_TIMEOUT", "3s")];
    let variables = [&keeping("3")[..], &slow_elections].concat();
    let mut cores: Vec<_> = (0..3).map(|index| cluster::launch(&list, index, &variables)).collect();
    for core in &mut cores {
        core.ready().await;
    }
    for core in &cores {
        probe(core.data()).await;
    }
    let newest = fill(&cores[0].client()).await;
    for core in &cores {
        becomes_the_oldest(&core.client(), newest - 3).await;
    }
    let compacting = || cores.iter().filter(|core| core.output().contains(COMPACTED)).count();
    let count =
        eventually("it is logged", START_LIMIT, async || Some(compacting()).filter(|it| *it > 0))
            .await;
    assert_eq!(count, 1);
}

#[tokio::test]
async fn a_periodic_retention_keeps_the_newest_revision() {
    let core = Core::start_with(&[(RETENTION, "1s")]).await;
    let newest = fill(&core.client()).await;
    becomes_the_oldest(&core.client(), newest - 1).await;
}

#[tokio::test]
async fn without_a_retention_nothing_is_compacted_until_a_reload_sets_one() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "METASTORE_MAX_TXN_OPS=200\n").unwrap();
    let more = [("METASTORE_ENV_FILE", text(file.path())), ("METASTORE_KEEP_REVISIONS", "1")];
    let mut core = Core::start_with(&[&BY_REVISIONS[..], &more].concat()).await;
    let client = core.client();
    let newest = fill(&client).await;
    throughout("history stays", SPAN, async || is_readable(&client, 2).await).await;
    std::fs::write(file.path(), format!("{RETENTION}=4\n")).unwrap();
    core.process().signal(Signal::HUP);
    becomes_the_oldest(&client, newest - 4).await;
}

#[tokio::test]
async fn core_leaves_compaction_to_its_sidecar() {
    let core = Core::start_with(&keeping("3")).await;
    let sidecar = Sidecar::start(&core, &[("METASTORE_AUTO_COMPACT", "false")]).await;
    let is_ready = async || (sidecar.probe("/readiness").await.status == 200).then_some(());
    eventually("the sidecar has called", START_LIMIT, is_ready).await;
    let client = core.client();
    fill(&client).await;
    throughout("history stays", SPAN, async || is_readable(&client, 2).await).await;
}
