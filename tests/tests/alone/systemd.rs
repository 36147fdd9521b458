//! What both programs tell systemd.

use std::path::Path;

use metastore_tests::cluster;
use metastore_tests::member::{Core, START_LIMIT, Sidecar};
use rustix::process::Signal;
use tempfile::TempDir;
use tokio::net::UnixDatagram;

use crate::harness::text;

struct Manager {
    socket: UnixDatagram,
    path: String,
    dir: TempDir,
}

impl Manager {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let path = text(&dir.path().join("notify")).to_owned();
        Self { socket: UnixDatagram::bind(Path::new(&path)).unwrap(), path, dir }
    }

    fn variable(&self) -> [(&str, &str); 1] {
        [("NOTIFY_SOCKET", &self.path)]
    }

    /// All messages up to the one with this text.
    async fn until(&self, expected: &str) -> String {
        let (mut all, mut message) = (String::new(), [0; 4096]);
        while !all.contains(expected) {
            let received = tokio::time::timeout(START_LIMIT, self.socket.recv(&mut message)).await;
            let len = received.unwrap_or_else(|_| panic!("no {expected} in {all}")).unwrap();
            all += str::from_utf8(&message[..len]).unwrap();
        }
        all
    }
}

#[tokio::test]
async fn core_is_ready_when_it_serves_and_says_when_it_stops() {
    let manager = Manager::new();
    let mut core = Core::launch(&manager.variable());
    manager.until("READY=1\nSTATUS=serving clients\n").await;
    core.client().set("a", "1").await;
    core.process().signal(Signal::TERM);
    manager.until("STOPPING=1\n").await;
    assert!(core.process().ended().await.success());
}

#[tokio::test]
async fn a_member_that_waits_for_the_others_says_so_and_is_not_ready() {
    let (manager, list) = (Manager::new(), cluster::list(2));
    let _first = cluster::launch(&list, 0, &manager.variable());
    assert!(!manager.until("STATUS=waiting: no response yet from").await.contains("READY"));
    let _second = cluster::launch(&list, 1, &[]);
    manager.until("READY=1\n").await;
}

#[tokio::test]
async fn the_sidecar_is_ready_without_core() {
    let manager = Manager::new();
    let sidecar = Sidecar::launch(&manager.dir.path().join("data"), &manager.variable());
    manager.until("READY=1\n").await;
    assert_eq!(sidecar.probe("/readiness").await.status, 503);
}
