//! Data directories that etcd accepts, too.

use std::fs;

use metastore_messages::data_dir::{Name, Scope};
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, START_LIMIT, Sidecar};

use crate::harness::{may_mount, probe, ran, refused, serving, text};

#[tokio::test]
async fn stray_files_are_left_alone() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("README"), "kept").unwrap();
    fs::create_dir(dir.path().join("certs")).unwrap();
    let mut core = Core::launch_on(dir.path(), &[]);
    core.ready().await;
    core.client().set("a", "1").await;
    core.stop().await;
    core.restart().await;
    assert_eq!(core.client().value("a").await, "1");
    assert_eq!(fs::read_to_string(dir.path().join("README")).unwrap(), "kept");
}

#[tokio::test]
async fn an_operators_directory_named_migration_is_left_alone() {
    let mut core = Core::start().await;
    core.client().set("a", "1").await;
    let migration = core.data().join("migration");
    for files in [&["etcd.db"][..], &["state/CURRENT", "log/1"], &["COMPLETE", "log"]] {
        for file in files.iter().map(|name| migration.join(name)) {
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, "").unwrap();
        }
        core.stop().await;
        core.restart().await;
        assert_eq!(core.client().value("a").await, "1");
        assert!(files.iter().all(|name| migration.join(name).exists()), "{files:?}");
        fs::remove_dir_all(&migration).unwrap();
    }
}

#[tokio::test]
async fn an_operators_files_in_directories_that_core_uses_are_left_alone() {
    let mut core = Core::start().await;
    core.stop().await;
    let files = ["incoming/a.db", "checkpoint/2026/a.db", "restoring/a.db", "set-aside/a.db"];
    let files = files.map(|name| core.data().join(name));
    for file in &files {
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, "").unwrap();
    }
    let left_over = core.data().join("checkpoint/verify-1f");
    fs::create_dir(&left_over).unwrap();
    fs::write(left_over.join("000007.sst"), "").unwrap();
    core.restart().await;
    assert!(files.iter().all(|file| file.exists()) && !left_over.exists());
}

#[tokio::test]
async fn a_restore_does_not_delete_a_source_inside_its_target() {
    let dir = tempfile::tempdir().unwrap();
    serving(dir.path(), "", "--data-dir d").await.0.stop().await;
    for (name, expected) in [("incoming", 0), ("restoring", 65), ("migration", 0)] {
        let source = format!("{name}/{name}/a.db");
        let line = format!(
            "mkdir -p {name}/{name} && $CORE export d {source} && $CORE restore {source} --data-dir {name}"
        );
        let (code, output) = ran(dir.path(), &line).await;
        assert_eq!(code, Some(expected), "{output}");
        if expected == 0 {
            serving(dir.path(), "", &format!("--data-dir {name}")).await.0.stop().await;
        }
        assert!(dir.path().join(source).exists(), "{name}");
    }
}

#[tokio::test]
async fn data_that_was_finished_is_never_taken_for_an_unfinished_start() {
    let mut core = Core::start().await;
    core.stop().await;
    // As if a crash had come before the marker was removed.
    fs::write(core.data().join("CREATING"), "").unwrap();
    core.restart().await;
    core.stop().await;
    fs::remove_file(core.data().join("IDENTITY")).unwrap();
    core.launch_again();
    assert_eq!(core.process().ended().await.code(), Some(65));
    assert!(core.data().join("state/CURRENT").exists());
}

#[tokio::test]
async fn a_partial_snapshot_is_not_installed() {
    let mut core = Core::start().await;
    core.client().set("a", "1").await;
    core.stop().await;
    let incoming = core.data().join("incoming");
    fs::create_dir_all(incoming.join("state")).unwrap();
    fs::write(incoming.join("DAMAGED"), "").unwrap();
    core.restart().await;
    assert_eq!(core.client().value("a").await, "1");
    assert!(!incoming.join("DAMAGED").exists());
}

#[test]
fn the_manual_lists_every_name_and_says_which_are_set_aside() {
    let page = include_str!("../../../docs/reference/storage-format.md");
    let table = page.split("## The directory").nth(1).unwrap().split("\n## ").next().unwrap();
    let rows = table.lines().filter_map(|line| line.strip_prefix("| `"));
    let rows: Vec<Vec<_>> = rows.map(|row| row.split(" | ").take(2).collect()).collect();
    let row = |name: &Name| {
        let scope = match name.scope() {
            Scope::Member => "member",
            Scope::Directory => "directory",
            Scope::Shared => "shared",
            Scope::Inner => "inner",
        };
        vec![format!("{}`", name.written()), scope.to_owned()]
    };
    assert_eq!(rows, Name::ALL.iter().map(row).collect::<Vec<_>>());
}

#[tokio::test]
async fn other_stores_and_files_that_core_would_remove_are_refused() {
    for (path, said) in [
        ("PG_VERSION", "PG_VERSION belongs to another program"),
        ("checkpoint/model", "checkpoint belongs to another program"),
        ("default.etcd/member/snap", "default.etcd in it has the data of a member"),
        ("data/IDENTITY", "data in it has the data of a member"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join(path)).unwrap();
        fs::write(dir.path().join("README"), "").unwrap();
        let output = refused(65, &[("METASTORE_DATA_DIR", text(dir.path()))]).await;
        assert!(output.contains(said), "{output}");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2, "nothing is written there");
    }
}

#[tokio::test]
async fn the_sidecar_and_the_probe_find_core_in_a_long_path() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("x".repeat(200)).join("y".repeat(200));
    let mut core = Core::launch_on(&data, &[]);
    core.ready().await;
    core.kill();
    assert_eq!(probe(&data).await, Some(1));
    core.restart().await;
    eventually("the probe passes", START_LIMIT, async || probe(&data).await.filter(|it| *it == 0))
        .await;
    let sidecar = Sidecar::start(&core, &[]).await;
    let is_ready = async || (sidecar.probe("/readiness").await.status == 200).then_some(());
    eventually("the sidecar says that core is ready", START_LIMIT, is_ready).await;
}

#[tokio::test]
async fn an_empty_yaml_file_opens_a_store_but_creates_none() {
    let dir = tempfile::tempdir().unwrap();
    for content in ["", "# nothing\n---\n", "{}", "name:\ndata-dir: ''"] {
        fs::write(dir.path().join("c.yml"), content).unwrap();
        for command in ["validate", ""] {
            let (code, output) =
                ran(dir.path(), &format!("exec $CORE {command} --config-file c.yml")).await;
            assert_eq!(code, Some(64), "{content}: {output}");
            assert!(output.contains("it sets nothing, and core would create an empty"), "{output}");
            assert_eq!(output.matches("it sets nothing").count(), 1, "{output}");
        }
    }
    drop(serving(dir.path(), "", "--name default").await);
    serving(dir.path(), "", "--config-file c.yml").await;
}

#[tokio::test]
async fn validate_reports_a_read_only_directory() {
    if !may_mount() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    drop(serving(dir.path(), "", "--data-dir d").await);
    let line = "unshare --mount sh -c 'mount -o bind,ro d d && $CORE validate --data-dir d'";
    let (code, output) = ran(dir.path(), line).await;
    assert!(code == Some(64) && output.contains("mount it read-write"), "{output}");
}
