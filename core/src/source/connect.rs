//! Opens one connection to a member of the source, which is the cluster that a restore copies or
//! that a standby follows. A watchdog closes the connection if the member hangs.

use std::future::Ready;
use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::task::AtomicWaker;
use http::Uri;
use hyper_util::rt::TokioIo;
use metastore_domain::standby::catch_up::SEGMENTS_MAX;
use metastore_messages::health::HealthCheckRequest;
use metastore_messages::health::health_client::HealthClient;
use metastore_settings::{Login, PortTlsSettings, Settings, TlsSettings};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tonic::Status;
use tonic::codegen::Service;
use tonic::transport::Channel;

use super::error::SourceError;
use crate::rpc::connect;
use crate::tls::{Connection, Outgoing};

/// The HTTP/2 window of one stream. It limits the bytes that are in flight or unread.
const STREAM_WINDOW: u32 = 1 << 20;
/// The connection's window is as large as the windows of this many streams together, so that unread
/// streams never block the others.
const STREAMS_MAX: u32 = SEGMENTS_MAX as u32 + OTHER_STREAMS;
/// The allowance for streams besides the `SEGMENTS_MAX` watches with which a standby catches up.
const OTHER_STREAMS: u32 = 8;

/// How core identifies itself to the source, and verifies the source.
#[derive(Debug, Clone)]
pub struct Access {
    /// The certificate, its key, and the trusted authorities.
    pub files: PortTlsSettings,
    pub login: Option<Login>,
    /// The versions of TLS, and the cipher suites.
    tls: TlsSettings,
}

impl Access {
    pub fn of(settings: &Settings) -> Self {
        let follow = &settings.follow;
        Self { files: follow.tls.clone(), login: follow.login.clone(), tls: settings.tls.clone() }
    }
}

/// Connects to `url`. The channel never reconnects, because the next process at that URL may have
/// other data. The TLS files are read again for each connection.
pub(super) async fn connect(
    url: &str,
    access: &Access,
) -> Result<(Channel, Watchdog), SourceError> {
    let outgoing = if url.starts_with("https://") {
        let loaded = Outgoing::load(&access.files, &access.tls);
        Some(loaded.map_err(|error| SourceError::Refused(error.to_string()))?)
    } else {
        None
    };
    // The TLS handshake is made here and not by tonic, which refuses certificate chains that etcd
    // accepts.
    let endpoint = connect::shared_endpoint(connect::authority(url))
        .map_err(|error| SourceError::of_connection(url, &error))?
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(STREAMS_MAX * STREAM_WINDOW);
    let socket = connect::open(endpoint.uri(), None).await.map_err(|why| {
        SourceError::Unavailable(format!("cannot connect to the source {url}: {why}"))
    })?;
    let connection = match outgoing {
        Some(tls) => {
            let handshake = tls.connect(endpoint.uri().host().unwrap_or_default(), socket);
            timeout(HANG_TIMEOUT, handshake).await.map_err(|_late| SourceError::silent(url))?
        }
        None => Ok(Connection::plain(socket)),
    };
    let connection = connection.map_err(|why| {
        SourceError::Unavailable(format!(
            "the TLS handshake with the source {url} has failed: {why}; check the certificates, and \
             whether the port requires http://"
        ))
    })?;
    let activity = Arc::<Activity>::default();
    let connection = Monitored { connection, activity: Arc::clone(&activity) };
    let channel = endpoint.connect_with_connector(SingleConnector(Some(connection))).await;
    let channel = channel.map_err(|error| SourceError::of_connection(url, &error))?;
    Ok((channel.clone(), Watchdog::start(channel, activity)))
}

/// The connection had ended before the call, so nothing was sent.
#[derive(Debug, thiserror::Error)]
#[error("it has closed the connection")]
struct Closed;

/// A connector that hands out its one connection, and fails every later attempt to connect.
struct SingleConnector(Option<Monitored>);

impl Service<Uri> for SingleConnector {
    type Response = TokioIo<Monitored>;
    type Error = Closed;
    type Future = Ready<Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _uri: Uri) -> Self::Future {
        std::future::ready(self.0.take().map(TokioIo::new).ok_or(Closed))
    }
}

/// The watchdog sends a probe when it has received no byte for this time.
const QUIET: Duration = Duration::from_secs(1);
/// The watchdog closes the connection if no byte arrives within this time after the probe. A TLS
/// handshake has the same timeout.
const HANG_TIMEOUT: Duration = Duration::from_secs(3);
/// The watchdog counts ticks instead of reading the clock, so that a pause of this process does not
/// look like a hang of the member.
const TICK: Duration = Duration::from_millis(250);

/// Closes the connection to a member that hangs, which ends every call and stream on it. The
/// watchdog stops when it is dropped.
///
/// HTTP/2's pings are too slow for this: etcd closes a connection that pings more often than every
/// 5 seconds. So the watchdog makes a call when the connection is quiet. Any byte counts as a sign
/// of life, so neither a slow call nor a long download is mistaken for a hang.
#[derive(Debug)]
pub(super) struct Watchdog {
    _task: JoinSet<()>,
}

/// What the watchdog and its connection share.
#[derive(Debug, Default)]
pub(super) struct Activity {
    has_read: AtomicBool,
    is_closed: AtomicBool,
    /// Wakes the task that reads and writes the connection.
    waker: AtomicWaker,
}

/// A connection that reports its reads to the watchdog, and fails once the watchdog has closed it.
pub(super) struct Monitored {
    pub connection: Connection,
    pub activity: Arc<Activity>,
}

impl Watchdog {
    pub(super) fn start(channel: Channel, activity: Arc<Activity>) -> Self {
        Self { _task: JoinSet::from_iter([close_when_silent(channel, activity)]) }
    }
}

async fn close_when_silent(channel: Channel, activity: Arc<Activity>) {
    let mut silence = Duration::ZERO;
    let mut probes = JoinSet::new();
    while silence < QUIET + HANG_TIMEOUT {
        sleep(TICK).await;
        let has_read = activity.has_read.swap(false, Ordering::Relaxed);
        silence = if has_read { Duration::ZERO } else { silence + TICK };
        // Probe once in each period of silence. The response matters only as received bytes.
        if silence == QUIET {
            probes.shutdown().await;
            probes.spawn(probe(channel.clone()));
        }
    }
    activity.is_closed.store(true, Ordering::SeqCst);
    activity.waker.wake();
}

/// A call that requires neither a login nor a quorum.
pub(super) async fn probe(channel: Channel) -> Result<(), Status> {
    HealthClient::new(channel).check(HealthCheckRequest::default()).await.map(drop)
}

impl Monitored {
    /// Returns the connection unless the watchdog has closed it, and registers the task to be woken
    /// when the watchdog does.
    fn check_open(&mut self, context: &Context<'_>) -> io::Result<Pin<&mut Connection>> {
        self.activity.waker.register(context.waker());
        if self.activity.is_closed.load(Ordering::SeqCst) {
            return Err(ErrorKind::TimedOut.into());
        }
        Ok(Pin::new(&mut self.connection))
    }
}

impl AsyncRead for Monitored {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.check_open(context)?.poll_read(context, buffer))?;
        self.activity.has_read.store(true, Ordering::Relaxed);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Monitored {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.check_open(context)?.poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check_open(context)?.poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check_open(context)?.poll_shutdown(context)
    }
}
