//! The service `Admin`, which core serves on a Unix socket to its sidecar and to local commands.

use std::sync::{Arc, OnceLock};

use metastore_domain::Command;
use metastore_domain::auth::ROOT;
use metastore_domain::command::{AuthChange, PasswordHash};
use metastore_messages::{FROM_COMMAND, admin as pb};
use metastore_settings::{Effective, Finding};
use pb::admin_server::Admin;
use tonic::{Request, Response, Status};

use super::observe::{Process, observe};
use super::pod::{self, drain};
use super::reports::{self, members, wrong_peer_url};
use super::requests::Requests;
use super::stopping;
use crate::api::auth::audit::{self, Actor};
use crate::api::auth::passwords;
use crate::api::status;
use crate::api::worker::context::Context;
use crate::api::worker::proposals::AS_MEMBER;
use crate::api::worker::state::Worker;
use crate::clock;
use crate::replica::MemberStatus;

/// How many of the largest key prefixes `observe` reports. The number is small because clients
/// choose the prefixes, and the sidecar refuses a response of more than 256 KiB.
const PREFIXES_OBSERVED: usize = 10;
const NO_READ_YET: &str = "no linearizable read has completed since the start";

/// Answers `observe` from the start of the process. Methods that need the store are refused until
/// it is open.
#[derive(Debug, Clone)]
pub struct AdminService {
    pub(super) status: Arc<MemberStatus>,
    name: String,
    process: Arc<OnceLock<Process>>,
    worker: Arc<OnceLock<Arc<Worker>>>,
    requests: Arc<Requests>,
}

impl AdminService {
    pub fn new(status: Arc<MemberStatus>, name: String) -> Self {
        Self {
            status,
            name,
            process: Arc::default(),
            worker: Arc::default(),
            requests: Arc::default(),
        }
    }

    /// Sets the identity of this process, once it has been read from the data directory.
    pub fn set_identity(&self, process: Process) {
        // Called once, at the start.
        drop(self.process.set(process));
    }

    /// Connects the service with the store, once that is open.
    pub fn connect(&self, worker: Arc<Worker>) {
        drop(self.worker.set(worker));
    }

    pub(super) fn worker(&self) -> Result<&Arc<Worker>, Status> {
        let text = "metastore: the store is not open yet; try again later";
        self.worker.get().ok_or_else(|| Status::unavailable(text))
    }

    /// Adds the parts of the report that are available only when the store is open.
    fn complete_report(&self, context: &Context, now_ms: i64, report: &mut pb::ObserveResponse) {
        reports::add_clients(context, report);
        report.usage = context.public_usage().map(|it| it.heaviest(PREFIXES_OBSERVED));
        report.queues.get_or_insert_default().leases = Some(context.replica.leases.count() as u64);
        report.quotas = context.public_quotas();
        report.standby = context.standby_report();
        let compaction = context.settings().sidecar.compaction.clone();
        report.keeps_all_history = compaction.keeps_all_history();
        report.warnings.extend(wrong_peer_url(context));
        report.warnings.extend(reports::unknown_priority_names(context));
        report.warnings.extend(context.peer_port_warning().map(str::to_owned));
        report.warnings.extend(context.readiness.refusal_warning().map(str::to_owned));
        let data_dir = context.settings().member.absolute_data_dir();
        report.data_dir = data_dir.to_string_lossy().into_owned();
        report.requests = Some(self.requests.report(&context.telemetry.metrics, now_ms));
        if let Some(consensus) = &mut report.consensus {
            self.complete_consensus_report(context, now_ms, consensus);
        }
    }

    /// Adds the members of the cluster, and this member's ability to stop, read and accept clients.
    fn complete_consensus_report(
        &self,
        context: &Context,
        now_ms: i64,
        consensus: &mut pb::Consensus,
    ) {
        consensus.members = members(context);
        consensus.stop_check = Some(stopping::check(context, now_ms));
        // The backoff between voluntary leadership transfers remembers the newest one.
        consensus.voluntary_transfer = context.peers.backoff.to_wire(now_ms).last;
        let has_caught_up = self.status.state().has_caught_up;
        consensus.read_failure = match context.read_failure() {
            Some(why) => why,
            None if has_caught_up => String::new(),
            None => NO_READ_YET.to_owned(),
        };
        consensus.accept_failure = context.readiness.accept_failure().unwrap_or_default();
    }
}

/// Returns the placeholder identity that is reported until the data directory has been read.
fn unknown_process(name: &str) -> Process {
    Process { boot: 0, name: name.to_owned(), cluster_id: 0, member_id: 0 }
}

/// A warning for the sidecar's page if the versions of core and the sidecar differ. The sidecar
/// passes on only the variables that its own version knows.
fn version_mismatch(sidecar: &str) -> Option<String> {
    let own = env!("CARGO_PKG_VERSION");
    let sentence = format!(
        "core has version {own} and the sidecar {sidecar}: settings that only core knows have no effect; use \
         images of the same version"
    );
    (sidecar != own).then_some(sentence)
}

#[tonic::async_trait]
impl Admin for AdminService {
    async fn observe(
        &self,
        request: Request<pb::ObserveRequest>,
    ) -> Result<Response<pb::ObserveResponse>, Status> {
        // A local command such as `probe` marks its calls, so that it is not mistaken for a
        // sidecar.
        if !request.metadata().contains_key(FROM_COMMAND) {
            self.status.sidecar.note_call(request.into_inner());
        }
        let now_ms = clock::monotonic_ms();
        self.status.set_admin_called_at(now_ms);
        let process = self.process.get().cloned().unwrap_or_else(|| unknown_process(&self.name));
        let context = self.worker.get().map(|worker| &worker.context);
        let physical_bytes = context.map_or(0, |context| context.replica.quota.physical_bytes());
        let waiting_proposals = context.map_or(0, |context| context.replica.inbox.waiting());
        let mut report = observe(&self.status, &process, physical_bytes, waiting_proposals);
        if let Some(context) = context {
            self.complete_report(context, now_ms, &mut report);
        }
        Ok(Response::new(report))
    }

    async fn compact(
        &self,
        request: Request<pb::CompactRequest>,
    ) -> Result<Response<pb::CompactResponse>, Status> {
        let pb::CompactRequest { revision, physical } = request.into_inner();
        let worker = self.worker()?;
        worker.propose(Command::Compact { revision }, AS_MEMBER).await?;
        if physical {
            let is_still_running = worker.context.replica.reclaim.wait(revision).await;
            if !is_still_running {
                return Err(Status::unavailable("metastore: core is stopping; try again later"));
            }
        }
        let compacted_revision = self.status.compacted();
        Ok(Response::new(pb::CompactResponse { compacted_revision }))
    }

    async fn metrics(
        &self,
        _request: Request<pb::MetricsRequest>,
    ) -> Result<Response<pb::MetricsResponse>, Status> {
        let text = self.worker()?.context.metrics_text();
        Ok(Response::new(pb::MetricsResponse { text }))
    }

    /// Applies the settings that the sidecar sends. Returns the errors or warnings about them, and
    /// the values in force of all settings that can change at run time.
    async fn configure(
        &self,
        request: Request<pb::ConfigureRequest>,
    ) -> Result<Response<pb::ConfigureResponse>, Status> {
        let worker = self.worker()?;
        self.status.sidecar.note_settings();
        let pb::ConfigureRequest { settings, sidecar_version } = request.into_inner();
        let assignments = settings.into_iter().map(|it| (it.name, it.text));
        let mut response = pb::ConfigureResponse::default();
        let sentences =
            |findings: &[Finding]| findings.iter().map(Finding::to_public_string).collect();
        match worker.reload_settings(Some(assignments.collect())).await {
            Ok((change, warnings)) => {
                response.warnings = sentences(&warnings);
                response.warnings.extend(version_mismatch(&sidecar_version));
                response.at_next_start = change.later.into_iter().map(str::to_owned).collect();
            }
            Err(errors) => response.mistakes = sentences(&errors),
        }
        let settings = worker.context.settings();
        let effective = settings.effective.iter().filter(|it| it.variable.is_reloadable());
        let setting = |effective: &Effective| pb::Setting {
            name: effective.variable.name.to_owned(),
            text: effective.redacted().unwrap_or_default(),
        };
        response.in_force = effective.map(setting).collect();
        Ok(Response::new(response))
    }

    async fn scale(
        &self,
        request: Request<pb::ScaleRequest>,
    ) -> Result<Response<pb::ScaleResponse>, Status> {
        self.status.set_admin_called_at(clock::monotonic_ms());
        let context = self.worker.get().map(|worker| &*worker.context);
        Ok(Response::new(pod::scale(&self.status, context, request.get_ref())))
    }

    async fn remove_member(
        &self,
        request: Request<pb::RemoveMemberRequest>,
    ) -> Result<Response<pb::RemoveMemberResponse>, Status> {
        pod::remove_member(self.worker()?, request.get_ref().id).await.map(Response::new)
    }

    async fn set_root_password(
        &self,
        request: Request<pb::SetRootPasswordRequest>,
    ) -> Result<Response<pb::SetRootPasswordResponse>, Status> {
        let hash = request.into_inner().hash;
        if !passwords::is_hash(&hash) {
            return Err(status::NOT_A_HASH.into());
        }
        let worker = self.worker()?;
        worker.linearize().await?;
        if self.status.auth().user(ROOT).is_none() {
            let text = "there is no user root, so auth is off; add it: etcdctl user add root";
            return Err(Status::failed_precondition(text));
        }
        let change = AuthChange::ResetRoot { password: PasswordHash(hash) };
        let audit_line = Actor::local("SetRootPassword").begin_change(audit::subject(&change));
        audit_line.finish(worker.propose(Command::Auth(change), AS_MEMBER).await)?;
        Ok(Response::new(pb::SetRootPasswordResponse {}))
    }

    async fn drain(
        &self,
        request: Request<pb::DrainRequest>,
    ) -> Result<Response<pb::DrainResponse>, Status> {
        let context = self.worker.get().map(|worker| &*worker.context);
        Ok(Response::new(drain(&self.status, context, request.get_ref())))
    }
}
