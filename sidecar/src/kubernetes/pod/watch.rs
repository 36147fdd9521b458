//! The task that checks the pod after each response of core.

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
/// A shorter wait for other pods is normal at a start and during an election.
const WAIT_LONG: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, Default)]
pub struct PodState {
    /// `None`: the pod's address is not known.
    client_port: Option<Status>,
    /// One sentence each.
    pub warnings: Vec<String>,
}

impl PodState {
    /// The check `client_port`. The probes go to the sidecar, and so prove nothing about that port.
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
    observed: watch::Receiver<Observation>,
    publish: watch::Sender<PodState>,
}

impl PodWatch {
    /// `None` outside a StatefulSet.
    pub fn new(
        settings: &Settings,
        observed: watch::Receiver<Observation>,
        publish: watch::Sender<PodState>,
    ) -> Option<Self> {
        let pod = settings.pod.clone()?;
        let ip = std::env::var("POD_IP").ok().and_then(|it| it.parse::<IpAddr>().ok());
        let url = settings.listen.client_urls.iter().find(|it| it.socket_path().is_none());
        let client_address = ip.zip(url).map(|(ip, url)| SocketAddr::new(ip, url.port));
        let resolv_conf = std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
        let wrong_domain = advice::wrong_domain(&pod.url_of(pod.ordinal), &resolv_conf);
        publish.send_modify(|state| state.client_port = client_address.is_some().then(not_serving));
        Some(Self { pod, client_address, wrong_domain, observed, publish })
    }

    /// Runs until dropped.
    pub async fn run(mut self) {
        let mut answered = None;
        let mut waits_since = None;
        while self.observed.changed().await.is_ok() {
            let Some(response) = self.observed.borrow().response().cloned() else { continue };
            let client_port = self.client_port(&response, &mut answered).await;
            let awaited = advice::awaited(&self.pod, &response);
            if awaited.is_empty() {
                waits_since = None;
            } else if waits_since.is_none() {
                waits_since = Some(Instant::now());
            }

            let mut warnings = Vec::new();
            if let Some(warning) = &self.wrong_domain {
                warnings.push(warning.clone());
            }
            if waits_since.is_some_and(|since| since.elapsed() >= WAIT_LONG) {
                warnings.push(advice::delete_pods(&awaited));
            }
            let before =
                self.publish.send_replace(PodState { client_port, warnings: warnings.clone() });
            for warning in warnings.iter().filter(|it| !before.warnings.contains(it)) {
                warn!("{warning}");
            }
        }
    }

    /// Core's sockets do not change while it runs, so one connection for each process is enough.
    /// `answered` is the boot id of the process that has accepted it.
    async fn client_port(
        &self,
        response: &ObserveResponse,
        answered: &mut Option<u64>,
    ) -> Option<Status> {
        let address = self.client_address?;
        let boot_id = response.process.as_ref().map(|it| it.boot_id);
        if answered.is_some() && *answered == boot_id {
            return Some(Status::Ok);
        }
        if phase(response) != Phase::Serving {
            return Some(not_serving());
        }
        if let Ok(Ok(_stream)) = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
            *answered = boot_id;
            return Some(Status::Ok);
        }
        Some(Status::Failed(format!("the client port refuses connections at {address}")))
    }
}

fn not_serving() -> Status {
    Status::Failed("core does not serve clients yet".to_owned())
}
