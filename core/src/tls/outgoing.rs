//! The client side of a TLS handshake. [`Outgoing`] connects to another cluster, with TLS files
//! that belong to neither of this member's ports. The ports use the same handshake to call members.

use std::sync::Arc;
use std::time::Duration;

use metastore_settings::{Finding, PortTlsSettings, TlsSettings};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::time::timeout;
use tokio_rustls::{TlsConnector, TlsStream};

use super::connection::{Connection, Socket};
use super::credentials::{Credentials, Files};
use super::reasons::reason;
use super::verifier::with_refusal;

pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub struct Outgoing(Arc<ClientConfig>);

impl Outgoing {
    /// Loads the files. If `files` names no trusted CAs, the system's CAs verify the server.
    pub fn load(files: &PortTlsSettings, settings: &TlsSettings) -> Result<Self, Box<Finding>> {
        let calls = true;
        let credentials = Credentials::new(&Files::read(files)?, files, settings, calls)?;
        Ok(Self(credentials.client))
    }

    /// The error says why the handshake has failed.
    pub async fn connect(&self, host: &str, socket: Socket) -> Result<Connection, String> {
        let stream = handshake(&self.0, server_name(host)?, socket).await;
        stream.map(Connection::tls).map_err(|error| reason(&error))
    }
}

/// Converts the host of a URL to the name for which the server's certificate must be valid.
pub(super) fn server_name(host: &str) -> Result<ServerName<'static>, String> {
    ServerName::try_from(host.trim_matches(['[', ']']).to_owned())
        .map_err(|_| "no certificate can be valid for the host of the URL".to_owned())
}

/// Performs the handshake within [`HANDSHAKE_TIMEOUT`]. If the server's certificate is refused, the
/// error gives the verifier's reason instead of the generic error of rustls.
pub(super) async fn handshake(
    config: &Arc<ClientConfig>,
    name: ServerName<'static>,
    socket: Socket,
) -> std::io::Result<TlsStream<Socket>> {
    let connecting = with_refusal(TlsConnector::from(Arc::clone(config)).connect(name, socket));
    let (stream, refusal) = timeout(HANDSHAKE_TIMEOUT, connecting).await?;
    Ok(stream.map_err(|error| refusal.unwrap_or(error))?.into())
}
