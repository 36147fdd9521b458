//! Revisions that are too large for one entry.

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::requests::{Operation, delete_span, put, txn};
use metastore_tests::client::{Client, numbered};
use metastore_tests::cluster::LIMIT;
use metastore_tests::data::Values;
use metastore_tests::etcd::site::Site;
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;

use crate::harness::{converges, revision_of, standby_of};

const KEYS: usize = 30_000;

async fn follows_large_revisions(site: &Site, url: &str) {
    let source = Client::new(url);
    let standby = standby_of(site, url, &[]).await;
    let leases = [source.granted(3600).await, source.granted(3600).await];
    Values::of(8).fill(&source, "k", 0..KEYS, |number| leases[number % 2]).await;
    Values::of(1 << 20).fill(&source, "large", 0..20, |_| 0).await;
    converges(&standby, &source).await;
    let log_bytes =
        async || standby.metric::<f64>("etcd_disk_wal_write_bytes_total").await.unwrap();
    let before = log_bytes().await;

    source.revoke(pb::LeaseRevokeRequest { id: leases[0] }).await.unwrap();
    let kept =
        |number| pb::PutRequest { ignore_value: true, ..put(numbered("large", number), "") }.op();
    source.txn(txn((0..20).map(kept))).await.unwrap();
    let span = |from, to| delete_span(numbered("k", from), numbered("k", to)).op();
    source
        .txn(txn([span(9000, 10_000), put("between", "").op(), span(100, KEYS - 100)]))
        .await
        .unwrap();
    converges(&standby, &source).await;
    assert!(log_bytes().await - before < 50_000.0, "the entries are not condensed");
}

#[tokio::test]
async fn large_revisions_of_etcd_become_small_entries() {
    let Some(site) = Site::new() else { return };
    let etcd = site.etcd().await;
    follows_large_revisions(&site, &etcd.url).await;
}

#[tokio::test]
async fn large_revisions_of_metastore_become_small_entries() {
    let Some(site) = Site::new() else { return };
    let source = Core::start().await;
    follows_large_revisions(&site, &source.url()).await;
}

#[tokio::test]
#[ignore = "takes minutes: make test-standby"]
async fn a_standby_follows_deletes_of_a_million_keys_in_the_memory_of_a_pod() {
    const MILLION: usize = 1_000_000;
    let Some(site) = Site::new() else { return };
    let etcd = site.etcd().await;
    let source = etcd.client();
    let id = etcd.client().granted(3600).await;
    Values::of(16).fill(&source, "plain", 0..MILLION, |_| 0).await;
    // Every tenth key is not on the lease, so its keys form no long ranges.
    Values::of(16)
        .fill(&source, "leased", 0..MILLION / 9 * 10, |it| if it % 10 == 0 { 0 } else { id })
        .await;
    let standby = standby_of(&site, &etcd.url, &[("METASTORE_BLOCK_CACHE_BYTES", "32MiB")]).await;
    // etcd may time out while it goes on deleting.
    for removal in 1..=2 {
        let before = source.revision().await;
        match removal {
            1 => drop(source.delete(delete_span("plain/", "plain0")).await),
            _ => drop(source.revoke(pb::LeaseRevokeRequest { id }).await),
        }
        eventually("the delete is applied", 5 * LIMIT, async || {
            revision_of(&standby).await.filter(|it| *it > before)
        })
        .await;
        eprintln!("after delete {removal}: {} MiB", standby.peak_bytes() >> 20);
    }
    converges(&standby, &source).await;
    assert!(standby.peak_bytes() < 400 << 20, "{} MiB", standby.peak_bytes() >> 20);
}
