//! The source is lost, and the standby or its backup becomes a primary.

use std::time::Duration;

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::Client;
use metastore_tests::client::requests::{everything, put};
use metastore_tests::cluster::LIMIT;
use metastore_tests::etcd::programs::Programs;
use metastore_tests::etcd::site::{MOVE, Site, text};
use metastore_tests::etcd::workload::{LONG_KEYS, Workload};
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, Sidecar};
use metastore_tests::operator::logged;
use metastore_tests::seed::seeded;

use crate::harness::{OFTEN, assert_equal, hash, reaches, shows, standby_of};

/// Returns a standby that has followed random writes through kills, and has compared its hash.
async fn followed(site: &Site, url: &str, source: &Client) -> Core {
    let mut random = seeded();
    let mut workload = Workload::new(source, &mut random);
    workload.change_keys(100).await;
    let mut standby = standby_of(site, url, &[OFTEN]).await;
    for _ in 0..3 {
        workload.change_keys(100).await;
        let passed = source.revision().await;
        reaches(&standby, passed).await;
        workload.change_keys(30).await;
        standby.kill();
        source.compact_to(passed).await;
        workload.change_keys(30).await;
        standby.restart().await;
    }
    let last = source.set("last", "").await;
    assert_equal(&standby, source).await;
    shows(&standby, "metastore_standby_compared_revision", last).await;
    shows(&standby, "metastore_standby_hashes_agree", 1).await;
    standby
}

async fn follow_and_promote(site: &Site, url: &str, lose_source: impl FnOnce()) {
    let source = Client::new(url);
    let mut standby = followed(site, url, &source).await;
    let last = source.revision().await;
    let kvs = source.range(everything()).await.unwrap().kvs;
    let lock = pb::PutRequest { lease: source.granted(5).await, ..put("lock", "") };
    source.put(lock).await.unwrap();
    reaches(&standby, last + 1).await;
    lose_source();
    logged(&standby, "cannot connect to the source").await;
    standby.ready().await;
    standby.kill();

    site.core(&["inspect", text(standby.data())]).await.assert(0, ", hashes agree");
    let data = site.path("promoted");
    let ended = site.restore(standby.data(), &data, &[]).await;
    ended
        .assert(0, &format!("is promoted, and accepts writes. Its last revision was {}", last + 1));
    let mut promoted = Core::launch_on(&data, &[("METASTORE_FOLLOW", url)]);
    promoted.ready().await;
    logged(&promoted, "this cluster is not a standby").await;
    let client = promoted.client();
    eventually("the lock expires", LIMIT, async || {
        client.get("lock").await.is_none().then_some(())
    })
    .await;
    assert!(client.range(everything()).await.unwrap().kvs == kvs, "the keys differ");
    assert!(client.set("new", "").await > last + 1_000_000);
}

#[tokio::test]
async fn a_standby_of_metastore_is_promoted() {
    let Some(site) = Site::new() else { return };
    let mut source = Core::start_with(&[LONG_KEYS]).await;
    follow_and_promote(&site, &source.url(), || source.kill()).await;
}

#[tokio::test]
#[ignore = "builds another etcd: make test-standby"]
async fn a_standby_of_etcd_3_5_is_promoted() {
    let (Some(site), Some(programs)) = (Site::new(), Programs::of("etcd-3.5")) else { return };
    let mut etcd = programs.start(&site.path("etcd")).await;
    follow_and_promote(&site, &etcd.url.clone(), || etcd.process.kill()).await;
}

#[tokio::test]
async fn the_backups_of_a_standby_restore_as_a_primary() {
    let Some(site) = Site::new() else { return };
    let etcd = site.etcd().await;
    let source = etcd.client();
    let backups = site.path("backups");
    std::fs::create_dir(&backups).unwrap();
    let standby = standby_of(&site, &etcd.url, &[]).await;
    let url = format!("file://{}", text(&backups));
    let variables = [("METASTORE_BACKUP_URL", &*url), ("METASTORE_BACKUP_LOG_INTERVAL", "1s")];
    let sidecar = Sidecar::start(&standby, &variables).await;
    eventually("the first backup exists", LIMIT, async || {
        tokio::time::sleep(Duration::from_millis(100)).await;
        let report: serde_json::Value =
            serde_json::from_str(&sidecar.probe("/report.json").await.body).ok()?;
        report["backup"]["backup_age_ms"].as_u64()
    })
    .await;
    Workload::new(&source, &mut seeded()).change_keys(200).await;
    let moment = source.revision().await.to_string();
    let expected = hash(&source).await;
    source.set("later", "").await;
    let data = site.path("restored");
    let until = [MOVE, &["--to-revision", &moment]].concat();
    let restored = eventually("the log is stored", LIMIT, async || {
        tokio::time::sleep(Duration::from_millis(500)).await;
        Some(site.restore(&backups, &data, &until).await).filter(|it| it.code == Some(0))
    });
    let restored = restored.await;
    restored.assert(0, "The backups are of a standby");
    restored.assert(0, "without a bump");
    let mut core = Core::launch_on(&data, &[]);
    core.ready().await;
    assert_eq!(hash(&core.client()).await, expected);
    core.client().set("new", "").await;
}
