//! Three members with sidecars, each with a client that writes and reads a few times a second.

use std::path::PathBuf;
use std::time::Duration;

use metastore_tests::client::Client;
use metastore_tests::client::requests::{key, put};
use metastore_tests::cluster::{LIMIT, Members, launch, list};
use metastore_tests::eventually::eventually;
use metastore_tests::member::{ANY_DISK, Core, ShiftedClock, Sidecar};
use metastore_tests::operator::make_leader;
use metastore_tests::pki::{Authority, LOCAL, in_days};
use metastore_tests::relay::Relays;
use serde_json::Value;
use tempfile::TempDir;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::harness::preload::Preload;
use crate::harness::throttle::Throttle;
use crate::harness::world::World;

pub(super) const MINUTE: Duration = Duration::from_secs(60);
const PACE: Duration = Duration::from_millis(250);
const DEADLINE: Duration = Duration::from_secs(5);

/// How a site differs from the usual one.
#[derive(Clone, Copy, Default)]
pub(super) struct Plan {
    pub core: &'static [(&'static str, &'static str)],
    pub sidecar: &'static [(&'static str, &'static str)],
    /// The members have TLS between them, and no relays.
    pub has_tls: bool,
    pub has_backups: bool,
    /// `m2` has a clock that the test sets, in place of a disk that it slows down.
    pub has_clock: bool,
}

/// `m0` leads at first.
pub(super) struct Site {
    clients: JoinSet<()>,
    pub sidecars: Vec<Sidecar>,
    pub members: Members,
    pub relays: Relays,
    pub disks: Vec<Preload>,
    pub clock: ShiftedClock,
    pub throttle: Option<Throttle>,
    ca: Authority,
    dir: TempDir,
}

impl Site {
    pub(super) async fn start(plan: Plan) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let ca = Authority::new("peers");
        let disks: Vec<_> = (0..3).map(|_| Preload::new()).collect();
        let clock = ShiftedClock::new();
        let start = |list: &[String], index: usize, more: &[(&str, &str)]| {
            let is_shifted = plan.has_clock && index == 2;
            launch(
                list,
                index,
                &if is_shifted { clock.with(more) } else { disks[index].with(more) },
            )
        };
        let World { members, relays } = match plan.has_tls {
            true => with_tls(&dir, &ca).await,
            false => World::start_by(3, plan.core, start).await,
        };
        make_leader(&members, 0).await;
        let backups = dir.path().join("backups");
        std::fs::create_dir(&backups).unwrap();
        let url = format!("file://{}", backups.display());
        let mut variables = [&[ANY_DISK], plan.sidecar].concat();
        variables.extend(plan.has_backups.then_some(("METASTORE_BACKUP_URL", url.as_str())));
        let mut sidecars = Vec::new();
        let mut clients = JoinSet::new();
        for core in &members.cores {
            sidecars.push(Sidecar::start(core, &variables).await);
            clients.spawn(use_store(core.client()));
        }
        let site =
            Self { clients, sidecars, members, relays, disks, clock, throttle: None, ca, dir };
        site.turns_green(LIMIT).await;
        site
    }

    pub(super) fn stop_clients(&mut self) {
        self.clients.abort_all();
    }

    pub(super) fn backups(&self) -> PathBuf {
        self.dir.path().join("backups")
    }

    /// Gives a member a new peer certificate.
    pub(super) fn certify(&self, index: usize, lifetime: Duration) {
        certify(&self.dir, &self.ca, index, lifetime);
    }

    /// Waits until `/health` of every member has no findings.
    pub(super) async fn turns_green(&self, limit: Duration) {
        let deadline = Instant::now() + limit;
        for sidecar in &self.sidecars {
            until(sidecar, "no findings", deadline, <[Value]>::is_empty).await;
        }
    }

    /// The exit code and the output of `status` with this option, with single spaces between words.
    pub(super) async fn status(&self, index: usize, option: &str) -> (i32, String) {
        self.sidecars[index].status(option).await
    }

    /// Waits until `status --may-stop` exits with `code`, and returns its output.
    pub(super) async fn may_stop(&self, index: usize, code: i32) -> String {
        eventually(&format!("--may-stop at m{index} exits with {code}"), LIMIT, async || {
            let (found, text) = self.status(index, "--may-stop").await;
            (found == code).then_some(text)
        })
        .await
    }
}

/// The findings in `/health`.
pub(super) async fn findings(sidecar: &Sidecar) -> Vec<Value> {
    let health: Value = serde_json::from_str(&sidecar.probe("/health").await.body).unwrap();
    health["findings"].as_array().unwrap().clone()
}

/// Returns the first findings that pass `test`. A failure shows the last ones.
pub(super) async fn until(
    sidecar: &Sidecar,
    what: &str,
    deadline: Instant,
    test: impl Fn(&[Value]) -> bool,
) -> Vec<Value> {
    loop {
        let asked = Instant::now();
        let found = findings(sidecar).await;
        if test(&found) {
            return found;
        }
        assert!(asked < deadline, "expected {what} at {}: {found:#?}", sidecar.address());
        sleep(PACE).await;
    }
}

/// Its calls may fail: that is what some incidents are about.
async fn use_store(client: Client) {
    let mut calls = JoinSet::new();
    loop {
        let writer = client.clone();
        let reader = client.clone();
        calls.spawn(async move {
            drop(timeout(DEADLINE, writer.put(put("a", "v".repeat(2000)))).await);
        });
        calls.spawn(async move { drop(timeout(DEADLINE, reader.range(key("a"))).await) });
        sleep(PACE).await;
        while calls.try_join_next().is_some() {}
    }
}

fn certify(dir: &TempDir, ca: &Authority, index: usize, lifetime: Duration) -> String {
    let leaf = ca.issue_for("member", LOCAL, in_days(0) + lifetime);
    let path = dir.path().join(format!("m{index}.pem"));
    let new = dir.path().join("new.pem");
    std::fs::write(&new, leaf.certificate + &leaf.key).unwrap();
    std::fs::rename(new, &path).unwrap();
    path.display().to_string()
}

async fn with_tls(dir: &TempDir, ca: &Authority) -> World {
    let list: Vec<_> = list(3).iter().map(|pair| pair.replace("http:", "https:")).collect();
    let trusted = dir.path().join("ca.pem").display().to_string();
    std::fs::write(&trusted, ca.pem()).unwrap();
    let start = |index: usize| -> Core {
        let pair = certify(dir, ca, index, 100_000 * MINUTE);
        let files = [
            ("METASTORE_PEER_CERT_FILE", pair.as_str()),
            ("METASTORE_PEER_KEY_FILE", &pair),
            ("METASTORE_PEER_TRUSTED_CA_FILE", &trusted),
        ];
        launch(&list, index, &files)
    };
    let mut members = Members { cores: (0..3).map(start).collect(), list };
    members.ready().await;
    World { members, relays: Relays::start(&[]) }
}
