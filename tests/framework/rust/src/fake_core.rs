//! A fake core: it answers on the admin socket as a test tells it to, also with states that a
//! test cannot produce in a real single member (no leader, a learner, another version).

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use metastore_messages::admin::admin_server::{Admin, AdminServer};
use metastore_messages::admin::{self as pb};
use parking_lot::Mutex;
use tokio::net::UnixListener;
use tokio::runtime::Runtime;
use tokio_stream::wrappers::UnixListenerStream;
use tonic::{Code, Request, Response, Status};

use crate::eventually::eventually;

/// How it answers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Behaviour {
    #[default]
    Responds,
    /// It accepts every request and never answers.
    Hangs,
    /// It answers every request with this code, as a core of another version might.
    Refuses(Code),
}

/// A request other than `Observe` and `Metrics`.
#[derive(Clone, Debug, PartialEq)]
pub enum Received {
    Compact(pb::CompactRequest),
    Configure(pb::ConfigureRequest),
    Drain,
}

/// Serves the admin socket of a directory from within the test, in place of a core process.
#[derive(Debug)]
pub struct FakeCore {
    state: Arc<Mutex<State>>,
    socket: PathBuf,
    /// A runtime of its own: when it ends, its connections end, as those of a process do.
    serving: Option<Runtime>,
}

#[derive(Debug)]
struct State {
    behaviour: Behaviour,
    reports: pb::ObserveResponse,
    metrics: String,
    received: Vec<Received>,
    /// The number of `Observe` requests.
    observed: u64,
}

impl FakeCore {
    /// Serves `admin.sock` in a directory, as a healthy core.
    pub fn start(directory: &Path) -> Self {
        let state = State {
            behaviour: Behaviour::Responds,
            reports: healthy(),
            metrics: String::new(),
            received: Vec::new(),
            observed: 0,
        };
        let socket = directory.join("admin.sock");
        let mut fake = Self { state: Arc::new(Mutex::new(state)), socket, serving: None };
        fake.appear();
        fake
    }

    /// It answers `Observe` with this from now on.
    pub fn reports(&self, observed: pb::ObserveResponse) {
        self.state.lock().reports = observed;
    }

    /// Changes its response to `Observe`.
    pub fn changes(&self, change: impl FnOnce(&mut pb::ObserveResponse)) {
        change(&mut self.state.lock().reports);
    }

    pub fn behaves(&self, behaviour: Behaviour) {
        self.state.lock().behaviour = behaviour;
    }

    pub fn metrics(&self, text: &str) {
        text.clone_into(&mut self.state.lock().metrics);
    }

    /// The requests since the last call.
    pub fn received(&self) -> Vec<Received> {
        std::mem::take(&mut self.state.lock().received)
    }

    /// How many `Observe` requests it has answered.
    pub fn observed(&self) -> u64 {
        self.state.lock().observed
    }

    /// Does what a process does when it dies: nothing listens on the socket, whose file remains.
    /// After the next [`Self::appear`] it has another boot id.
    pub async fn vanish(&mut self) {
        self.end();
        eventually("nothing listens", Duration::from_secs(10), async || {
            std::os::unix::net::UnixStream::connect(&self.socket).err()
        })
        .await;
        if let Some(process) = &mut self.state.lock().reports.process {
            process.boot_id += 1;
        }
    }

    fn end(&mut self) {
        if let Some(serving) = self.serving.take() {
            serving.shutdown_background();
        }
    }

    /// Does what a process does when it starts.
    pub fn appear(&mut self) {
        // The socket's file remains after `vanish`.
        drop(std::fs::remove_file(&self.socket));
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(1).enable_all().build().expect("a runtime");
        let inside = runtime.enter();
        let listener = UnixListener::bind(&self.socket).expect("a socket of the test's own");
        let service = AdminServer::new(Service(Arc::clone(&self.state)));
        let server = tonic::transport::Server::builder().add_service(service);
        runtime.spawn(async move {
            let served = server.serve_with_incoming(UnixListenerStream::new(listener)).await;
            served.expect("a fake serves until it is dropped");
        });
        drop(inside);
        self.serving = Some(runtime);
    }
}

impl Drop for FakeCore {
    fn drop(&mut self) {
        self.end();
    }
}

/// The response of a healthy leader.
pub fn healthy() -> pb::ObserveResponse {
    pb::ObserveResponse {
        process: Some(pb::Process {
            boot_id: 1,
            version: "0.0.0-fake".to_owned(),
            phase: pb::Phase::Serving.into(),
            pid: std::process::id(),
            ..pb::Process::default()
        }),
        consensus: Some(pb::Consensus {
            cluster_id: 1,
            member_id: 7,
            name: "fake".to_owned(),
            role: pb::Role::Leader.into(),
            term: 2,
            leader_id: 7,
            commit_index: 100,
            applied_index: 100,
            ..pb::Consensus::default()
        }),
        history: Some(pb::History { revision: 90, keys: 10, ..pb::History::default() }),
        disk: Some(pb::Disk { writable: true, ..pb::Disk::default() }),
        liveness: Some(pb::Liveness { local_read_ok: true, ..pb::Liveness::default() }),
        queues: Some(pb::Queues::default()),
        ..pb::ObserveResponse::default()
    }
}

struct Service(Arc<Mutex<State>>);

impl Service {
    /// Responds according to the current behaviour.
    async fn respond<T>(&self, make: impl FnOnce(&mut State) -> T) -> Result<Response<T>, Status> {
        let behaviour = self.0.lock().behaviour;
        match behaviour {
            Behaviour::Responds => Ok(Response::new(make(&mut self.0.lock()))),
            Behaviour::Hangs => {
                // Longer than any test: the caller gives up before.
                tokio::time::sleep(Duration::from_secs(600)).await;
                Err(Status::unavailable("the fake hung"))
            }
            Behaviour::Refuses(code) => Err(Status::new(code, "the fake refuses")),
        }
    }
}

#[tonic::async_trait]
impl Admin for Service {
    async fn observe(
        &self,
        _request: Request<pb::ObserveRequest>,
    ) -> Result<Response<pb::ObserveResponse>, Status> {
        self.respond(|state| {
            state.observed += 1;
            state.reports.clone()
        })
        .await
    }

    async fn compact(
        &self,
        request: Request<pb::CompactRequest>,
    ) -> Result<Response<pb::CompactResponse>, Status> {
        let request = request.into_inner();
        self.respond(|state| {
            state.received.push(Received::Compact(request));
            let history = state.reports.history.get_or_insert_default();
            history.compacted_revision = history.compacted_revision.max(request.revision);
            pb::CompactResponse { compacted_revision: history.compacted_revision }
        })
        .await
    }

    async fn metrics(
        &self,
        _request: Request<pb::MetricsRequest>,
    ) -> Result<Response<pb::MetricsResponse>, Status> {
        self.respond(|state| pb::MetricsResponse { text: state.metrics.clone() }).await
    }

    async fn configure(
        &self,
        request: Request<pb::ConfigureRequest>,
    ) -> Result<Response<pb::ConfigureResponse>, Status> {
        let request = request.into_inner();
        self.respond(|state| {
            state.received.push(Received::Configure(request));
            pb::ConfigureResponse::default()
        })
        .await
    }

    async fn scale(
        &self,
        _: Request<pb::ScaleRequest>,
    ) -> Result<Response<pb::ScaleResponse>, Status> {
        Err(Status::unimplemented("this fake is no pod"))
    }

    async fn remove_member(
        &self,
        _: Request<pb::RemoveMemberRequest>,
    ) -> Result<Response<pb::RemoveMemberResponse>, Status> {
        Err(Status::unimplemented("this fake is no pod"))
    }

    async fn set_root_password(
        &self,
        _request: Request<pb::SetRootPasswordRequest>,
    ) -> Result<Response<pb::SetRootPasswordResponse>, Status> {
        Err(Status::unimplemented("the sidecar sets no password"))
    }

    async fn drain(
        &self,
        _request: Request<pb::DrainRequest>,
    ) -> Result<Response<pb::DrainResponse>, Status> {
        self.respond(|state| {
            state.received.push(Received::Drain);
            if let Some(process) = &mut state.reports.process {
                process.set_phase(pb::Phase::Draining);
            }
            pb::DrainResponse::default()
        })
        .await
    }
}
