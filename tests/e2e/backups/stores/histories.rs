//! Several clusters, or several histories of one cluster, below one prefix.

use age::secrecy::ExposeSecret;
use metastore_backups::{Span, now_ms, shown_time};
use metastore_tests::client::requests::put;
use metastore_tests::cluster::Members;
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, copy_directory, core_binary};

use super::mock::Mock;
use super::remote::{Remote, warning};
use crate::harness::{Contents, LIMIT, files_below, restore, run, temporary, text};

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
    let mut first = Core::start().await;
    let copy = temporary();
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
    let mut other = remote.sidecar(&second, &[]).await;
    remote.has(revision).await;
    let during = first.client().set("of first", "2").await;
    warning(&sidecar, &["another cluster with the id", "its own prefix"]).await;
    remote.wait_until("the first log goes on", |it| it.spans()[0].last_revision == during).await;
    remote.attempt("restore", &remote.url, &[]).await.assert_refused(64, &["two histories"]);
    let id = first.client().status(Default::default()).await.unwrap().header.unwrap().cluster_id;
    for (span, core) in remote.catalog().await.spans().iter().zip([&first, &second]) {
        let source = format!("{}/{id:x}/{}", remote.url, span.timeline);
        let restored = restore(&source, &[], &remote.variables(&[])).await;
        assert_eq!(Contents::of(&restored.core.client()).await, Contents::of(&core.client()).await);
    }

    // The original is the newest history again when its copy is silent.
    other.process().stop().await;
    eventually("the newest moment is clear", LIMIT, async || {
        tokio::time::sleep(std::time::Duration::from_secs(2)).await;
        (remote.attempt("restore", &remote.url, &[]).await.code == 0).then_some(())
    })
    .await;
    let restored = remote.restore(&[]).await;
    assert!(restored.output.contains("another history"), "{}", restored.output);
    assert_eq!(Contents::of(&restored.core.client()).await, Contents::of(&first.client()).await);
}

#[tokio::test]
async fn a_survivor_behind_the_last_backup_is_warned_of_and_starts_a_timeline() {
    let remote = Remote::s3(&Mock::start().address, &[]);
    let mut members = Members::start(3, &[]).await;
    let mut sidecar = remote.sidecar(&members.cores[0], &[]).await;
    remote.has(1).await;
    remote.has(members.client(0).set("shared", "1").await).await;
    sidecar.process().kill();
    let survivor = members.client(2).revision().await;
    members.cores[2].stop().await;
    for _ in 0..20 {
        let put = async || members.client(0).put(put("abandoned", "1")).await.ok();
        eventually("a write succeeds", LIMIT, put).await;
    }
    let stored = members.client(0).revision().await;
    remote.command(&members.cores[0], &["backup"]).await.succeeded();
    let mut core = members.cores.pop().unwrap();
    drop(members);

    core.launch_again();
    let sidecar = remote.sidecar(&core, &[]).await;
    let revisions = [format!("is at revision {survivor},"), format!("has revision {stored}:")];
    warning(&sidecar, &["a forced recovery", &revisions[0], &revisions[1]]).await;
    core.stop().await;
    let force = ("METASTORE_FORCE_NEW_CLUSTER", "true");
    let data = core.data().to_owned();
    let variables = remote.variables(&[force, ("METASTORE_DATA_DIR", text(&data))]);
    let before = files_below(&data);
    let explained = run(&core_binary(), &["validate", "--explain"], &variables).await.output;
    let both = format!("has revision {survivor}, and the object store has revision {stored}:");
    assert!(explained.contains(&both) && files_below(&data) == before, "{explained}");
    remote.variables(&[force]).into_iter().for_each(|(name, value)| core.set(name, value));
    core.restart().await;
    let log = core.output();
    assert!(log.split_once(&both).is_some_and(|it| it.1.contains("the only one of its")), "{log}");
    let revision = core.client().set("new", "1").await;
    warning(&sidecar, &["lacks writes", &format!("up to revision {stored};")]).await;
    let has_it = |it: &Span| it.timeline.0 >> 32 == 2 && it.last_revision == revision;
    remote.wait_until("the new history is stored", |it| it.spans().iter().any(has_it)).await;
    let restored = remote.restore(&[]).await;
    assert!(restored.output.contains(&format!("(revision {stored})")), "{}", restored.output);
    assert_eq!(Contents::of(&restored.core.client()).await, Contents::of(&core.client()).await);
}

#[tokio::test]
async fn an_object_store_that_does_not_respond_prevents_no_forced_recovery() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let remote = Remote::s3(&silent.local_addr().unwrap().to_string(), &[]);
    let mut core = Core::start().await;
    core.stop().await;
    let variables = remote.variables(&[("METASTORE_FORCE_NEW_CLUSTER", "true")]);
    variables.into_iter().for_each(|(name, value)| core.set(name, value));
    core.restart().await;
    assert!(core.output().contains("that of the object store is unknown"), "{}", core.output());
}

#[tokio::test]
async fn a_restored_volume_starts_a_timeline_and_both_histories_restore() {
    let remote = Remote::s3(&Mock::start().address, &[]);
    let copy = temporary();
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
    // It has passed the stored revision when its sidecar starts.
    for _ in 0..5 {
        core.client().set("key", "of the copy").await;
    }
    let _sidecar = remote.sidecar(&core, &[]).await;
    remote.wait_until("a second backup is made", |it| it.backups().len() == 2).await;
    remote.has(core.client().set("other", "of the copy").await).await;
    let newest = remote.restore(&[]).await;
    assert_eq!(Contents::of(&newest.core.client()).await, Contents::of(&core.client()).await);
    assert!(newest.output.contains("another history"), "{}", newest.output);
    let earlier = remote.restore(&["--to-time", &abandoned]).await;
    assert_eq!(earlier.core.client().value("key").await, "abandoned");
}

#[tokio::test]
async fn new_recipients_get_a_backup_at_once_that_needs_no_other_key() {
    let remote = Remote::s3(&Mock::start().address, &[]);
    let core = Core::start().await;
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
