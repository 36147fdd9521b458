//! Requests to the Kubernetes API server, as the pod's service account.
//!
//! Each request opens a new connection and reads the token and the CA again, because kubelet
//! replaces both files while the pod runs. This is cheap: outside a rollout there are only a few
//! requests a minute.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::http::{Method, Request, Response, StatusCode, Uri, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use metastore_messages::cause::root;
use serde::de::DeserializeOwned;
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore, crypto};

/// Applies separately to connecting, to receiving the head of a response, and to reading a whole
/// body. It does not apply to the body of a watch.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The most bytes that are read for one object. The API server stores no larger object.
pub(crate) const OBJECT_BYTES_MAX: usize = 3 << 20;

#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub(crate) enum ApiError {
    #[error("the Kubernetes API refuses the sidecar ({0}); check its Role and its token")]
    Denied(StatusCode),
    #[error(
        "the Kubernetes API does not answer: {0}; if a NetworkPolicy applies, add the port that \
         `kubectl get endpointslice kubernetes -n default` shows to the chart's \
         networkPolicy.apiServer.ports"
    )]
    Unreachable(String),
    /// Any other failure, such as a timeout, an unexpected status or an unreadable token.
    #[error("the Kubernetes API does not answer: {0}")]
    Failed(String),
    #[error("the Kubernetes API has no such object (404 Not Found)")]
    NotFound,
}

/// Converts an error to [`ApiError::Failed`], keeping only its root cause.
pub(crate) fn failed(error: impl std::error::Error + 'static) -> ApiError {
    ApiError::Failed(root(&error).to_string())
}

/// The API group of pods.
pub(crate) const CORE_GROUP: &str = "api/v1";
/// The API group of StatefulSets.
pub(crate) const APPS_GROUP: &str = "apis/apps/v1";

/// A client of the API server.
#[derive(Debug, Clone)]
pub(crate) struct Api {
    url: String,
    /// The directory with the token, the namespace and the CA.
    service_account: PathBuf,
}

/// The body of a successful response. Its connection is closed when this is dropped.
pub(crate) struct Body {
    pub frames: Incoming,
    _connection: JoinSet<hyper::Result<()>>,
}

impl Api {
    /// Uses `url` if it is given, and otherwise the address that kubelet puts in the environment.
    /// Returns `None` if there is neither, which means that the process does not run in Kubernetes.
    pub(crate) fn find(url: Option<String>, service_account: PathBuf) -> Option<Self> {
        let url = url.or_else(url_from_environment)?;
        Some(Self { url, service_account })
    }

    pub(crate) async fn get<T: DeserializeOwned>(
        &self,
        group: &str,
        resource: &str,
    ) -> Result<T, ApiError> {
        let body = self.send(Method::GET, group, resource, String::new()).await?;
        let json = body.read_to_end().await?;
        serde_json::from_slice(&json).map_err(failed)
    }

    /// Sends a request for `resource` in the pod's namespace.
    pub(crate) async fn send(
        &self,
        method: Method,
        group: &str,
        resource: &str,
        json: String,
    ) -> Result<Body, ApiError> {
        let server: Uri = self.url.parse().map_err(failed)?;
        let namespace = self.read_account_file("namespace")?;
        let token = self.read_account_file("token")?;
        let request = Request::builder()
            .method(method)
            .uri(format!("/{group}/namespaces/{namespace}/{resource}"))
            .header(header::HOST, server.authority().map_or("", |it| it.as_str()))
            .header(header::AUTHORIZATION, format!("Bearer {token}"))
            .header(header::USER_AGENT, concat!("metastore-sidecar/", env!("CARGO_PKG_VERSION")))
            .header(header::ACCEPT, "application/json")
            .header(header::CONTENT_TYPE, "application/json")
            .body(Full::new(Bytes::from(json)))
            .map_err(failed)?;
        let stream = connect(&server).await?;
        let response = timeout(TIMEOUT, self.send_on(stream, &server, request)).await;
        let response = response.unwrap_or_else(|_late| Err(timed_out()))?;
        match response.status() {
            status if status.is_success() => Ok(response.into_body()),
            status @ (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => {
                Err(ApiError::Denied(status))
            }
            StatusCode::NOT_FOUND => Err(ApiError::NotFound),
            status => Err(ApiError::Failed(status.to_string())),
        }
    }

    /// Sends the request over an open connection, with TLS unless the server's scheme is `http`.
    async fn send_on(
        &self,
        stream: TcpStream,
        server: &Uri,
        request: Request<Full<Bytes>>,
    ) -> Result<Response<Body>, ApiError> {
        if server.scheme_str() == Some("http") {
            return exchange(stream, request).await;
        }
        let name = ServerName::try_from(host(server).to_owned()).map_err(failed)?;
        let tls = connector(&self.service_account.join("ca.crt"))?;
        let tls_stream = tls.connect(name, stream).await.map_err(failed)?;
        exchange(tls_stream, request).await
    }

    /// Reads a file of the service account. The files are in memory (a projected volume), so the
    /// read does not block.
    fn read_account_file(&self, name: &str) -> Result<String, ApiError> {
        let path = self.service_account.join(name);
        let text = std::fs::read_to_string(&path).map_err(|error| unreadable(&path, &error))?;
        Ok(text.trim().to_owned())
    }
}

impl Body {
    async fn read_to_end(self) -> Result<Bytes, ApiError> {
        // The connection must stay open until the body has been read.
        let Self { frames, _connection } = self;
        let collected = timeout(TIMEOUT, Limited::new(frames, OBJECT_BYTES_MAX).collect()).await;
        let collected = collected.map_err(|_late| timed_out())?;
        Ok(collected.map_err(|error| ApiError::Failed(error.to_string()))?.to_bytes())
    }
}

fn url_from_environment() -> Option<String> {
    let host = std::env::var("KUBERNETES_SERVICE_HOST").ok()?;
    let port = std::env::var("KUBERNETES_SERVICE_PORT").unwrap_or_else(|_| "443".to_owned());
    let is_ipv6 = host.contains(':');
    let host = if is_ipv6 { format!("[{host}]") } else { host };
    Some(format!("https://{host}:{port}"))
}

/// The server's host, without the brackets of an IPv6 address.
fn host(server: &Uri) -> &str {
    server.host().unwrap_or_default().trim_matches(['[', ']'])
}

async fn connect(server: &Uri) -> Result<TcpStream, ApiError> {
    let connecting = TcpStream::connect((host(server), server.port_u16().unwrap_or(443)));
    let stream = timeout(TIMEOUT, connecting).await;
    let stream = stream.map_err(|_late| ApiError::Unreachable("timeout".to_owned()))?;
    stream.map_err(|error| ApiError::Unreachable(error.to_string()))
}

async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    request: Request<Full<Bytes>>,
) -> Result<Response<Body>, ApiError> {
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(failed)?;
    // A `JoinSet` aborts its task when it is dropped, which closes the connection.
    let mut task = JoinSet::new();
    task.spawn(connection);
    let response = sender.send_request(request).await.map_err(failed)?;
    Ok(response.map(|frames| Body { frames, _connection: task }))
}

/// Trusts only the cluster's own CA.
fn connector(ca: &Path) -> Result<TlsConnector, ApiError> {
    let mut roots = RootCertStore::empty();
    let certificates = CertificateDer::pem_file_iter(ca).map_err(|error| unreadable(ca, &error))?;
    roots.add_parsable_certificates(certificates.flatten());
    let provider = Arc::new(crypto::aws_lc_rs::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(failed)?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(TlsConnector::from(Arc::new(config)))
}

fn unreadable(path: &Path, error: &dyn std::fmt::Display) -> ApiError {
    ApiError::Failed(format!("cannot read {}: {error}", path.display()))
}

pub(crate) fn timed_out() -> ApiError {
    ApiError::Failed("timeout".to_owned())
}
