//! The task that checks the sidecar's pod after each response from core. It tests the client port,
//! and warns of a wrong DNS domain and of a long wait for other pods.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use metastore_messages::admin::{ObserveResponse, Phase};
use metastore_settings::{PodSettings, Settings};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tracing::warn;

use super::advice;
use crate::health::response::phase;
use crate::health::{Check, Observation, Part, Probe, Status};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The sidecar warns once core has waited this long for other pods. A shorter wait is normal at
/// startup and during an election.
const WAIT_LONG: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, Default)]
pub struct PodState {
    /// Whether the client port accepts connections; `None` if the pod's address is not known.
    client_port: Option<Status>,
    /// Warnings for the operator, one sentence each.
    pub warnings: Vec<String>,
}

impl PodState {
    /// Returns the check `client_port`. It is needed because kubelet sends its probes to the
    /// sidecar's port, so the probes alone do not show that clients can reach core.
    pub fn check(&self) -> Option<Check> {
        let status = self.client_port.clone()?;
        Some(Check::new("client_port", Part::Store, &[Probe::Ready, Probe::Health], status))
    }
}

#[derive(Clone)]
pub struct PodWatch {
    pod: PodSettings,
    client_address: Option<SocketAddr>,
    wrong_domain: Option<String>,
    observations: watch::Receiver<Observation>,
    state_sender: watch::Sender<PodState>,
}

impl PodWatch {
    /// Returns `None` outside a StatefulSet. Otherwise, if the pod's address is known, it also
    /// publishes the client port as failing until the first test succeeds.
    pub fn new(
        settings: &Settings,
        observations: watch::Receiver<Observation>,
        state_sender: watch::Sender<PodState>,
    ) -> Option<Self> {
        let pod = settings.pod.clone()?;
        let ip = std::env::var("POD_IP").ok().and_then(|it| it.parse::<IpAddr>().ok());
        let url = settings.listen.client_urls.iter().find(|it| it.socket_path().is_none());
        let client_address = ip.zip(url).map(|(ip, url)| SocketAddr::new(ip, url.port));
        // If the file cannot be read, there is no domain to compare with, and so no warning.
        let resolv_conf = std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
        let wrong_domain = advice::wrong_domain_warning(&pod.url_of(pod.ordinal), &resolv_conf);
        let client_port = client_address.map(|_address| not_serving());
        state_sender.send_modify(|state| state.client_port = client_port);
        Some(Self { pod, client_address, wrong_domain, observations, state_sender })
    }

    /// Runs until dropped.
    pub async fn run(mut self) {
        let mut tested_boot_id = None;
        let mut waits_since = None;
        while self.observations.changed().await.is_ok() {
            let Some(response) = self.observations.borrow().response().cloned() else { continue };
            let client_port = self.test_client_port(&response, &mut tested_boot_id).await;
            let awaited_pods = advice::awaited_pods(&self.pod, &response);
            if awaited_pods.is_empty() {
                waits_since = None;
            } else if waits_since.is_none() {
                waits_since = Some(Instant::now());
            }

            let mut warnings = Vec::new();
            if let Some(warning) = &self.wrong_domain {
                warnings.push(warning.clone());
            }
            if waits_since.is_some_and(|since| since.elapsed() >= WAIT_LONG) {
                warnings.push(advice::deletion_advice(&awaited_pods));
            }
            self.publish_and_log_new_warnings(client_port, &warnings);
        }
    }

    fn publish_and_log_new_warnings(&self, client_port: Option<Status>, warnings: &[String]) {
        let before =
            self.state_sender.send_replace(PodState { client_port, warnings: warnings.to_vec() });
        for warning in warnings.iter().filter(|it| !before.warnings.contains(it)) {
            warn!("{warning}");
        }
    }

    /// Tests the client port by connecting to it. Core's sockets do not change while it runs, so
    /// one successful connection for each process is enough. `tested_boot_id` records the process
    /// that has passed the test.
    async fn test_client_port(
        &self,
        response: &ObserveResponse,
        tested_boot_id: &mut Option<u64>,
    ) -> Option<Status> {
        let address = self.client_address?;
        let boot_id = response.process.as_ref().map(|it| it.boot_id);
        if tested_boot_id.is_some() && *tested_boot_id == boot_id {
            return Some(Status::Ok);
        }
        if phase(response) != Phase::Serving {
            return Some(not_serving());
        }
        if let Ok(Ok(_stream)) = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
            *tested_boot_id = boot_id;
            return Some(Status::Ok);
        }
        Some(Status::Failed(format!("the client port refuses connections at {address}")))
    }
}

fn not_serving() -> Status {
    Status::Failed("core does not serve clients yet".to_owned())
}
