//! Connects to another member. Each step has a timeout, and an error names the step that has
//! failed.

use std::error::Error;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use h2::Reason;
use http::Uri;
use hyper_util::rt::TokioIo;
use metastore_messages::cause;
use metastore_messages::peer::Introduction;
use metastore_messages::peer::peers_client::PeersClient;
use tokio::net::UnixStream;
use tokio::time::timeout;
use tonic::codegen::Service;
use tonic::transport::Channel;
use tonic::{Response, Status};

use super::protocol::WINDOW;
use crate::rpc::connect::{REFUSED, authority, open, shared_endpoint};
use crate::rpc::names::{DialError, DialFailure};
use crate::tls::{self, ConnectError as TlsError, Connection, Side, Socket};

/// The timeout for a call that the other member answers from memory.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// The interval of HTTP/2 pings, and also the time after which an unanswered ping closes the
/// connection. Raft notices a silent member earlier.
const PING_INTERVAL: Duration = Duration::from_secs(5);
/// The longest response to a single call, for example a part of a file.
const RESPONSE_BYTES_MAX: usize = 8 << 20;
const NOT_GRPC: &str = "the other side does not speak gRPC over HTTP/2; a proxy between members must \
    pass TCP or gRPC, and have a running member behind it";

/// Connects to the member at `url`.
pub async fn dial(url: &str) -> Result<PeersClient<Channel>, DialError> {
    dial_at(url, None).await.map(|dialled| dialled.client)
}

pub(crate) struct Dialled {
    pub client: PeersClient<Channel>,
    /// The address that was reached, or `None` for a Unix socket.
    pub address: Option<SocketAddr>,
}

/// Like [`dial`], but if `address` is given, connects to it instead of resolving the URL's host.
/// TLS still verifies the host name.
pub(crate) async fn dial_at(url: &str, address: Option<IpAddr>) -> Result<Dialled, DialError> {
    let reached = Arc::<OnceLock<SocketAddr>>::default();
    // The connector performs the TLS handshake, because tonic's own TLS cannot reload credentials.
    let connector = Connector {
        has_tls: url.starts_with("https://"),
        is_unix: url.starts_with("unix://"),
        address,
        reached: Arc::clone(&reached),
    };
    let authority = authority(url);
    // A host that crashes does not close its connections, so pings are needed to detect that.
    let endpoint = shared_endpoint(authority)
        .map_err(|error| cause::root(&error).to_string())?
        .initial_stream_window_size(WINDOW)
        .initial_connection_window_size(WINDOW)
        .http2_keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_INTERVAL)
        .keep_alive_while_idle(true);
    let channel = endpoint.connect_with_connector(connector).await;
    let channel = channel.map_err(|error| {
        let root = cause::root(&error);
        root.downcast_ref::<DialError>().cloned().unwrap_or_else(|| root.to_string().into())
    })?;
    let client = PeersClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX);
    Ok(Dialled { client, address: reached.get().copied() })
}

/// Connects to `url`, and exchanges introductions with the process there.
///
/// Every step has a timeout, but a slow name server can make the whole take 30 s. A caller may give
/// up earlier; its next attempt then finds the address already resolved.
pub async fn handshake(url: &str, own: Introduction) -> Result<Introduction, DialError> {
    let response = call_with_timeout(RESPONSE_TIMEOUT, dial(url).await?.meet(own)).await;
    response.map_err(|status| status.message().to_owned().into())
}

/// Waits at most `limit` for the response to a call. HTTP/2 pings do not bound the wait, because a
/// proxy, or a process whose disk hangs, still answers them.
pub async fn call_with_timeout<T>(
    limit: Duration,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, Status> {
    let response = timeout(limit, call).await.map_err(|_late| {
        Status::deadline_exceeded(format!(
            "the member accepts connections, but does not answer: timeout after {limit:?}"
        ))
    })?;
    response.map(Response::into_inner).map_err(with_cause)
}

/// Replaces tonic's generic text "transport error" with the root cause, and explains a response in
/// another protocol.
pub(crate) fn with_cause(status: Status) -> Status {
    if is_other_protocol(&status) {
        return Status::unavailable(NOT_GRPC);
    }
    match status.source() {
        Some(source) => Status::new(status.code(), cause::root(source).to_string()),
        None => status,
    }
}

/// Whether the response was not HTTP/2, or was the error page of a proxy that accepts HTTP/2 but
/// forwards HTTP/1.1. tonic reports such a page only as text.
fn is_other_protocol(status: &Status) -> bool {
    let error = cause::root(status).downcast_ref::<h2::Error>();
    // The text "HTTP/1.1" reads as the header of an oversized frame.
    let is_text = |it: &h2::Error| it.is_library() && it.reason() == Some(Reason::FRAME_SIZE_ERROR);
    let signs_of_page = ["invalid compression flag", "grpc-status header missing"];
    error.is_some_and(is_text) || signs_of_page.iter().any(|it| status.message().contains(it))
}

/// Opens the connections of a channel, including those after a reconnect.
struct Connector {
    has_tls: bool,
    is_unix: bool,
    address: Option<IpAddr>,
    /// The address of the first connection.
    reached: Arc<OnceLock<SocketAddr>>,
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Connection>;
    type Error = DialError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, DialError>> + Send>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), DialError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let has_tls = self.has_tls;
        let address = self.address;
        let reached = Arc::clone(&self.reached);
        if self.is_unix {
            return Box::pin(async move { Ok(TokioIo::new(connect_unix(&uri).await?)) });
        }
        Box::pin(async move {
            let socket = open(&uri, address).await?;
            reached.get_or_init(|| socket.address());
            start_tls_if_needed(&uri, socket, has_tls).await.map(TokioIo::new)
        })
    }
}

async fn start_tls_if_needed(
    uri: &Uri,
    socket: Socket,
    has_tls: bool,
) -> Result<Connection, DialError> {
    if !has_tls {
        return Ok(Connection::plain(socket));
    }
    let peer_tls = tls::port(Side::Peer).ok_or_else(|| {
        "the URL has https://, and this member has no files for TLS between members; set \
         METASTORE_PEER_CERT_FILE, METASTORE_PEER_KEY_FILE and METASTORE_PEER_TRUSTED_CA_FILE"
            .to_owned()
    })?;
    peer_tls.connect(uri.host().unwrap_or_default(), socket).await.map_err(|error| match error {
        TlsError::Handshake(_) => {
            DialError { failure: DialFailure::TlsHandshake, text: error.to_string() }
        }
        TlsError::Local(text) => text.into(),
    })
}

/// Connects to a Unix socket. The URI's authority is the socket's file name in the working
/// directory.
async fn connect_unix(uri: &Uri) -> Result<Connection, String> {
    match UnixStream::connect(uri.authority().map_or("", |it| it.as_str())).await {
        Ok(stream) => Ok(Connection::plain(Socket::unix(stream))),
        Err(error)
            if [ErrorKind::NotFound, ErrorKind::ConnectionRefused].contains(&error.kind()) =>
        {
            Err(REFUSED.to_owned())
        }
        Err(error) => Err(error.to_string()),
    }
}
