//! The ConfigMap with the cluster id keeps pods without volumes from creating an empty store.

use std::fs;

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::requests::key;
use metastore_tests::cluster::LIMIT;
use metastore_tests::eventually::eventually;

use super::fake_api::CONFIG_MAP;
use super::stateful_set::StatefulSet;

/// A cluster whose id is recorded. Also returns that id.
async fn recorded(
    replicas: u32,
    variables: &[(&'static str, &'static str)],
) -> (StatefulSet, String) {
    let mut set = StatefulSet::new().await;
    set.variables = [&[("METASTORE_CLUSTER_CONFIG_MAP", CONFIG_MAP)], variables].concat();
    set.scale(replicas).await;
    set.settled(replicas).await;
    let id = until_recorded(&set).await;
    (set, id)
}

async fn until_recorded(set: &StatefulSet) -> String {
    let status = set.client(0).status(pb::StatusRequest {}).await.unwrap();
    let id = format!("{:x}", status.header.unwrap().cluster_id);
    until_record_has(set, &id).await;
    id
}

async fn until_record_has(set: &StatefulSet, id: &str) {
    let is_recorded = async || (set.api.record.borrow()["data"]["clusterId"] == id).then_some(());
    eventually("the id is recorded", LIMIT, is_recorded).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_pod_without_its_volume_waits_until_its_cluster_is_named() {
    // The bucket is out of reach, which does not override the record.
    let (mut set, first) = recorded(1, &[("METASTORE_BACKUP_URL", "file:///dev/null/b")]).await;
    set.lose_volume(0);
    set.scale(1).await;
    set.logs(0, &format!("set the chart's freshStart to {first}")).await;
    assert!(!set.volume(0).join("IDENTITY").exists());

    set.configure(&format!("METASTORE_FRESH_START={first}\n"));
    set.core(0).ready().await;
    assert_eq!(set.client(0).range(key("count")).await.unwrap().count, 0);
    let second = until_recorded(&set).await;
    set.lose_volume(0);
    set.scale(1).await;
    set.logs(0, &format!("set the chart's freshStart to {second}")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pods_without_volumes_agree_on_no_cluster_and_join_the_one_that_returns() {
    let (mut set, id) = recorded(3, &[]).await;
    set.scale(0).await;
    fs::remove_dir_all(set.volume(0)).unwrap();
    set.scale(1).await;
    set.logs(0, &format!("records the cluster {id}")).await;
    set.scale(3).await;
    set.settled(3).await;

    (0..3).for_each(|ordinal| set.lose_volume(ordinal));
    set.scale(3).await;
    for ordinal in 0..3 {
        set.logs(ordinal, &format!("records the cluster {id}")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_record_is_written_again_and_an_unreadable_one_allows_no_empty_store() {
    let (mut set, id) = recorded(1, &[]).await;
    set.api.record.send_replace(serde_json::json!({}));
    assert_eq!(until_recorded(&set).await, id);

    set.lose_volume(0);
    set.scale(1).await;
    set.logs(0, &format!("records the cluster {id}")).await;
    set.api.record.send_replace(serde_json::json!({}));
    until_record_has(&set, &id).await;
    assert!(!set.volume(0).join("IDENTITY").exists());

    set.lose_volume(0);
    set.variables = vec![("METASTORE_CLUSTER_CONFIG_MAP", "forbidden")];
    set.scale(1).await;
    set.logs(0, "cannot read the ConfigMap forbidden").await;
    assert!(!set.volume(0).join("IDENTITY").exists());
}
