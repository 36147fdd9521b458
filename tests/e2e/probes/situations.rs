//! The probes in situations that a single real member cannot reach: a fake core reports
//! them on the admin socket.

use std::time::Duration;

use metastore_messages::admin::{AlarmKind, ObserveResponse, Phase, RaisedAlarm, Role};
use metastore_tests::eventually::{eventually, throughout};
use metastore_tests::fake_core::{Behaviour, FakeCore, healthy};
use metastore_tests::member::{Core, Sidecar};
use tempfile::TempDir;
use tonic::Code;

use crate::{LIMIT, until};

/// The sidecar asks ten times a second, and each response counts.
const QUICK: &[(&str, &str)] = &[
    ("METASTORE_OBSERVE_INTERVAL", "100ms"),
    ("METASTORE_OBSERVATION_MAX_AGE", "1500ms"),
    ("METASTORE_LIVENESS_WINDOW", "2s"),
    ("METASTORE_PROBE_FAILURES", "1"),
    ("METASTORE_PROBE_SUCCESSES", "1"),
];

struct Pair {
    fake: FakeCore,
    sidecar: Sidecar,
    _dir: TempDir,
}

impl Pair {
    async fn start(more: &[(&str, &str)]) -> Self {
        let dir = tempfile::Builder::new().prefix("ms-").tempdir().unwrap();
        let fake = FakeCore::start(dir.path());
        let given = |name: &str| more.iter().any(|(other, _)| *other == name);
        let quick = QUICK.iter().filter(|(name, _)| !given(name));
        let variables: Vec<_> = quick.chain(more).copied().collect();
        let sidecar = Sidecar::start_on(dir.path(), &variables).await;
        until(&sidecar, "/readiness", 200).await;
        Self { fake, sidecar, _dir: dir }
    }

    /// The statuses of startup, liveness, readiness and health after this response.
    async fn after(&self, observed: ObserveResponse) -> [u16; 4] {
        self.fake.reports(observed);
        let heard = self.fake.observed() + 2;
        eventually("the sidecar has the response", LIMIT, async || {
            (self.fake.observed() > heard).then_some(())
        })
        .await;
        self.statuses().await
    }

    async fn statuses(&self) -> [u16; 4] {
        let mut found = [0; 4];
        let paths = ["/startup", "/liveness", "/readiness", "/health"];
        for (status, path) in found.iter_mut().zip(paths) {
            *status = self.sidecar.probe(path).await.status;
        }
        found
    }
}

fn but(change: impl FnOnce(&mut ObserveResponse)) -> ObserveResponse {
    let mut observed = healthy();
    change(&mut observed);
    observed
}

fn role(role: i32, leader: u64) -> ObserveResponse {
    but(|observed| {
        let consensus = observed.consensus.as_mut().unwrap();
        consensus.role = role;
        consensus.leader_id = leader;
    })
}

fn phase(phase: i32) -> ObserveResponse {
    but(|observed| observed.process.as_mut().unwrap().phase = phase)
}

#[tokio::test]
async fn each_response_has_its_statuses() {
    let pair = Pair::start(&[]).await;
    let corrupt = but(|observed| {
        let kind = AlarmKind::Corrupt.into();
        observed.alarms.push(RaisedAlarm { member_id: 7, kind, ..RaisedAlarm::default() });
    });
    let lagging = but(|observed| observed.consensus.as_mut().unwrap().commit_index = 90_000);
    let mut caught_up_never = lagging.clone();
    caught_up_never.process.as_mut().unwrap().boot_id = 99;
    let older =
        but(|observed| (observed.consensus, observed.liveness, observed.disk) = (None, None, None));
    for (name, observed, expected) in [
        ("healthy", healthy(), [200; 4]),
        ("follower", role(Role::Follower.into(), 8), [200; 4]),
        ("no leader", role(Role::Candidate.into(), 0), [200, 200, 503, 503]),
        ("learner", role(Role::Learner.into(), 8), [200, 200, 503, 200]),
        ("lagging", lagging, [200; 4]),
        ("lagging since its start", caught_up_never, [200, 200, 503, 200]),
        ("opening", phase(Phase::Opening.into()), [503, 200, 503, 503]),
        ("draining", phase(Phase::Draining.into()), [200, 200, 503, 503]),
        ("corrupt", corrupt, [200, 200, 503, 503]),
        ("an older core", older, [200; 4]),
        ("a newer core in an unknown phase", phase(99), [200, 200, 503, 503]),
        ("a newer core in an unknown role", role(99, 8), [200; 4]),
        ("an empty response", ObserveResponse::default(), [200, 200, 503, 503]),
        ("healthy again", healthy(), [200; 4]),
    ] {
        let found = pair.after(observed).await;
        assert_eq!(found, expected, "{name} [startup, liveness, readiness, health]");
    }
}

#[tokio::test]
async fn without_a_leader_a_member_may_stay_ready() {
    let pair = Pair::start(&[("METASTORE_READINESS_MODE", "local")]).await;
    assert_eq!(pair.after(role(Role::Candidate.into(), 0)).await, [200, 200, 200, 503]);
    let local = pair.sidecar.probe("/health?serializable=true").await;
    assert_eq!(local.status, 200, "{}", local.body);
}

/// Readiness changes after METASTORE_PROBE_FAILURES responses without a leader, and after
/// METASTORE_PROBE_SUCCESSES responses with one.
#[tokio::test]
async fn a_leader_that_flickers_changes_nothing() {
    let timeout = [("METASTORE_PROBE_FAILURES", "20"), ("METASTORE_PROBE_SUCCESSES", "10")];
    let pair = Pair::start(&timeout).await;
    let responses_until = async |status| {
        let begun = pair.fake.observed();
        until(&pair.sidecar, "/readiness", status).await;
        pair.fake.observed() - begun
    };
    pair.fake.reports(role(Role::Candidate.into(), 0));
    let lost = responses_until(503).await;
    assert!(lost >= 19, "not ready after {lost} responses");
    pair.fake.reports(healthy());
    let found = responses_until(200).await;
    assert!(found >= 9, "ready after {found} responses");
    // Every other response has no leader.
    throughout("the member is ready", Duration::from_secs(3), async || {
        let is_lost = pair.fake.observed() % 2 == 0;
        let leader = if is_lost { 0 } else { 7 };
        pair.fake.changes(|observed| observed.consensus.as_mut().unwrap().leader_id = leader);
        pair.sidecar.probe("/readiness").await.status == 200
    })
    .await;
}

#[tokio::test]
async fn a_core_that_hangs_is_stale_and_then_dead() {
    // Leaves time for a liveness probe after the observation is stale.
    let pair = Pair::start(&[("METASTORE_LIVENESS_WINDOW", "8s")]).await;
    pair.fake.behaves(Behaviour::Hangs);
    let body = until(&pair.sidecar, "/readiness", 503).await;
    assert!(body.contains("[-]observed failed: stale"), "{body}");
    assert_eq!(pair.sidecar.probe("/liveness").await.status, 200);
    let body = until(&pair.sidecar, "/liveness", 503).await;
    assert!(body.contains("[-]answering failed: core has not answered for"), "{body}");
    pair.fake.behaves(Behaviour::Responds);
    until(&pair.sidecar, "/readiness", 200).await;
    assert_eq!(pair.sidecar.probe("/liveness").await.status, 200);
}

#[tokio::test]
async fn a_core_that_refuses_to_be_observed_is_not_killed() {
    let pair = Pair::start(&[]).await;
    pair.fake.behaves(Behaviour::Refuses(Code::Unimplemented));
    until(&pair.sidecar, "/readiness", 503).await;
    throughout("liveness is 200", Duration::from_secs(4), async || {
        pair.sidecar.probe("/liveness").await.status == 200
    })
    .await;
}

#[tokio::test]
async fn a_socket_without_listener_counts_at_once() {
    let late = [("METASTORE_OBSERVATION_MAX_AGE", "60s"), ("METASTORE_LIVENESS_WINDOW", "90s")];
    let mut pair = Pair::start(&late).await;
    pair.fake.vanish().await;
    let body = until(&pair.sidecar, "/readiness", 503).await;
    assert!(body.contains("core is not running"), "{body}");
    pair.fake.appear();
    until(&pair.sidecar, "/readiness", 200).await;
}

/// The consensus loop stands still, first within a declared operation and then without one.
#[tokio::test]
async fn a_declared_operation_is_no_hang() {
    let pair = Pair::start(&[]).await;
    let stuck = |operation: &str| {
        but(|observed| {
            let liveness = observed.liveness.as_mut().unwrap();
            liveness.tick_age_ms = 3_600_000;
            liveness.operation = operation.to_owned();
        })
    };
    assert_eq!(pair.after(stuck("log sync")).await, [200; 4]);
    assert_eq!(pair.after(stuck("")).await, [200, 503, 200, 503]);
}

#[tokio::test]
async fn a_killed_core_is_not_ready_before_its_status_is_stale() {
    let late = [("METASTORE_OBSERVATION_MAX_AGE", "60s"), ("METASTORE_LIVENESS_WINDOW", "90s")];
    let mut core = Core::start().await;
    let sidecar = Sidecar::start(&core, &late).await;
    until(&sidecar, "/readiness", 200).await;
    core.kill();
    until(&sidecar, "/readiness", 503).await;
    assert_eq!(sidecar.probe("/liveness").await.status, 200);
}
