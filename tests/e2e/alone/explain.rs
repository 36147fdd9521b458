//! `validate --explain` says what a start would do.

use std::fs;
use std::path::Path;

use crate::harness::{ran, serving};

/// The steps, one on each line. Asserts that the command has changed nothing in `d`.
async fn steps(directory: &Path, flags: &str) -> String {
    let list = "find d -printf '%p %s %T@\\n' 2>&1 | sort";
    let before = ran(directory, list).await.1;
    let output = ran(directory, &format!("$CORE validate --explain --data-dir d {flags}")).await.1;
    assert_eq!(ran(directory, list).await.1, before);
    output.lines().filter(|line| line.starts_with("start, step ")).collect::<Vec<_>>().join("\n")
}

#[tokio::test]
async fn an_empty_directory_is_to_become_a_cluster_or_to_ask_the_others() {
    let dir = tempfile::tempdir().unwrap();
    let list = "--name a --initial-cluster a=http://127.0.0.1:1,b=http://127.0.0.1:2";
    for (flags, said) in [
        ("", "create a new, empty cluster: there is no data"),
        (list, "ask the listed members"),
        ("--initial-cluster-state existing", "exit with code 65: "),
    ] {
        let steps = steps(dir.path(), flags).await;
        assert!(steps.contains(said), "{steps}");
    }
}

#[tokio::test]
async fn a_forced_recovery_is_announced_only_if_it_would_happen() {
    const FORCES: &str = "remove all other members";
    let dir = tempfile::tempdir().unwrap();
    serving(dir.path(), "", "--data-dir d").await.0.stop().await;
    let plain = steps(dir.path(), "").await;
    assert!(plain.contains("open the data") && !plain.contains(FORCES), "{plain}");
    assert!(steps(dir.path(), "--force-new-cluster").await.contains(FORCES));

    serving(dir.path(), "", "--data-dir d --force-new-cluster").await.0.stop().await;
    assert_eq!(fs::read(dir.path().join("d/FORCED")).unwrap(), b"", "as earlier releases write it");
    assert_eq!(steps(dir.path(), "--force-new-cluster").await, plain);
    let (code, output) = ran(dir.path(), "$CORE validate --data-dir d --force-new-cluster").await;
    assert!(code == Some(0) && output.contains("set it to 2 there"), "{output}");
    assert!(steps(dir.path(), "--force-new-cluster=2").await.contains(FORCES));
}

#[tokio::test]
async fn data_without_an_identity_is_to_be_refused_or_discarded() {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir_all(dir.path().join("d/state")).unwrap();
    assert!(
        steps(dir.path(), "").await.contains("the file is missing, but the directory has data")
    );
    fs::write(dir.path().join("d/CREATING"), "").unwrap();
    assert!(steps(dir.path(), "").await.contains("step 1: delete state/ and log/"));
}
