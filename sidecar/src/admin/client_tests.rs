//! Against a served admin API on a real Unix socket.

use std::future::pending;
use std::path::Path;

use metastore_messages::admin::RemoveMemberResponse;
use metastore_messages::admin::admin_server::{Admin, AdminServer};
use metastore_messages::admin::{
    CompactResponse, DrainRequest, DrainResponse, MetricsResponse, TimeMark,
};
use tempfile::TempDir;
use tokio::net::UnixListener;
use tokio::task::JoinHandle;
use tokio_stream::wrappers::UnixListenerStream;
use tonic::Request;
use tonic::transport::Server;

use super::*;
use crate::admin::fake_core::serving;

/// Compacts to the revision that the client asks for, and has one metric. Its observations differ.
#[derive(Clone, Copy)]
enum Core {
    Healthy,
    /// Never answers an observation.
    Hanging,
    /// Has the largest number of time marks.
    Old,
    /// Answers with more bytes than the client takes.
    TooLong,
}

#[tonic::async_trait]
impl Admin for Core {
    async fn observe(
        &self,
        _: Request<ObserveRequest>,
    ) -> Result<Response<ObserveResponse>, Status> {
        match self {
            Self::Healthy => Ok(Response::new(serving())),
            Self::Hanging => pending().await,
            Self::Old => Ok(Response::new(old())),
            Self::TooLong => {
                let warnings = vec!["w".repeat(OBSERVATION_MAX)];
                Ok(Response::new(ObserveResponse { warnings, ..serving() }))
            }
        }
    }

    async fn compact(
        &self,
        request: Request<CompactRequest>,
    ) -> Result<Response<CompactResponse>, Status> {
        let compacted_revision = request.into_inner().revision;
        if compacted_revision > 5000 {
            return Err(Status::out_of_range("a future revision"));
        }
        Ok(Response::new(CompactResponse { compacted_revision }))
    }

    async fn metrics(
        &self,
        _: Request<MetricsRequest>,
    ) -> Result<Response<MetricsResponse>, Status> {
        if let Self::TooLong = self {
            return Err(Status::internal("\u{1b}[2J\nmore".repeat(TEXT_MAX)));
        }
        Ok(Response::new(MetricsResponse { text: "a 1\n".to_owned() }))
    }

    async fn configure(
        &self,
        request: Request<ConfigureRequest>,
    ) -> Result<Response<ConfigureResponse>, Status> {
        let in_force = request.into_inner().settings;
        Ok(Response::new(ConfigureResponse { in_force, ..ConfigureResponse::default() }))
    }

    async fn scale(&self, _: Request<ScaleRequest>) -> Result<Response<ScaleResponse>, Status> {
        Err(Status::unimplemented("this fake is no pod"))
    }

    async fn remove_member(
        &self,
        _: Request<RemoveMemberRequest>,
    ) -> Result<Response<RemoveMemberResponse>, Status> {
        Err(Status::unimplemented("this fake is no pod"))
    }

    async fn set_root_password(
        &self,
        _request: Request<metastore_messages::admin::SetRootPasswordRequest>,
    ) -> Result<Response<metastore_messages::admin::SetRootPasswordResponse>, Status> {
        Err(Status::unimplemented("the sidecar sets no password"))
    }

    async fn drain(&self, _: Request<DrainRequest>) -> Result<Response<DrainResponse>, Status> {
        Err(Status::unimplemented("the tests do not drain"))
    }
}

fn old() -> ObserveResponse {
    let mut response = serving();
    let mark = TimeMark { unix_ms: i64::MAX, revision: i64::MAX };
    response.history.as_mut().unwrap().marks = vec![mark; 4097];
    response
}

/// Listens when it returns. Aborting the task ends it and all its connections.
fn serve(core: Core, socket: &Path) -> JoinHandle<()> {
    let connections = UnixListenerStream::new(UnixListener::bind(socket).unwrap());
    let served = Server::builder()
        .add_service(AdminServer::new(core))
        .serve_with_incoming_shutdown(connections, pending());
    tokio::spawn(async { served.await.unwrap() })
}

/// A directory with a socket path in it.
fn socket_in_temp_dir() -> (TempDir, PathBuf) {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("admin.sock");
    (directory, socket)
}

#[tokio::test]
async fn every_call_arrives() {
    let (_directory, socket) = socket_in_temp_dir();
    let task = serve(Core::Healthy, &socket);
    let client = SocketCore::new(socket);
    assert_eq!(client.observe(ObserveRequest::default()).await, Ok(serving()));
    assert_eq!(client.compact(4000).await, Ok(4000));
    assert_eq!(client.metrics().await, Ok("a 1\n".to_owned()));
    let settings = vec![Setting { name: "A".to_owned(), text: "1".to_owned() }];
    assert_eq!(client.configure(settings.clone()).await.unwrap().in_force, settings);
    let message = "a future revision".to_owned();
    let refused = CoreError::Refused { code: Code::OutOfRange, message };
    assert_eq!(client.compact(9000).await, Err(refused));
    task.abort();
}

#[tokio::test]
async fn a_socket_may_be_missing_at_start() {
    let (_directory, socket) = socket_in_temp_dir();
    let client = SocketCore::new(socket.clone());
    assert_eq!(client.observe(ObserveRequest::default()).await, Err(CoreError::Absent));
    assert_eq!(client.observe(ObserveRequest::default()).await, Err(CoreError::Absent));
    let task = serve(Core::Healthy, &socket);
    assert_eq!(client.observe(ObserveRequest::default()).await, Ok(serving()));
    task.abort();
}

#[tokio::test]
async fn the_end_of_a_connection_is_reported_without_a_call() {
    let (_directory, socket) = socket_in_temp_dir();
    let task = serve(Core::Healthy, &socket);
    let client = SocketCore::new(socket);
    assert_eq!(client.observe(ObserveRequest::default()).await, Ok(serving()));
    assert!(timeout(Duration::from_millis(50), client.disconnected()).await.is_err());
    task.abort();
    timeout(Duration::from_secs(10), client.disconnected()).await.unwrap();
    assert_eq!(client.observe(ObserveRequest::default()).await, Err(CoreError::Absent));
}

#[tokio::test]
async fn a_text_of_core_has_a_bound_and_forges_no_line() {
    let (_directory, socket) = socket_in_temp_dir();
    let task = serve(Core::TooLong, &socket);
    let client = SocketCore::new(socket);
    let refused = client.observe(ObserveRequest::default()).await.unwrap_err();
    assert!(matches!(refused, CoreError::Refused { code: Code::OutOfRange, .. }), "{refused}");
    let Err(CoreError::Refused { message, .. }) = client.metrics().await else { panic!() };
    assert!(message.starts_with("\\u{1b}[2J\\nmore\\u{1b}"), "{message}");
    assert_eq!(message.chars().count(), TEXT_MAX);
    task.abort();
}

#[tokio::test]
async fn the_largest_observation_arrives() {
    let (_directory, socket) = socket_in_temp_dir();
    let task = serve(Core::Old, &socket);
    assert_eq!(SocketCore::new(socket).observe(ObserveRequest::default()).await, Ok(old()));
    task.abort();
}

#[tokio::test]
async fn a_socket_file_without_a_process_means_absent() {
    let (_directory, socket) = socket_in_temp_dir();
    drop(UnixListener::bind(&socket).unwrap());
    let client = SocketCore::new(socket);
    assert_eq!(client.observe(ObserveRequest::default()).await, Err(CoreError::Absent));
}

#[tokio::test]
async fn a_file_that_is_no_socket_is_no_panic() {
    let (_directory, socket) = socket_in_temp_dir();
    std::fs::write(&socket, "").unwrap();
    let client = SocketCore::new(socket);
    assert!(client.observe(ObserveRequest::default()).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_core_that_hangs_is_silent_at_the_deadline() {
    let (_directory, socket) = socket_in_temp_dir();
    let task = serve(Core::Hanging, &socket);
    let client = SocketCore::new(socket);
    assert_eq!(
        client.observe(ObserveRequest::default()).await,
        Err(CoreError::Silent(IN_MEMORY_DEADLINE))
    );
    task.abort();
}

/// For a stopped process the kernel accepts connections, and nothing answers on them.
#[tokio::test(start_paused = true)]
async fn a_core_that_is_stopped_is_silent_at_the_deadline() {
    let (_directory, socket) = socket_in_temp_dir();
    let _listener = UnixListener::bind(&socket).unwrap();
    let client = SocketCore::new(socket);
    assert_eq!(
        client.observe(ObserveRequest::default()).await,
        Err(CoreError::Silent(IN_MEMORY_DEADLINE))
    );
    assert_eq!(client.metrics().await, Err(CoreError::Silent(METRICS_DEADLINE)));
}

#[tokio::test]
async fn a_restarted_core_is_found_again() {
    let (_directory, socket) = socket_in_temp_dir();
    let client = SocketCore::new(socket.clone());
    let stop = serve_apart(socket.clone());
    assert_eq!(client.observe(ObserveRequest::default()).await, Ok(serving()));
    stop();
    assert!(client.observe(ObserveRequest::default()).await.is_err());
    assert_eq!(client.observe(ObserveRequest::default()).await, Err(CoreError::Absent));

    std::fs::remove_file(&socket).unwrap();
    let stop = serve_apart(socket);
    assert_eq!(client.observe(ObserveRequest::default()).await, Ok(serving()));
    stop();
}

/// Serves on its own runtime. The returned function ends the runtime and with it the connections.
fn serve_apart(socket: PathBuf) -> impl FnOnce() {
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let (listening, listens) = std::sync::mpsc::sync_channel(1);
    let thread = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let _task = serve(Core::Healthy, &socket);
            listening.send(()).unwrap();
            stopped.await.unwrap_err();
        });
    });
    listens.recv().unwrap();
    move || {
        drop(stop);
        thread.join().unwrap();
    }
}
