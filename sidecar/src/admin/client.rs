//! The client of core's admin socket, and the trait through which the sidecar uses it.
//!
//! Each call has a deadline. If the socket does not exist yet, or core has restarted, the next call
//! connects again. The kernel closes the sockets of a process that exits, so the sidecar notices
//! core's exit without making a call.

use std::error::Error;
use std::future::{Future, pending};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use metastore_messages::FROM_COMMAND;
use metastore_messages::admin::admin_client::AdminClient;
use metastore_messages::admin::first_start_client::FirstStartClient;
use metastore_messages::admin::{
    CompactRequest, ConfigureRequest, ConfigureResponse, MetricsRequest, ObjectRequest,
    ObserveRequest, ObserveResponse, RemoveMemberRequest, ScaleRequest, ScaleResponse, Setting,
};
use metastore_messages::cause::{nothing_listens, root};
use metastore_messages::socket_path;
use metastore_settings::escape_unprintable;
use thiserror::Error as ThisError;
use tokio::io::{AsyncWriteExt, DuplexStream, copy, duplex, split};
use tokio::net::UnixStream;
use tokio::sync::Notify;
use tokio::time::timeout;
use tonic::metadata::MetadataValue;
use tonic::transport::{Channel, Endpoint, Uri};
use tonic::{Code, Response, Status};
use tower::service_fn;

/// 1 s is enough, because core answers `Observe` and `Scale` from memory.
const IN_MEMORY_DEADLINE: Duration = Duration::from_secs(1);
const METRICS_DEADLINE: Duration = Duration::from_secs(2);
/// A compaction goes through consensus, and core applies it before it answers.
const COMPACT_DEADLINE: Duration = Duration::from_secs(30);
/// A new quota may end an alarm, which goes through consensus.
const CONFIGURE_DEADLINE: Duration = Duration::from_secs(10);
/// A removal may wait for an election.
const REMOVE_DEADLINE: Duration = Duration::from_secs(10);
/// If a ping gets no response, the connection is closed and opened again, because a new process may
/// be listening on the socket by then. The interval plus the timeout is far shorter than the
/// silence after which the liveness probe fails.
const PING_INTERVAL: Duration = Duration::from_secs(3);
const PING_TIMEOUT: Duration = Duration::from_secs(3);
/// The largest response in bytes; metrics are the largest.
const RESPONSE_MAX: usize = 16 << 20;
/// The largest response to `Observe`, in bytes: three times the size of the longest list of time
/// marks, which record the revision at points in time. The limit is low because the responses to
/// probes quote text from that response.
const OBSERVATION_MAX: usize = 256 << 10;
/// The text of an error is cut after 1,000 characters.
const TEXT_MAX: usize = 1000;
/// The size of the buffer between the socket and the gRPC client, in bytes.
const PIPE_BYTES: usize = 64 << 10;

/// The calls that the sidecar makes.
pub trait CoreClient: Send + Sync + 'static {
    /// Core's present state.
    fn observe(
        &self,
        request: ObserveRequest,
    ) -> impl Future<Output = Result<ObserveResponse, CoreError>> + Send;
    /// Makes history before this revision unreadable. Returns the compacted revision afterwards.
    fn compact(&self, revision: i64) -> impl Future<Output = Result<i64, CoreError>> + Send;
    /// Asks core to apply these settings. The response says whether it did.
    fn configure(
        &self,
        settings: Vec<Setting>,
    ) -> impl Future<Output = Result<ConfigureResponse, CoreError>> + Send;
    /// Core's metrics in the Prometheus text format.
    fn metrics(&self) -> impl Future<Output = Result<String, CoreError>> + Send;
    /// Returns when a connection has ended since this method last returned.
    fn disconnected(&self) -> impl Future<Output = ()> + Send;
}

/// Why a call has no response.
#[derive(Clone, Debug, PartialEq, Eq, ThisError)]
pub enum CoreError {
    #[error("core is not running: nothing listens on the admin socket")]
    Absent,
    #[error("no response within {0:?}")]
    Silent(Duration),
    /// The connection failed.
    #[error("admin socket: {0}")]
    Broken(String),
    /// Core answered with an error.
    #[error("core refused: {message} ({code:?})")]
    Refused { code: Code, message: String },
}

/// The client of core's admin socket.
pub struct SocketCore {
    channel: Channel,
    client: AdminClient<Channel>,
    disconnected: Arc<Notify>,
}

impl SocketCore {
    /// Does not connect; the first call does. Must be called inside a tokio runtime.
    pub fn new(socket: PathBuf) -> Self {
        let socket = Arc::new(socket);
        let disconnected = Arc::new(Notify::new());
        let for_relays = Arc::clone(&disconnected);
        let connect = service_fn(move |_: Uri| {
            let socket = Arc::clone(&socket);
            let disconnected = Arc::clone(&for_relays);
            async move {
                let stream = socket_path::connect(&socket).await?;
                // tonic gets one end of a pipe in place of the socket; `relay` explains why.
                let (tonic_end, relay_end) = duplex(PIPE_BYTES);
                tokio::spawn(relay(stream, relay_end, disconnected));
                Ok::<_, io::Error>(TokioIo::new(tonic_end))
            }
        });
        // HTTP/2 needs a host name. Nothing resolves this one.
        let endpoint = Endpoint::from_static("http://core.invalid")
            .http2_keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT)
            .keep_alive_while_idle(true);
        let channel = endpoint.connect_with_connector_lazy(connect);
        let client = AdminClient::new(channel.clone()).max_decoding_message_size(RESPONSE_MAX);
        Self { channel, client, disconnected }
    }

    /// The connection, for core's other services.
    pub fn channel(&self) -> Channel {
        self.channel.clone()
    }

    /// Core's present state, for a command-line tool or another secondary caller. The request is
    /// marked, so that core does not take it as a sign that its sidecar is running.
    pub async fn look(&self) -> Result<ObserveResponse, CoreError> {
        let mut request = tonic::Request::new(ObserveRequest::default());
        request.metadata_mut().insert(FROM_COMMAND, MetadataValue::from_static("look"));
        self.call_observe(request).await
    }

    async fn call_observe(
        &self,
        request: tonic::Request<ObserveRequest>,
    ) -> Result<ObserveResponse, CoreError> {
        let mut client = self.client.clone().max_decoding_message_size(OBSERVATION_MAX);
        within(IN_MEMORY_DEADLINE, client.observe(request)).await
    }

    /// Tells core how many pods its StatefulSet wants, and returns what the sidecar needs to decide
    /// on the members.
    pub async fn scale(&self, request: ScaleRequest) -> Result<ScaleResponse, CoreError> {
        within(IN_MEMORY_DEADLINE, self.client.clone().scale(request)).await
    }

    /// Tells core why it must not create an empty store; an empty text allows one. Returns whether
    /// core wants a search for an earlier store.
    pub async fn object(&self, objection: String) -> Result<bool, CoreError> {
        let mut client = FirstStartClient::new(self.channel());
        let response = within(IN_MEMORY_DEADLINE, client.object(ObjectRequest { objection })).await;
        response.map(|it| it.wants_evidence)
    }

    pub async fn remove_member(&self, id: u64) -> Result<(), CoreError> {
        let request = RemoveMemberRequest { id };
        within(REMOVE_DEADLINE, self.client.clone().remove_member(request)).await.map(drop)
    }
}

/// Copies bytes between core's socket and the gRPC client, and notifies `disconnected` when the
/// connection closes. tonic's client does not report a closed connection.
async fn relay(core: UnixStream, client: DuplexStream, disconnected: Arc<Notify>) {
    let (mut from_core, mut to_core) = core.into_split();
    let (mut from_client, mut to_client) = split(client);
    // When core closes the socket, this passes the end of the stream on and then never completes.
    // The relay thus ends only after the gRPC client has closed its side. Otherwise, a call that
    // follows the notification could still use the old connection.
    let relay_responses = async {
        drop(copy(&mut from_core, &mut to_client).await);
        drop(to_client.shutdown().await);
        pending::<()>().await;
    };
    tokio::select! {
        () = relay_responses => {}
        _ = copy(&mut from_client, &mut to_core) => {}
    }
    disconnected.notify_one();
}

impl CoreClient for SocketCore {
    async fn observe(&self, request: ObserveRequest) -> Result<ObserveResponse, CoreError> {
        self.call_observe(tonic::Request::new(request)).await
    }

    async fn compact(&self, revision: i64) -> Result<i64, CoreError> {
        let mut client = self.client.clone();
        let request = CompactRequest { revision, physical: false };
        let response = within(COMPACT_DEADLINE, client.compact(request)).await?;
        Ok(response.compacted_revision)
    }

    async fn configure(&self, settings: Vec<Setting>) -> Result<ConfigureResponse, CoreError> {
        let mut client = self.client.clone();
        let sidecar_version = env!("CARGO_PKG_VERSION").to_owned();
        let request = ConfigureRequest { settings, sidecar_version };
        within(CONFIGURE_DEADLINE, client.configure(request)).await
    }

    async fn metrics(&self) -> Result<String, CoreError> {
        let mut client = self.client.clone();
        Ok(within(METRICS_DEADLINE, client.metrics(MetricsRequest {})).await?.text)
    }

    async fn disconnected(&self) {
        self.disconnected.notified().await;
    }
}

/// Awaits a gRPC call for at most `deadline`.
pub(crate) async fn within<T>(
    deadline: Duration,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, CoreError> {
    match timeout(deadline, call).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(status.into()),
        Err(_) => Err(CoreError::Silent(deadline)),
    }
}

impl From<Status> for CoreError {
    /// A status that core sent has no source error; a status from a transport failure has a source.
    fn from(status: Status) -> Self {
        let Some(source) = status.source() else {
            return Self::Refused { code: status.code(), message: printable(status.message()) };
        };
        match nothing_listens(source) {
            Some(_) => Self::Absent,
            None => Self::Broken(printable(&root(source).to_string())),
        }
    }
}

/// A text that is safe in a log, on the page and in the reason of a probe.
fn printable(text: &str) -> String {
    escape_unprintable(text).chars().take(TEXT_MAX).collect()
}

#[cfg(test)]
#[path = "client_tests.rs"]
mod tests;
