//! Pods without data restore it, once for each token.

use std::fs;
use std::path::{Path, PathBuf};

use metastore_backups::{Location, Repository};
use metastore_tests::client::requests::{key, put};
use metastore_tests::cluster::LIMIT;
use metastore_tests::eventually::eventually;
use tempfile::TempDir;
use tokio::task::spawn_blocking;

use super::stateful_set::StatefulSet;

const USED: &str = "has been used by store-0";

/// Three pods that have lost their volumes, and a directory with the snapshot `a.db` of their data.
async fn lost() -> (StatefulSet, TempDir) {
    let mut set = StatefulSet::install(3).await;
    let directory = tempfile::tempdir().unwrap();
    let blobs = set.client(0).snapshot().await.unwrap();
    fs::write(directory.path().join("a.db"), blobs.concat()).unwrap();
    (0..3).for_each(|ordinal| set.lose_volume(ordinal));
    (set, directory)
}

fn restore_from(set: &mut StatefulSet, source: &Path, token: &'static str) {
    let source = source.display().to_string().leak();
    set.variables = vec![("METASTORE_RESTORE_FROM", source), ("METASTORE_RESTORE_TOKEN", token)];
}

fn markers(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory.join("tokens")).into_iter().flatten();
    let paths = entries.map(|entry| entry.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|it| it == "json")).collect()
}

/// Pod 0 gives this reason on its page, the others wait for it, and no pod has made data.
async fn all_wait(set: &StatefulSet, reason: &str) {
    let address = set.pods[&0].sidecar.address();
    eventually(&format!("the page says {reason:?}"), LIMIT, async || {
        let page = metastore_tests::client::http::get(&address, "/").await.ok()?;
        page.body.contains(reason).then_some(())
    })
    .await;
    for ordinal in [1, 2] {
        set.logs(ordinal, "store-0 restores it").await;
    }
    assert!((0..3).all(|ordinal| !set.volume(ordinal).join("IDENTITY").exists()));
}

#[tokio::test(flavor = "multi_thread")]
async fn pod_0_restores_the_others_join_and_the_token_is_used_up() {
    let (mut set, directory) = lost().await;
    restore_from(&mut set, &directory.path().join("a.db"), "one");
    set.scale(3).await;
    set.settled(3).await;
    let header = set.client(2).range(key("count")).await.unwrap().header.unwrap();
    assert!(header.revision > 1_000_000_000, "{header:?}");

    // `settled` demands the write that the snapshot lacks.
    set.lose_volume(0);
    set.start(0);
    set.settled(3).await;
    assert!(!set.core(0).output().contains("this one restores"));

    (0..3).for_each(|ordinal| set.lose_volume(ordinal));
    set.scale(3).await;
    all_wait(&set, USED).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_goes_on_after_failures_and_a_kill() {
    let (mut set, directory) = lost().await;
    let source = directory.path().join("a.db");
    let tokens = directory.path().join("tokens");
    let whole = fs::read(&source).unwrap();
    fs::write(&source, &whole[..whole.len() / 2]).unwrap();
    fs::write(&tokens, "not a directory").unwrap();
    restore_from(&mut set, &source, "one");
    set.scale(3).await;
    all_wait(&set, "the restore token cannot be recorded").await;

    fs::remove_file(&tokens).unwrap();
    all_wait(&set, "the restore has failed").await;
    assert_eq!(markers(directory.path()).len(), 1);

    set.kill(0);
    // As a kill in the middle of the import leaves it.
    fs::create_dir_all(set.volume(0).join("restoring/state")).unwrap();
    fs::write(&source, whole).unwrap();
    set.start(0);
    set.settled(3).await;
    assert!(!set.volume(0).join("RESTORE-TOKEN").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_with_data_keeps_it_and_uses_the_token_up() {
    let mut set = StatefulSet::install(1).await;
    let directory = tempfile::tempdir().unwrap();
    restore_from(&mut set, &directory.path().join("a.db"), "one");
    set.stop(&[0]).await;
    set.start(0);
    set.settled(1).await;
    set.logs(0, "METASTORE_RESTORE_FROM has no further effect").await;
    eventually("the token is recorded", LIMIT, async || markers(directory.path()).pop()).await;

    set.lose_volume(0);
    set.start(0);
    set.logs(0, USED).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unmanaged_pods_are_announced_by_the_restored_one() {
    let (mut set, directory) = lost().await;
    restore_from(&mut set, &directory.path().join("a.db"), "one");
    set.variables.extend([("METASTORE_MANAGE_MEMBERS", "false"), ("METASTORE_REPLICAS", "3")]);
    set.scale(3).await;
    set.settled(3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_go_back_to_a_revision_and_have_one_place_for_tokens() {
    let mut set = StatefulSet::new().await;
    let directory = tempfile::tempdir().unwrap();
    let url = &*directory.path().display().to_string().leak();
    set.variables = vec![("METASTORE_BACKUP_URL", url), ("METASTORE_BACKUP_LOG_INTERVAL", "100ms")];
    set.scale(1).await;
    set.settled(1).await;
    let stored = async |revision: Option<i64>| {
        let look = move || {
            let archive =
                Repository::open(&Location::parse(url).ok()?).ok()?.only_archive().ok()?;
            let last = archive.catalog().ok()?.spans().pop()?;
            (Some(last.last_revision) >= revision).then(|| archive.location().clone())
        };
        eventually("it is stored", LIMIT, async || spawn_blocking(look).await.unwrap()).await
    };
    stored(None).await;
    let wanted = set.client(0).put(put("a", "wanted")).await.unwrap().header.unwrap().revision;
    set.client(0).put(put("a", "later")).await.unwrap();
    let of_cluster = stored(Some(wanted + 1)).await.directory().unwrap();

    set.lose_volume(0);
    restore_from(&mut set, &of_cluster, "one");
    set.variables.push(("METASTORE_RESTORE_TO", wanted.to_string().leak()));
    set.start(0);
    set.settled(1).await;
    assert_eq!(set.client(0).range(key("a")).await.unwrap().kvs[0].value, b"wanted"[..]);

    set.lose_volume(0);
    restore_from(&mut set, directory.path(), "one");
    set.start(0);
    set.logs(0, USED).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_claims_that_were_restored_by_hand_do_not_become_two_clusters() {
    let (mut set, directory) = lost().await;
    for ordinal in [0, 1] {
        let mut restore = std::process::Command::new(metastore_tests::member::core_binary());
        restore.arg("restore").arg(directory.path().join("a.db"));
        assert!(restore.arg("--data-dir").arg(set.volume(ordinal)).status().unwrap().success());
    }
    set.scale(3).await;
    set.logs(0, "must run without data: store-1 (it is starting)").await;
    set.logs(1, "must run without data: store-0 (it is starting)").await;
    set.lose_volume(1);
    set.start(1);
    set.settled(3).await;
}
