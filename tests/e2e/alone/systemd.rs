//! What both programs tell systemd.

use metastore_tests::cluster;
use metastore_tests::member::{Core, Sidecar, Systemd};
use rustix::process::Signal;

#[tokio::test]
async fn core_is_ready_when_it_serves_and_says_when_it_stops() {
    let manager = Systemd::listen();
    let mut core = Core::launch(&manager.variable());
    manager.until("READY=1\nSTATUS=serving clients\n").await;
    core.client().set("a", "1").await;
    core.process().signal(Signal::TERM);
    manager.until("STOPPING=1\n").await;
    assert!(core.process().ended().await.success());
}

#[tokio::test]
async fn a_member_that_waits_for_the_others_says_so_and_is_not_ready() {
    let manager = Systemd::listen();
    let list = cluster::list(2);
    let _first = cluster::launch(&list, 0, &manager.variable());
    assert!(!manager.until("STATUS=waiting: no response yet from").await.contains("READY"));
    let _second = cluster::launch(&list, 1, &[]);
    manager.until("READY=1\n").await;
}

#[tokio::test]
async fn the_sidecar_is_ready_without_core() {
    let manager = Systemd::listen();
    let dir = tempfile::tempdir().unwrap();
    let sidecar = Sidecar::launch(&dir.path().join("data"), &manager.variable());
    manager.until("READY=1\n").await;
    assert_eq!(sidecar.probe("/readiness").await.status, 503);
}
