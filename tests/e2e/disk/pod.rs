//! A core and its sidecar on a volume of their own.

use std::path::PathBuf;
use std::time::Duration;

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::requests::put;
use metastore_tests::client::{Client, assert_refused};
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, Sidecar};
use metastore_tests::volume::Volume;
use pb::alarm_request::AlarmAction;
use serde_json::Value;
use tonic::Code;

const VOLUME_MIB: u64 = 512;
/// The longest time until core or the sidecar reacts.
pub(crate) const LIMIT: Duration = Duration::from_secs(20);
pub(crate) const NO_SPACE: &str = "etcdserver: mvcc: database space exceeded";

const SETTINGS: [(&str, &str); 3] = [
    ("METASTORE_BALLAST_BYTES", "32MiB"),
    ("METASTORE_OBSERVE_INTERVAL", "200ms"),
    ("METASTORE_AUTO_COMPACT", "false"),
];

pub(crate) struct Pod {
    pub(crate) core: Core,
    pub(crate) client: Client,
    /// The last field, so that it is dropped last: a volume can only be unmounted when no process
    /// uses it.
    volume: Volume,
}

impl Pod {
    /// A core on a new volume, or `None` where this machine cannot make one.
    pub(crate) async fn start(what: &str) -> Option<Self> {
        let volume = Volume::new(VOLUME_MIB, what)?;
        let mut core = Core::launch_on(&volume.path().join("data"), &SETTINGS);
        core.ready().await;
        let client = core.client();
        Some(Self { core, client, volume })
    }

    pub(crate) async fn sidecar(&self) -> Sidecar {
        let sidecar = Sidecar::start(&self.core, &SETTINGS).await;
        until(&sidecar, "/readiness", 200).await;
        sidecar
    }

    pub(crate) fn volume(&self) -> PathBuf {
        self.volume.path()
    }

    /// Waits until `count` alarms are listed. Each must be this member's NOSPACE.
    pub(crate) async fn until_alarms(&self, count: usize) {
        eventually(&format!("{count} alarms"), LIMIT, async || {
            let alarms = self.client.alarms(AlarmAction::Get, pb::AlarmType::None).await;
            let all_nospace = alarms.iter().all(|it| it.alarm() == pb::AlarmType::Nospace);
            assert!(all_nospace, "{alarms:?}");
            (alarms.len() == count).then_some(())
        })
        .await;
    }

    pub(crate) async fn assert_refuses_writes(&self) {
        let response = self.client.put(put("refused", "1")).await;
        assert_refused(response, Code::ResourceExhausted, NO_SPACE);
    }

    pub(crate) async fn assert_takes_writes(&self) {
        self.client.set("taken", "1").await;
        assert_eq!(self.client.value("taken").await, "1");
    }
}

/// Waits until a probe has this status, and returns its body.
pub(crate) async fn until(sidecar: &Sidecar, path: &str, status: u16) -> String {
    eventually(&format!("{path} answers {status}"), LIMIT, async || {
        let response = sidecar.probe(path).await;
        (response.status == status).then_some(response.body)
    })
    .await
}

/// Waits until a line is among the sidecar's metrics.
pub(crate) async fn until_metric(sidecar: &Sidecar, line: &str) {
    eventually(line, LIMIT, async || {
        sidecar.probe("/metrics").await.body.lines().any(|found| found == line).then_some(())
    })
    .await;
}

/// The alarm fails `/health`, and neither readiness nor liveness.
pub(crate) async fn assert_alarm_is_visible(sidecar: &Sidecar) {
    eventually("/health names the alarm", LIMIT, async || {
        let health: Value = serde_json::from_str(&until(sidecar, "/health", 503).await).unwrap();
        assert_eq!(health["health"], "false", "{health}");
        (health["reason"] == "ALARM NOSPACE").then_some(())
    })
    .await;
    for path in ["/readiness", "/liveness", "/health?exclude=NOSPACE"] {
        let response = sidecar.probe(path).await;
        assert_eq!(response.status, 200, "{path}: {}", response.body);
    }
    let page = sidecar.probe("/").await.body;
    assert!(page.contains("NOSPACE"), "{page}");
}
