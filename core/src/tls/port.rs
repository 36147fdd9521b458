//! TLS on one port: the credentials in use, the handshakes that use them, and the open connections,
//! which are ended if a reload of the credentials makes their certificates untrusted.
//!
//! The ports are global, and are installed once, before the first connection. They cannot be part
//! of the context for requests, because a member calls other members and reports its state before
//! it has data and that context.

use std::collections::HashMap;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use rustls::pki_types::UnixTime;
use tokio::runtime::Handle;
use tokio_rustls::{StartHandshake, TlsStream};

use super::address::AddressCheck;
use super::connection::{Connection, Socket, Verified};
use super::credentials::{Credentials, Expiry};
use super::outgoing;
use super::reasons::reason;
use super::verifier::with_refusal;
use super::x509::{Certificate, Role};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    Client,
    Peer,
}

impl Side {
    pub const ALL: [Self; 2] = [Self::Client, Self::Peer];

    /// The port's name in metrics and logs.
    pub fn name(self) -> &'static str {
        match self {
            Self::Client => "client",
            Self::Peer => "peer",
        }
    }
}

#[derive(Debug)]
pub struct Port {
    pub side: Side,
    /// The runtime of the thread that performs this port's handshakes.
    pub runtime: Handle,
    pub handshake_failures: AtomicU64,
    pub(super) credentials: ArcSwap<Credentials>,
    pub(super) reload_failure: Mutex<Option<String>>,
    /// Whether the CommonName in a caller's certificate is its user name.
    pub(super) common_name_is_user: bool,
    /// If set, a caller must connect from an address that its certificate names.
    pub(super) addresses: Option<AddressCheck>,
    /// If set, the certificate of a called member must be valid for this name instead of its host.
    pub(super) server_name: Option<String>,
    /// The certificates of the connections. Entries of closed connections are removed when the
    /// vector is full, so its length is at most twice the peak number of open connections.
    pub(super) verified: Mutex<Vec<Weak<Verified>>>,
}

#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    #[error("the TLS handshake has failed: {0}")]
    Handshake(String),
    /// A failure in this process, such as an invalid host name.
    #[error("{0}")]
    Local(String),
}

impl Port {
    pub const HANDSHAKE_TIMEOUT: Duration = outgoing::HANDSHAKE_TIMEOUT;

    pub fn expiries(&self) -> Vec<Expiry> {
        self.credentials.load().expiries.clone()
    }

    /// Why the last reload of the files has failed. `None` if the files on the disk are in use.
    pub fn reload_failure(&self) -> Option<String> {
        self.reload_failure.lock().clone()
    }

    pub fn can_serve(&self) -> bool {
        self.credentials.load().server.is_some()
    }

    /// Completes the handshake with a caller whose ClientHello has arrived. If the handshake itself
    /// fails, the error includes the socket, on which a TLS alert was sent.
    pub async fn accept(
        &self,
        hello: StartHandshake<Socket>,
    ) -> Result<Connection, (io::Error, Option<Socket>)> {
        let credentials = self.credentials.load_full();
        let refused = |why: String| (io::Error::other(why), None);
        // A server name that rustls would refuse is *masked*, that is, hidden (`server_name.rs`).
        let config = if hello.io.has_masked_hello() {
            credentials.unmasking_server.clone()
        } else {
            credentials.server.clone()
        };
        let config = config.ok_or_else(|| refused("core has no certificate".to_owned()))?;
        // `refusal` is the verifier's reason for refusing a certificate. If there is one, it
        // replaces the error of rustls.
        let (stream, refusal) = with_refusal(hello.into_stream(config).into_fallible()).await;
        let stream = stream.map_err(|(error, socket)| (refusal.unwrap_or(error), Some(socket)))?;

        let mut connection = self.register_connection(stream.into(), Role::Client, &credentials);
        let leaf = connection.verified.as_ref().and_then(|it| it.chain.first());
        let caller_names = leaf.and_then(|der| Certificate::parse(der).ok()).map(|it| it.names);
        if let Some(names) = caller_names {
            if let Some(addresses) = &self.addresses {
                addresses.check(&names, connection.address().ip()).await.map_err(refused)?;
            }
            connection.common_name = self.common_name_is_user.then(|| names.common_name.into());
        }
        Ok(connection)
    }

    /// Makes the handshake with the member `host`, on the thread of this port.
    pub async fn connect(
        self: &Arc<Self>,
        host: &str,
        mut socket: Socket,
    ) -> Result<Connection, ConnectError> {
        let name = outgoing::server_name(self.server_name.as_deref().unwrap_or(host));
        let name = name.map_err(ConnectError::Local)?;
        // The socket leaves the runtime of this thread, so that the port's thread can use it.
        socket.detach().map_err(|error| ConnectError::Local(error.to_string()))?;
        let port = Arc::clone(self);
        let handshake = async move {
            let credentials = port.credentials.load_full();
            let stream = outgoing::handshake(&credentials.client, name, socket).await?;
            let mut connection = port.register_connection(stream, Role::Server, &credentials);
            // The caller's thread serves the connection.
            connection.detach().map(|()| connection)
        };
        let outcome = self
            .runtime
            .spawn(handshake)
            .await
            .map_err(|error| ConnectError::Local(error.to_string()))?;
        outcome.map_err(|error| ConnectError::Handshake(reason(&error)))
    }

    /// Wraps `stream` in a connection. If `handshake_credentials` verified the other side's
    /// certificates, registers the certificates so that each reload verifies them again. `role` is
    /// the role of the other side.
    fn register_connection(
        &self,
        stream: TlsStream<Socket>,
        role: Role,
        handshake_credentials: &Arc<Credentials>,
    ) -> Connection {
        let (socket, state) = stream.get_ref();
        let verified = match state.peer_certificates() {
            Some(chain) if handshake_credentials.trust.is_some() => Some(Arc::new(Verified {
                chain: chain.to_vec(),
                role,
                at: UnixTime::now(),
                address: socket.address(),
                is_refused: AtomicBool::new(false),
                task: AtomicWaker::new(),
            })),
            _ => None,
        };
        if let Some(verified) = &verified {
            self.add_verified(verified);
            // If the credentials were reloaded during the handshake, the reload has missed this
            // connection, so it is verified here.
            if !Arc::ptr_eq(&self.credentials.load(), handshake_credentials) {
                self.end_untrusted(std::slice::from_ref(verified));
            }
        }
        let mut connection = Connection::tls(stream);
        connection.verified = verified;
        connection
    }

    fn add_verified(&self, verified: &Arc<Verified>) {
        let mut all = self.verified.lock();
        // Remove closed connections only when the vector is full, and then leave room for as many
        // connections as are open. The amortized cost is constant.
        if all.len() == all.capacity() {
            all.retain(|it| it.strong_count() > 0);
            let open = all.len();
            all.reserve(open);
        }
        all.push(Arc::downgrade(verified));
    }

    /// Uses these credentials from now on, and ends the connections that they refuse.
    pub(super) fn replace(&self, credentials: Credentials) {
        self.credentials.store(Arc::new(credentials));
        let open: Vec<_> = self.verified.lock().iter().filter_map(Weak::upgrade).collect();
        self.end_untrusted(&open);
    }

    /// Verifies `connections` with the current credentials, and ends those that are refused. Each
    /// distinct chain is verified once.
    fn end_untrusted(&self, connections: &[Arc<Verified>]) {
        let Some(trust) = self.credentials.load().trust.clone() else { return };
        let mut by_chain: HashMap<_, Vec<_>> = HashMap::new();
        for verified in connections {
            by_chain.entry((verified.role, &verified.chain)).or_default().push(verified);
        }
        for ((role, chain), with_chain) in by_chain {
            let (Some((leaf, rest)), Some(first)) = (chain.split_first(), with_chain.first())
            else {
                continue;
            };
            // A chain may be valid either now or at the time of its handshake. The earlier time
            // keeps a connection whose certificate has merely expired since. The current time keeps
            // a connection whose CA was issued again with the same key, and so was not valid yet at
            // the handshake.
            let verify = |at| trust.verify(leaf, rest, role, at);
            if let Err(refusal) = verify(UnixTime::now()).or_else(|_| verify(first.at)) {
                let common_name = Certificate::parse(leaf).map(|it| it.names.common_name);
                tracing::warn!(
                    port = self.side.name(),
                    address = %first.address,
                    common_name = ?common_name.unwrap_or_default(),
                    connections = with_chain.len(),
                    reason = refusal.sentence,
                    "core ends connections whose certificate is no longer trusted"
                );
                for verified in &with_chain {
                    verified.refuse();
                }
            }
        }
    }
}

static CLIENT: OnceLock<Arc<Port>> = OnceLock::new();
static PEER: OnceLock<Arc<Port>> = OnceLock::new();

fn slot(side: Side) -> &'static OnceLock<Arc<Port>> {
    match side {
        Side::Client => &CLIENT,
        Side::Peer => &PEER,
    }
}

/// Makes `port` the global port of its side, unless that side already has a port.
pub fn install(port: Arc<Port>) {
    slot(port.side).get_or_init(|| port);
}

/// Returns the installed port, or `None` if that port does not use TLS.
pub fn port(side: Side) -> Option<&'static Arc<Port>> {
    slot(side).get()
}
