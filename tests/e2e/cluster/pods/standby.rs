//! Empty pods copy their source, and pod 0 promotes the standby when that source is lost.

use std::fs;

use metastore_tests::backups::commands::{run, text};
use metastore_tests::client::requests::key;
use metastore_tests::cluster::LIMIT;
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, core_binary};

use super::stateful_set::StatefulSet;

#[tokio::test(flavor = "multi_thread")]
async fn pods_copy_their_source_and_are_promoted_once() {
    let mut source = Core::start().await;
    let mut set = StatefulSet::new().await;
    source.client().set("old", "1").await;
    set.variables =
        vec![("METASTORE_FOLLOW", source.url().leak()), ("METASTORE_FOLLOW_FORWARD", "true")];
    set.scale(3).await;
    set.settled(3).await;
    assert!(source.client().get("count").await.is_some(), "the write was not forwarded");
    let standby = set.client(0).range(key("old")).await.unwrap().header.unwrap();
    source.kill();

    // The other pods still have the standby's data, so the promoted one must not serve.
    set.stop(&[0]).await;
    set.variables = vec![("METASTORE_FOLLOW_PROMOTE", format!("{:x}", standby.cluster_id).leak())];
    set.start(0);
    set.logs(0, "the data of store-1, store-2 may be newer").await;
    set.kill(0);
    // As a kill in the middle of the restore leaves it.
    for name in ["state", "log"] {
        fs::remove_dir_all(set.volume(0).join(name)).unwrap();
    }
    fs::remove_file(set.volume(0).join("IDENTITY")).unwrap();
    fs::create_dir_all(set.volume(0).join("restoring/state")).unwrap();
    let volume = set.volume(0);
    let variables = [("METASTORE_DATA_DIR", text(&volume))];
    run(&core_binary(), &["delete-set-aside"], &variables).await.assert_refused(69, &["promotion"]);
    (1..3).for_each(|ordinal| set.lose_volume(ordinal));
    set.scale(3).await;
    set.settled(3).await;
    let promoted = set.client(2).range(key("old")).await.unwrap();
    let header = promoted.header.unwrap();
    assert_eq!(promoted.kvs.len(), 1);
    assert!(header.cluster_id != standby.cluster_id && header.revision > 1_000_000_000);

    let is_deleted = async || (!volume.join("set-aside").exists()).then_some(());
    eventually("the standby's data is deleted", LIMIT, is_deleted).await;

    // Neither the used id nor that of the new primary has an effect.
    let primary = vec![("METASTORE_FOLLOW_PROMOTE", &*format!("{:x}", header.cluster_id).leak())];
    for (writes, variables) in [(1, set.variables.clone()), (2, primary)] {
        set.stop(&[0]).await;
        set.variables = variables;
        set.start(0);
        set.settled(3).await;
        assert_eq!(set.client(0).revision().await, header.revision + writes);
    }
    set.logs(0, "is not a standby, so it was not promoted").await;

    (0..3).for_each(|ordinal| set.lose_volume(ordinal));
    set.scale(3).await;
    set.logs(0, "METASTORE_FOLLOW_PROMOTE allows no empty cluster").await;
}
