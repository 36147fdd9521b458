//! Situations that a single healthy member cannot reach: a fake core reports them.

use std::time::Duration;

use metastore_messages::admin::{LongOperation, Memory, ObserveResponse, Phase, Process, Role};
use metastore_tests::eventually::{eventually, pause};
use metastore_tests::fake_core::{FakeCore, healthy};
use metastore_tests::member::Sidecar;
use tempfile::TempDir;

use crate::table::{check, reached};

const FAST: [(&str, &str); 2] =
    [("METASTORE_OBSERVE_INTERVAL", "100ms"), ("METASTORE_LIVENESS_WINDOW", "3s")];

struct Pair {
    fake: FakeCore,
    sidecar: Sidecar,
    _dir: TempDir,
}

/// A sidecar beside a fake core with this response.
async fn beside(observed: ObserveResponse, more: &[(&str, &str)]) -> Pair {
    let dir = tempfile::Builder::new().prefix("ms-").tempdir().unwrap();
    let fake = FakeCore::start(dir.path());
    fake.reports(observed);
    let variables: Vec<_> = FAST.iter().chain(more).copied().collect();
    let sidecar = Sidecar::start_on(dir.path(), &variables).await;
    Pair { fake, sidecar, _dir: dir }
}

fn in_phase(phase: Phase) -> ObserveResponse {
    let mut observed = healthy();
    observed.process.as_mut().unwrap().set_phase(phase);
    observed
}

#[tokio::test]
async fn opening() {
    let pair = beside(in_phase(Phase::Opening), &[]).await;
    check("opening a big store", &pair.sidecar).await;
}

#[tokio::test]
async fn replaying() {
    let pair = beside(in_phase(Phase::Replaying), &[]).await;
    check("a replay without progress", &pair.sidecar).await;
    check_with_progress("a replay with progress", &pair).await;
}

#[tokio::test]
async fn migrating() {
    let pair = beside(in_phase(Phase::Migrating), &[]).await;
    check("a migration without progress", &pair.sidecar).await;
    check_with_progress("a migration with progress", &pair).await;
}

async fn check_with_progress(scenario: &str, pair: &Pair) {
    let fake = &pair.fake;
    let sidecar = &pair.sidecar;
    let progress = async {
        loop {
            fake.changes(|observed| observed.process.as_mut().unwrap().progress_done += 1);
            pause().await;
        }
    };
    tokio::select! {
        () = check(scenario, sidecar) => {}
        () = progress => {}
    }
}

#[tokio::test]
async fn without_a_leader() {
    let pair = beside(healthy(), &[]).await;
    reached("serving", &pair.sidecar).await;
    pair.fake.changes(|observed| observed.consensus.as_mut().unwrap().leader_id = 0);
    check("no leader", &pair.sidecar).await;
    pair.fake.reports(healthy());
    check("serving", &pair.sidecar).await;
}

#[tokio::test]
async fn without_a_leader_in_mode_local() {
    let pair = beside(healthy(), &[("METASTORE_READINESS_MODE", "local")]).await;
    reached("serving", &pair.sidecar).await;
    pair.fake.changes(|observed| observed.consensus.as_mut().unwrap().leader_id = 0);
    check("no leader, mode `local`", &pair.sidecar).await;
}

#[tokio::test]
async fn without_reads_or_connections() {
    let mut observed = healthy();
    observed.consensus.as_mut().unwrap().read_failure = "no linearizable read".to_owned();
    let local = beside(observed.clone(), &[("METASTORE_READINESS_MODE", "local")]).await;
    check("a leader, but no read completes, mode `local`", &local.sidecar).await;
    check("a leader, but no read completes", &beside(observed, &[]).await.sidecar).await;
    let mut observed = healthy();
    observed.consensus.as_mut().unwrap().accept_failure = "new clients are not accepted".to_owned();
    check("accepting connections fails", &beside(observed, &[]).await.sidecar).await;
}

#[tokio::test]
async fn a_leader_missed_once() {
    // The test sees the probes after each response.
    let slow = [("METASTORE_OBSERVE_INTERVAL", "1s"), ("METASTORE_OBSERVATION_MAX_AGE", "9s")];
    let dir = tempfile::Builder::new().prefix("ms-").tempdir().unwrap();
    let fake = FakeCore::start(dir.path());
    let sidecar = Sidecar::start_on(dir.path(), &slow).await;
    reached("serving", &sidecar).await;
    fake.changes(|observed| observed.consensus.as_mut().unwrap().leader_id = 0);
    let before = fake.observed();
    eventually(
        "the sidecar has one response without a leader",
        Duration::from_secs(20),
        async || (fake.observed() > before).then_some(()),
    )
    .await;
    fake.reports(healthy());
    check("no leader in one response only", &sidecar).await;
}

#[tokio::test]
async fn learner() {
    let mut observed = healthy();
    observed.consensus.as_mut().unwrap().set_role(Role::Learner);
    observed.consensus.as_mut().unwrap().leader_id = 9;
    check("a learner", &beside(observed, &[]).await.sidecar).await;
}

#[tokio::test]
async fn behind() {
    let mut observed = healthy();
    observed.consensus.as_mut().unwrap().commit_index = 1_000_000;
    let pair = beside(observed.clone(), &[]).await;
    check("started and far behind", &pair.sidecar).await;
    pair.fake.reports(healthy());
    reached("serving", &pair.sidecar).await;
    pair.fake.reports(observed);
    check("far behind after it had caught up", &pair.sidecar).await;
}

#[tokio::test]
async fn a_loop_that_stands_still() {
    let mut observed = healthy();
    observed.liveness.as_mut().unwrap().tick_age_ms = 60_000;
    let pair = beside(observed, &[]).await;
    check("the consensus loop stands still", &pair.sidecar).await;
    pair.fake.changes(|observed| {
        let liveness = observed.liveness.as_mut().unwrap();
        liveness.operation = "log sync".to_owned();
        liveness.operation_age_ms = 60_000;
        observed.operations.push(LongOperation { name: "reclaim".to_owned(), age_ms: 1 });
    });
    check("the consensus loop is inside a slow sync", &pair.sidecar).await;
    pair.fake.changes(|observed| observed.liveness.as_mut().unwrap().disk_hangs = true);
    check("a call to the disk has taken more than 5 seconds", &pair.sidecar).await;
}

#[tokio::test]
async fn not_writable() {
    let mut observed = healthy();
    observed.disk.as_mut().unwrap().writable = false;
    check("the data directory cannot be written to", &beside(observed, &[]).await.sidecar).await;
}

#[tokio::test]
async fn short_of_memory() {
    let memory = Some(Memory { resident_bytes: 470 << 20, limit_bytes: 512 << 20 });
    let pair = beside(ObserveResponse { memory, ..healthy() }, &[]).await;
    check("core has used nine tenths of its memory", &pair.sidecar).await;
    let health = pair.sidecar.probe("/health").await.body;
    assert!(health.contains("\"memory\":\"warning (470 MiB of 512 MiB)\""), "{health}");
}

#[tokio::test]
async fn faulted() {
    let mut observed = in_phase(Phase::Faulted);
    observed.process.as_mut().unwrap().fault = "a bad block".to_owned();
    check("stopped by a fault", &beside(observed, &[]).await.sidecar).await;
}

#[tokio::test]
async fn an_older_core() {
    let process = Process {
        boot_id: 1,
        version: "0.0.1".to_owned(),
        phase: Phase::Serving.into(),
        ..Process::default()
    };
    let observed = ObserveResponse { process: Some(process), ..ObserveResponse::default() };
    check("an older core that says little", &beside(observed, &[]).await.sidecar).await;
}

#[tokio::test]
async fn a_newer_core() {
    let mut observed = healthy();
    observed.process.as_mut().unwrap().phase = 77;
    observed.consensus.as_mut().unwrap().role = 77;
    check("a newer core in a phase unknown here", &beside(observed, &[]).await.sidecar).await;
}
