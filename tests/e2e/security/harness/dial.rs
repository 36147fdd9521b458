//! How a client connects: to which port, from which address, and with which certificates.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use hyper_util::rt::TokioIo;
use metastore_tests::client::TIMEOUT;
use rustls::client::Resumption;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ALL_VERSIONS, ClientConfig, RootCertStore, ServerConfig, SupportedProtocolVersion};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;
use tokio_rustls::client::TlsStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};
use tonic::transport::Endpoint;

use crate::harness::caller::Caller;
use metastore_tests::pki::Leaf;

/// A client that trusts the authorities in this PEM text, and shows `leaf` if it is asked.
pub(crate) fn tls(authorities: &str, leaf: Option<&Leaf>) -> ClientConfig {
    tls_of(ALL_VERSIONS, authorities, leaf)
}

pub(crate) fn tls_of(
    versions: &[&'static SupportedProtocolVersion],
    authorities: &str,
    leaf: Option<&Leaf>,
) -> ClientConfig {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates(authorities));
    let builder = ClientConfig::builder_with_provider(Arc::new(default_provider()));
    let builder = builder.with_protocol_versions(versions).unwrap().with_root_certificates(roots);
    let Some(leaf) = leaf else { return builder.with_no_client_auth() };
    let key = PrivateKeyDer::from_pem_slice(leaf.key.as_bytes()).unwrap();
    // `with_client_auth_cert` parses the certificate, and refuses some that a server must judge.
    let key = default_provider().key_provider.load_private_key(key).unwrap();
    let pair = SingleCertAndKey::from(CertifiedKey::new(certificates(&leaf.certificate), key));
    builder.with_client_cert_resolver(Arc::new(pair))
}

/// The server's side of a handshake.
pub(crate) fn acceptor(leaf: &Leaf) -> TlsAcceptor {
    let builder = ServerConfig::builder_with_provider(Arc::new(default_provider()));
    let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let key = PrivateKeyDer::from_pem_slice(leaf.key.as_bytes()).unwrap();
    Arc::new(builder.with_single_cert(certificates(&leaf.certificate), key).unwrap()).into()
}

pub(crate) fn certificates(pem: &str) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(pem.as_bytes()).map(Result::unwrap).collect()
}

pub(crate) trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

/// Clones share their TLS sessions, and resume them if the server lets them.
#[derive(Clone)]
pub(crate) struct Dial {
    port: u16,
    source: Ipv4Addr,
    tls: Option<ClientConfig>,
}

impl Dial {
    pub(crate) fn plain(port: u16) -> Self {
        Self { port, source: Ipv4Addr::LOCALHOST, tls: None }
    }

    pub(crate) fn with_tls(&self, tls: ClientConfig) -> Self {
        Self { tls: Some(tls), ..self.clone() }
    }

    /// From the address `127.0.0.last`.
    pub(crate) fn with_source(&self, last: u8) -> Self {
        Self { source: Ipv4Addr::new(127, 0, 0, last), ..self.clone() }
    }

    pub(crate) async fn tcp(&self) -> io::Result<TcpStream> {
        let socket = TcpSocket::new_v4()?;
        socket.bind((self.source, 0).into())?;
        let stream = socket.connect(SocketAddr::from((Ipv4Addr::LOCALHOST, self.port))).await?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }

    /// With TLS 1.3 this succeeds before the server has looked at the client's certificate.
    pub(crate) async fn handshake(&self, alpn: &[&str]) -> io::Result<TlsStream<TcpStream>> {
        let mut config = self.tls.clone().expect("a client with TLS");
        config.alpn_protocols = alpn.iter().map(|name| name.as_bytes().to_vec()).collect();
        let name = ServerName::from(std::net::IpAddr::from(Ipv4Addr::LOCALHOST));
        let connecting = TlsConnector::from(Arc::new(config)).connect(name, self.tcp().await?);
        timeout(TIMEOUT, connecting).await?
    }

    pub(crate) async fn connect(&self, alpn: &[&str]) -> io::Result<Box<dyn Connection>> {
        Ok(match self.tls {
            Some(_) => Box::new(self.handshake(alpn).await?),
            None => Box::new(self.tcp().await?),
        })
    }

    /// Whether a new session gets this certificate from the server.
    pub(crate) async fn is_served(&self, leaf: &Leaf) -> bool {
        let mut config = self.tls.clone().expect("a client with TLS");
        config.resumption = Resumption::disabled();
        let Ok(stream) = self.with_tls(config).handshake(&["h2"]).await else { return false };
        stream.get_ref().1.peer_certificates() == Some(&certificates(&leaf.certificate))
    }

    /// A client with a connection of its own. It connects when it is used, and again after a loss.
    pub(crate) fn caller(&self) -> Caller {
        self.caller_offering(&["h2"])
    }

    pub(crate) fn caller_offering(&self, alpn: &'static [&'static str]) -> Caller {
        let dial = self.clone();
        let connector = tower::service_fn(move |_uri| {
            let dial = dial.clone();
            async move { dial.connect(alpn).await.map(TokioIo::new) }
        });
        let endpoint = Endpoint::from_shared(format!("http://127.0.0.1:{}", self.port)).unwrap();
        let endpoint = endpoint.initial_connection_window_size(16 << 20);
        Caller::new(endpoint.connect_with_connector_lazy(connector))
    }

    /// The status and the body of `GET path`.
    pub(crate) async fn get(&self, path: &str) -> io::Result<(u16, String)> {
        let mut stream = self.connect(&["http/1.1"]).await?;
        let request = format!("GET {path} HTTP/1.0\r\nHost: 127.0.0.1\r\n\r\n");
        stream.write_all(request.as_bytes()).await?;
        let response = String::from_utf8_lossy(&until_closed(&mut stream).await).into_owned();
        let parts = response.split_once("\r\n\r\n").and_then(|(head, body)| {
            Some((head.split(' ').nth(1)?.parse().ok()?, body.to_owned()))
        });
        parts.ok_or_else(|| io::Error::other(format!("no HTTP response: {response:?}")))
    }

    /// Whether the server answers a request on a new connection.
    pub(crate) async fn is_let_in(&self) -> bool {
        self.get("/version").await.is_ok()
    }
}

/// What the server sends until it closes or resets the connection.
pub(crate) async fn until_closed(stream: &mut (impl AsyncRead + Unpin)) -> Vec<u8> {
    let mut received = Vec::new();
    let ended = timeout(TIMEOUT, stream.read_to_end(&mut received)).await;
    assert!(ended.is_ok(), "the server keeps the connection open, after {received:?}");
    received
}
