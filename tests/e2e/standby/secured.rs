//! Three members follow three of etcd, with TLS and users, while both sides are killed.
//! Then they take over.

use std::time::Duration;

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::requests::put;
use metastore_tests::client::{Client, numbered};
use metastore_tests::cluster::{LIMIT, Members};
use metastore_tests::etcd::observed::{Users, as_root};
use metastore_tests::etcd::site::{Ended, Site, text};
use metastore_tests::etcd::workload::Workload;
use metastore_tests::eventually::eventually;
use metastore_tests::operator::{ROOT, enable_auth};
use metastore_tests::rounds::rounds;
use metastore_tests::seed::seeded;
use pb::auth_client::AuthClient;
use rand::RngExt;
use tokio::task::JoinSet;

use crate::harness::{OFTEN, assert_equal, copy, leader, revision_of, shows, take_over, three_on};
use crate::source::SourceCluster;

/// Writes through every member until it is dropped. Calls fail while members are down.
fn background_writers(clients: &[Client]) -> JoinSet<()> {
    let mut writers = JoinSet::new();
    for client in clients {
        let client = client.clone();
        writers.spawn(async move {
            for number in 0..=usize::MAX {
                let request = put(numbered("background", number % 50), number.to_string());
                drop(client.put(request).await);
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        });
    }
    writers
}

async fn standby(site: &Site, urls: &str) -> Members {
    let [ca, root, nobody] = ["ca", "root", "nobody"].map(|it| site.path(it));
    let data =
        copy(site, urls, &["--cacert", text(&ca), "--cert", text(&root), "--key", text(&root)])
            .await;
    let variables = [
        ("METASTORE_FOLLOW", urls),
        ("METASTORE_FOLLOW_TRUSTED_CA_FILE", text(&ca)),
        ("METASTORE_FOLLOW_CERT_FILE", text(&nobody)),
        ("METASTORE_FOLLOW_KEY_FILE", text(&nobody)),
        ("METASTORE_FOLLOW_USER", ROOT[0]),
        ("METASTORE_FOLLOW_PASSWORD", ROOT[1]),
        OFTEN,
    ];
    three_on(&data, &variables).await
}

#[tokio::test(flavor = "multi_thread")]
async fn three_members_follow_etcd_with_tls_and_users_through_kills_at_both_sides() {
    let Some(site) = Site::new() else { return };
    let mut source = SourceCluster::with_tls(&site).await;
    let mut random = seeded();
    let mut choices = seeded();
    let client = source.clients[0].clone();
    enable_auth(&client).await;
    let mut workload = Workload::new(&client, &mut random);
    workload.change_keys(50).await;
    let writers = background_writers(&source.clients);
    let mut standby = standby(&site, &source.urls.join(",")).await;
    for round in 0..rounds(3) {
        workload.change_keys(60).await;
        for _ in 0..15 {
            workload.change_users().await;
        }
        let at_source = round % 3;
        let at_standby = leader(&standby).await;
        let passed = revision_of(&standby.cores[at_standby]).await.unwrap();
        source.processes[at_source].kill();
        tokio::time::sleep(Duration::from_millis(choices.random_range(0..500))).await;
        standby.cores[at_standby].kill();
        source.launch_again(at_source);
        source.serves().await;
        // It fails if the standby has made no progress since the last round.
        drop(client.compact(pb::CompactionRequest { revision: passed, physical: false }).await);
        standby.cores[at_standby].restart().await;
    }
    drop(writers);
    let last = client.set("last", "").await;
    let users = Users::of(&client).await;
    for core in &standby.cores {
        let has_users = async || (Users::of(&core.client()).await == users).then_some(());
        eventually("the standby has the source's users", LIMIT, has_users).await;
        eventually("the hashes were compared", LIMIT, async || {
            core.metric::<i64>("metastore_standby_compared_revision").await.filter(|it| *it >= last)
        })
        .await;
        shows(core, "metastore_standby_hashes_agree", 1).await;
    }
    as_root(&client).await.auth_disable(pb::AuthDisableRequest {}).await.unwrap();
    for core in &standby.cores {
        assert_equal(core, &client).await;
    }
    AuthClient::new(client.channel()).auth_enable(pb::AuthEnableRequest {}).await.unwrap();
    let users = Users::of(&client).await;
    let last = client.set("last", "").await;
    let taken = Ended::of(take_over(&standby.cores[0], &site, source.id().await)).await;
    taken.assert(0, &format!("after revision {last}."));
    assert_eq!(Users::of(&standby.client(1)).await, users);
}
