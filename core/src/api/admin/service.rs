//! The methods of the admin API.

use std::sync::{Arc, OnceLock};

use metastore_proto::admin as pb;
use metastore_proto::config::{Effective, Finding};
use pb::admin_server::Admin;
use tonic::{Request, Response, Status};

use super::alarm::Alarms;
use super::clients;
use super::members::members;
use super::observe::{Process, observe};
use super::requests::Requests;
use crate::api::worker::state::Edge;
use crate::clock;
use crate::domain::Command;
use crate::replica::{Board, Phase};

/// Answers `observe` from the start of the process. Methods that need the store are refused until it is
/// open.
#[derive(Debug, Clone)]
pub struct AdminService {
    board: Arc<Board>,
    process: Arc<OnceLock<Process>>,
    edge: Arc<OnceLock<Arc<Edge>>>,
    requests: Arc<Requests>,
    alarms: Arc<Alarms>,
}

impl AdminService {
    pub fn new(board: Arc<Board>) -> Self {
        let (process, edge, requests, alarms) = Default::default();
        Self { board, process, edge, requests, alarms }
    }

    /// Sets the identity of this process, once it has been read from the data directory.
    pub fn introduce(&self, process: Process) {
        // Called once, at the start.
        drop(self.process.set(process));
    }

    /// Connects the service with the store, once that is open.
    pub fn connect(&self, edge: Arc<Edge>) {
        drop(self.edge.set(edge));
    }

    fn edge(&self) -> Result<&Arc<Edge>, Status> {
        let text = "metastore: the store is not open yet; try again later";
        self.edge.get().ok_or_else(|| Status::unavailable(text))
    }
}

/// The identity before the data directory has been read.
fn unknown() -> Process {
    Process { boot: 0, name: String::new(), cluster_id: 0, member_id: 0 }
}

/// A warning for the sidecar's page if the versions of core and the sidecar differ. The sidecar
/// passes on only the variables that its own version knows.
fn of_another_version(sidecar: &str) -> Option<String> {
    let own = env!("CARGO_PKG_VERSION");
    let version = if sidecar.is_empty() { "an older version" } else { sidecar };
    let sentence = format!(
        "core has version {own} and the sidecar {version}: settings that only core knows are not in force; use \
         images of the same version"
    );
    (sidecar != own).then_some(sentence)
}

#[tonic::async_trait]
impl Admin for AdminService {
    async fn observe(
        &self,
        _request: Request<pb::ObserveRequest>,
    ) -> Result<Response<pb::ObserveResponse>, Status> {
        let now_ms = clock::monotonic_ms();
        self.board.show_admin_call(now_ms);
        let process = self.process.get().cloned().unwrap_or_else(unknown);
        let context = self.edge.get().map(|edge| &edge.context);
        let physical = context.map_or(0, |context| context.quota.physical_bytes());
        let waiting = context.map_or(0, |context| context.inbox.waiting());
        let mut report = observe(&self.board, &process, physical, waiting);
        if let Some(context) = context {
            clients::add(context, &mut report);
            let data_dir = context.settings().member.absolute_data_dir();
            report.data_dir = data_dir.to_string_lossy().into_owned();
            report.requests = Some(self.requests.report(&context.metrics, now_ms));
            if let Some(consensus) = &mut report.consensus {
                consensus.members = members(context);
            }
        }
        Ok(Response::new(report))
    }

    async fn compact(
        &self,
        request: Request<pb::CompactRequest>,
    ) -> Result<Response<pb::CompactResponse>, Status> {
        let pb::CompactRequest { revision, physical } = request.into_inner();
        let edge = self.edge()?;
        edge.propose(None, Command::Compact { revision }).await?;
        if physical && !edge.context.reclaim.wait(revision).await {
            return Err(Status::unavailable("metastore: core is stopping; try again later"));
        }
        let compacted_revision = self.board.compacted();
        Ok(Response::new(pb::CompactResponse { compacted_revision }))
    }

    async fn alarm(
        &self,
        request: Request<pb::AlarmRequest>,
    ) -> Result<Response<pb::AlarmResponse>, Status> {
        self.alarms.change(self.edge()?, request.into_inner()).await.map(Response::new)
    }

    async fn metrics(
        &self,
        _request: Request<pb::MetricsRequest>,
    ) -> Result<Response<pb::MetricsResponse>, Status> {
        let text = self.edge()?.context.metrics_text();
        Ok(Response::new(pb::MetricsResponse { text }))
    }

    async fn configure(
        &self,
        request: Request<pb::ConfigureRequest>,
    ) -> Result<Response<pb::ConfigureResponse>, Status> {
        let edge = self.edge()?;
        let pb::ConfigureRequest { settings, sidecar_version } = request.into_inner();
        let lines = settings.into_iter().map(|it| (it.name, it.text));
        let mut response = pb::ConfigureResponse::default();
        let sentences = |findings: &[Finding]| findings.iter().map(Finding::to_string).collect();
        match edge.reload_settings(Some(lines.collect())).await {
            Ok((change, warnings)) => {
                response.warnings = sentences(&warnings);
                response.warnings.extend(of_another_version(&sidecar_version));
                response.at_next_start = change.later.into_iter().map(str::to_owned).collect();
            }
            Err(mistakes) => response.mistakes = sentences(&mistakes),
        }
        let settings = edge.context.settings();
        let in_force = settings.effective.iter().filter(|it| it.variable.is_at_run_time());
        let setting = |it: &Effective| pb::Setting {
            name: it.variable.name.to_owned(),
            text: it.redacted().unwrap_or_default(),
        };
        response.in_force = in_force.map(setting).collect();
        Ok(Response::new(response))
    }

    async fn drain(
        &self,
        _request: Request<pb::DrainRequest>,
    ) -> Result<Response<pb::DrainResponse>, Status> {
        if self.board.phase() == Phase::Serving {
            self.board.show_phase(Phase::Draining);
        }
        Ok(Response::new(pb::DrainResponse {}))
    }
}
