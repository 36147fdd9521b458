//! What is left of etcd when a swap is half done: its renamed data, and its variables.

use std::fs;

use metastore_tests::cluster::{self, Members};
use metastore_tests::member::{Core, Process, core_binary};
use tempfile::TempDir;

use crate::harness::{logged, refused, text};

const UNCONVERTED: &str = "member.old has the data of etcd";

/// A data directory in which `member` was renamed, and nothing was restored.
fn half_swapped() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir_all(dir.path().join("member.old/snap")).unwrap();
    fs::write(dir.path().join("member.old/snap/db"), "").unwrap();
    dir
}

#[tokio::test]
async fn one_member_makes_no_empty_store_beside_the_data_of_etcd() {
    let dir = half_swapped();
    let output = refused(65, &[("METASTORE_DATA_DIR", text(dir.path()))]).await;
    assert!(output.contains(UNCONVERTED), "{output}");
    fs::remove_dir_all(dir.path().join("member.old")).unwrap();
    Core::launch_on(dir.path(), &[]).ready().await;
}

#[tokio::test]
async fn first_members_make_no_empty_cluster_beside_the_data_of_etcd() {
    let list = cluster::list(2);
    let dirs = [half_swapped(), half_swapped()];
    let mut cores = [0, 1].map(|at| cluster::launch_on(dirs[at].path(), &list, at, &[]));
    for core in &mut cores {
        logged(core.process(), UNCONVERTED).await;
    }
    assert!(dirs.iter().all(|dir| !dir.path().join("IDENTITY").exists()));
}

#[tokio::test]
async fn a_member_joins_beside_the_data_of_etcd() {
    let mut members = Members::start(3, &[]).await;
    members.client(0).set("a", "1").await;
    members.cores[2].kill();
    let dir = half_swapped();
    let mut joiner = cluster::launch_on(dir.path(), &members.list, 2, &[]);
    joiner.ready().await;
    assert!(dir.path().join("IDENTITY").exists());
}

#[tokio::test]
async fn a_variable_without_effect_changes_no_default() {
    let output = tempfile::NamedTempFile::new().unwrap();
    let variables = [("ETCD_ENABLE_V2".to_owned(), "true".to_owned())];
    let arguments = ["validate", "--explain"];
    let mut core = Process::start_with(&core_binary(), &arguments, output.path(), &variables);
    core.ended().await;
    for line in ["METASTORE_DATA_DIR=./data ", "METASTORE_AUTO_COMPACT=true "] {
        assert!(core.output().contains(line), "{}", core.output());
    }
}
