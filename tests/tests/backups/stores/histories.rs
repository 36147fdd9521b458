//! Several clusters, or several histories of one cluster, below one prefix.

use age::secrecy::ExposeSecret;
use metastore_proto::backup::{now_ms, shown_time};
use metastore_tests::member::{Core, copy_directory};

use super::mock::Mock;
use super::remote::{Remote, warning};
use crate::harness::{Contents, restore, temporary, text};

#[tokio::test]
async fn retention_of_one_cluster_leaves_another_with_the_same_prefix_alone() {
    let mock = Mock::start();
    let remote = Remote::s3(&mock.address, &[]);
    let quiet = Core::start_with(&[("METASTORE_INITIAL_CLUSTER_TOKEN", "quiet")]).await;
    quiet.client().set("key", "quiet").await;
    remote.command(&quiet, &["backup"]).await.succeeded();
    let before = mock.names("");
    let directory = before[0].split("/backups/").next().unwrap();

    let busy = Core::start_with(&[("METASTORE_INITIAL_CLUSTER_TOKEN", "busy")]).await;
    let often = [("METASTORE_BACKUP_INTERVAL", "1s"), ("METASTORE_BACKUP_KEEP_LOG", "0")];
    let _sidecar = remote.sidecar(&busy, &often).await;
    busy.client().set("key", "1").await;
    remote.has(busy.client().set("key", "2").await).await;
    let first = remote.catalog().await.backups()[0];
    remote
        .wait_until("retention deletes", |it| it.backups().first().is_some_and(|it| *it != first))
        .await;

    assert_eq!(mock.names(&format!("{directory}/")), before);
    let restored = restore(&format!("s3://bucket/{directory}"), &[], &remote.variables(&[])).await;
    assert_eq!(restored.core.client().value("key").await, "quiet");
}

#[tokio::test]
async fn two_clusters_with_one_id_and_one_prefix_are_named_and_never_mixed() {
    let remote = Remote::s3(&Mock::start().address, &[]);
    let (mut first, copy) = (Core::start().await, temporary());
    first.stop().await;
    copy_directory(first.data(), &copy.path().join("data"));
    let mut second = Core::launch_on(&copy.path().join("data"), &[]);
    first.launch_again();
    first.ready().await;
    second.ready().await;
    let sidecar = remote.sidecar(&first, &[]).await;
    remote.has(1).await;
    remote.has(first.client().set("of first", "1").await).await;
    let mut revision = 0;
    for _ in 0..5 {
        revision = second.client().set("of second", "1").await;
    }
    let _other = remote.sidecar(&second, &[]).await;
    remote.has(revision).await;
    for _ in 0..10 {
        first.client().set("of first", "2").await;
    }
    warning(&sidecar, &["another cluster with the id", "its own prefix"]).await;
    let restored = remote.restore(&[]).await;
    assert_eq!(Contents::of(&restored.core.client()).await, Contents::of(&second.client()).await);
}

#[tokio::test]
async fn a_restored_volume_starts_a_timeline_and_both_histories_restore() {
    let (remote, copy) = (Remote::s3(&Mock::start().address, &[]), temporary());
    let mut core = Core::start().await;
    let mut sidecar = remote.sidecar(&core, &[]).await;
    remote.has(1).await;
    remote.has(core.client().set("key", "in the copy").await).await;
    core.stop().await;
    copy_directory(core.data(), &copy.path().join("data"));
    core.launch_again();
    core.ready().await;
    core.client().set("key", "abandoned").await;
    let abandoned = shown_time(now_ms() + 1);
    tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    remote.has(core.client().set("only", "abandoned").await).await;
    sidecar.process().stop().await;
    core.stop().await;

    // The copy uses the same terms and indexes again.
    let mut core = Core::launch_on(&copy.path().join("data"), &[]);
    core.ready().await;
    core.client().set("key", "of the copy").await;
    let _sidecar = remote.sidecar(&core, &[]).await;
    remote.wait_until("a second backup is made", |it| it.backups().len() == 2).await;
    remote.has(core.client().set("other", "of the copy").await).await;
    let newest = remote.restore(&[]).await;
    assert_eq!(Contents::of(&newest.core.client()).await, Contents::of(&core.client()).await);
    let earlier = remote.restore(&["--to-time", &abandoned]).await;
    assert_eq!(earlier.core.client().value("key").await, "abandoned");
}

#[tokio::test]
async fn new_recipients_get_a_backup_at_once_that_needs_no_other_key() {
    let (remote, core) = (Remote::s3(&Mock::start().address, &[]), Core::start().await);
    let keys = [(); 2].map(|()| age::pq::Identity::generate());
    for (key, count) in keys.iter().zip(1..) {
        let recipients = [("METASTORE_BACKUP_RECIPIENTS", &*key.to_public().to_string())];
        let mut sidecar = remote.sidecar(&core, &recipients).await;
        remote.wait_until("a backup is made", |it| it.backups().len() == count).await;
        remote.has(core.client().set("key", count.to_string()).await).await;
        sidecar.process().stop().await;
    }
    let directory = temporary();
    let file = directory.path().join("identity");
    std::fs::write(&file, keys[1].to_string().expose_secret()).unwrap();
    let restored = remote.restore(&["--identity", text(&file)]).await;
    assert_eq!(restored.core.client().value("key").await, "2");
}
