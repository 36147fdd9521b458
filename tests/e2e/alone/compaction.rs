//! Core compacts by itself only if it is asked to, leads, and has no sidecar. With a retention of
//! 0, neither program compacts.

use std::time::Duration;

use metastore_messages::etcdserverpb::RangeRequest;
use metastore_tests::backups::remote::report;
use metastore_tests::client::Client;
use metastore_tests::client::requests::key;
use metastore_tests::cluster;
use metastore_tests::eventually::{eventually, throughout};
use metastore_tests::member::{Core, START_LIMIT, Sidecar};
use rustix::process::Signal;
use tonic::Code;

use crate::harness::{local_address, probe, ran, text};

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

/// With these settings alone, a sidecar compacts all but the newest revisions every second.
const EAGER: [(&str, &str); 3] = [
    ("METASTORE_KEEP_REVISIONS", "1"),
    ("METASTORE_KEEP_DURATION", "0"),
    ("METASTORE_CHECK_INTERVAL", "1s"),
];

async fn until_compaction_is(sidecar: &Sidecar, is_enabled: bool) {
    let is_reported = async || {
        let report = report(sidecar).await;
        (report["healthy"] == true && report["compaction"]["enabled"] == is_enabled).then_some(())
    };
    eventually("the sidecar reports its policy", START_LIMIT, is_reported).await;
}

#[tokio::test]
async fn a_retention_of_zero_keeps_history_until_compaction_is_explicitly_on() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "METASTORE_MAX_TXN_OPS=200\n").unwrap();
    let core = Core::start().await;
    let variables = [&EAGER[..], &[("METASTORE_ENV_FILE", text(file.path()))]].concat();
    let sidecar = Sidecar::start(&core, &variables).await;
    until_compaction_is(&sidecar, true).await;
    std::fs::write(file.path(), format!("{RETENTION}=0\n")).unwrap();
    until_compaction_is(&sidecar, false).await;
    let client = core.client();
    let newest = fill(&client).await;
    throughout("history stays", SPAN, async || is_readable(&client, 2).await).await;
    std::fs::write(file.path(), format!("{RETENTION}=0\nMETASTORE_AUTO_COMPACT=true\n")).unwrap();
    becomes_the_oldest(&client, newest - 1).await;
}

#[tokio::test]
async fn a_retention_of_zero_that_only_core_has_keeps_history() {
    let core = Core::start_with(&[&EAGER[..], &[(RETENTION, "0")]].concat()).await;
    let client = core.client();
    fill(&client).await;
    throughout("core keeps history", SPAN, async || is_readable(&client, 2).await).await;
    let sidecar = Sidecar::start(&core, &EAGER).await;
    until_compaction_is(&sidecar, false).await;
    throughout("the sidecar keeps history", SPAN, async || is_readable(&client, 2).await).await;
}

#[tokio::test]
async fn every_spelling_of_a_retention_of_zero_turns_compaction_off() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("etcd.yaml"), "auto-compaction-retention: 0\n").unwrap();
    let common = format!(
        "METASTORE_DATA_DIR=d METASTORE_KEEP_REVISIONS=5 METASTORE_SIDECAR_LISTEN={}",
        local_address()
    );
    let command = "$SIDECAR validate --explain";
    let mut lines = vec![
        format!("ETCD_AUTO_COMPACTION_RETENTION=0 {command}"),
        // These variables identify a pod of the chart, which ignores other `ETCD_` variables.
        format!(
            "KUBERNETES_SERVICE_HOST=127.0.0.1 METASTORE_ADMIN_SOCKET=a.sock \
             METASTORE_LISTEN_CLIENT_URLS=http://{} ETCD_AUTO_COMPACTION_RETENTION=0 {command}",
            local_address()
        ),
        format!("{command} --auto-compaction-retention 0"),
        format!("{command} --config-file etcd.yaml"),
    ];
    for zero in ["0", "00", "+0", "0s", "0h0m", "0.0h", "-1h"] {
        for mode in ["periodic", "revision"] {
            lines.push(format!(
                "METASTORE_AUTO_COMPACTION_MODE={mode} {RETENTION}={zero} {command}"
            ));
        }
    }
    for line in lines {
        let (_, output) = ran(directory.path(), &format!("{common} {line}")).await;
        assert!(output.contains("METASTORE_AUTO_COMPACT=false"), "{line}: {output}");
    }
}
