//! Opens one connection to a member of the source.

use std::future::{Ready, ready};
use std::sync::Arc;
use std::task::{Context, Poll};

use http::Uri;
use hyper_util::rt::TokioIo;
use metastore_domain::follow::catch_up::SEGMENTS_MAX;
use metastore_settings::{Login, PortTlsSettings, Settings, TlsSettings};
use tokio::time::timeout;
use tonic::codegen::Service;
use tonic::transport::Channel;

use super::error::SourceError;
use super::watchdog::{Activity, HANG_TIMEOUT, Monitored, Watchdog};
use crate::api::transport::dial;
use crate::tls::{Connection, Outgoing};

/// The unread bytes of one stream, and so the bytes in flight.
const STREAM_WINDOW: u32 = 1 << 20;
/// The connection's window is that of this many streams, so that streams which are not read never
/// block the others.
const STREAMS_MAX: u32 = SEGMENTS_MAX as u32 + 8;

/// How core identifies itself to the source, and verifies the source.
#[derive(Debug, Clone)]
pub struct Access {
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

/// The channel never connects again: the next process at the URL may contain other data. The files
/// of TLS are read for each connection.
pub(super) async fn connect(
    url: &str,
    access: &Access,
) -> Result<(Channel, Watchdog), SourceError> {
    let outgoing = url.starts_with("https://").then(|| Outgoing::load(&access.files, &access.tls));
    let outgoing = outgoing.transpose().map_err(|it| SourceError::Refused(it.to_string()))?;
    // tonic would make a handshake of its own for `https`, and refuses chains that etcd accepts.
    let endpoint = dial::shared_endpoint(dial::authority(url))
        .map_err(|error| SourceError::of_connection(url, &error))?
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(STREAMS_MAX * STREAM_WINDOW);
    let socket = dial::open(endpoint.uri(), None).await.map_err(|why| {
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
    let channel = endpoint.connect_with_connector(Once(Some(connection))).await;
    let channel = channel.map_err(|error| SourceError::of_connection(url, &error))?;
    Ok((channel.clone(), Watchdog::start(channel, activity)))
}

/// The connection had ended before the call, so nothing was sent.
#[derive(Debug, thiserror::Error)]
#[error("it has closed the connection")]
struct Closed;

/// A connector with one connection.
struct Once(Option<Monitored>);

impl Service<Uri> for Once {
    type Response = TokioIo<Monitored>;
    type Error = Closed;
    type Future = Ready<Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _uri: Uri) -> Self::Future {
        ready(self.0.take().map(TokioIo::new).ok_or(Closed))
    }
}
