//! Requests to the Kubernetes API server, as the pod's service account.
//!
//! Each request opens a new connection and reads the token and the CA again, because kubelet
//! replaces both files while the pod runs. This is cheap: outside a rollout there are only a few
//! requests a minute.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use metastore_messages::cause::root;
use reqwest::redirect::Policy;
use reqwest::{Certificate, Client, Method, Response, StatusCode, Url, header};
use serde::de::DeserializeOwned;
use thiserror::Error;
use tokio::time::timeout;

/// Applies separately to connecting, which includes the TLS handshake, and to reading a whole body.
/// It does not apply to the body of a watch.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The time from the start of a request to the head of its response. It exceeds [`TIMEOUT`], so
/// that a failure to connect is reported as such.
const HEAD_TIMEOUT: Duration = TIMEOUT.saturating_mul(2);
const CA_FILE: &str = "ca.crt";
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

/// The API group of pods and ConfigMaps.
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
        let response = self.send(Method::GET, group, resource, String::new()).await?;
        let json = timeout(TIMEOUT, read_object(response)).await.map_err(|_late| timed_out())??;
        serde_json::from_slice(&json).map_err(failed)
    }

    /// Sends a request for `resource` in the pod's namespace, and returns the response if it is a
    /// success. Dropping the response closes its connection.
    pub(crate) async fn send(
        &self,
        method: Method,
        group: &str,
        resource: &str,
        json: String,
    ) -> Result<Response, ApiError> {
        let namespace = self.read_account_file("namespace")?;
        let path = format!("/{group}/namespaces/{namespace}/{resource}");
        let url = Url::parse(&self.url).and_then(|server| server.join(&path)).map_err(failed)?;
        let is_patch = method == Method::PATCH;
        let media_type = if is_patch { "application/merge-patch+json" } else { "application/json" };
        let request = self
            .client(&url)?
            .request(method, url)
            .bearer_auth(self.read_account_file("token")?)
            .header(header::ACCEPT, "application/json")
            .header(header::CONTENT_TYPE, media_type)
            .body(json);
        let sent = timeout(HEAD_TIMEOUT, request.send()).await.map_err(|_late| timed_out())?;
        let response = sent.map_err(request_error)?;
        match response.status() {
            status if status.is_success() => Ok(response),
            status @ (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => {
                Err(ApiError::Denied(status))
            }
            StatusCode::NOT_FOUND => Err(ApiError::NotFound),
            status => Err(ApiError::Failed(status.to_string())),
        }
    }

    /// Builds a client that trusts only the cluster's own CA. It uses no proxy and follows no
    /// redirect, so that only the API server receives the token.
    fn client(&self, url: &Url) -> Result<Client, ApiError> {
        let is_plain = url.scheme() == "http";
        let pem = if is_plain { String::new() } else { self.read_account_file(CA_FILE)? };
        let invalid_ca = |error: reqwest::Error| self.unreadable(CA_FILE, &error);
        Client::builder()
            .tls_certs_only(Certificate::from_pem_bundle(pem.as_bytes()).map_err(invalid_ca)?)
            .no_proxy()
            .redirect(Policy::none())
            .http1_only()
            .connect_timeout(TIMEOUT)
            .user_agent(concat!("metastore-sidecar/", env!("CARGO_PKG_VERSION")))
            .build()
            .map_err(invalid_ca)
    }

    /// Reads a file of the service account. The files are in memory (a projected volume), so the
    /// read does not block.
    fn read_account_file(&self, name: &str) -> Result<String, ApiError> {
        let text = std::fs::read_to_string(self.service_account.join(name));
        Ok(text.map_err(|error| self.unreadable(name, &error))?.trim().to_owned())
    }

    fn unreadable(&self, name: &str, error: &(dyn std::error::Error + 'static)) -> ApiError {
        let path = self.service_account.join(name);
        ApiError::Failed(format!("cannot read {}: {}", path.display(), root(error)))
    }
}

async fn read_object(mut response: Response) -> Result<Vec<u8>, ApiError> {
    let mut json = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(failed)? {
        if json.len() + chunk.len() > OBJECT_BYTES_MAX {
            return Err(ApiError::Failed("an object is too long".to_owned()));
        }
        json.extend_from_slice(&chunk);
    }
    Ok(json)
}

fn url_from_environment() -> Option<String> {
    let host = std::env::var("KUBERNETES_SERVICE_HOST").ok()?;
    let port = std::env::var("KUBERNETES_SERVICE_PORT").unwrap_or_else(|_| "443".to_owned());
    let is_ipv6 = host.contains(':');
    let host = if is_ipv6 { format!("[{host}]") } else { host };
    Some(format!("https://{host}:{port}"))
}

/// Converts the error of a request that has received no response. The library also counts a refused
/// certificate as a failure to connect, but no NetworkPolicy causes that.
fn request_error(error: reqwest::Error) -> ApiError {
    let cause = root(&error);
    let is_os_error = cause.downcast_ref::<io::Error>().and_then(io::Error::raw_os_error).is_some();
    if error.is_connect() && error.is_timeout() {
        ApiError::Unreachable("timeout".to_owned())
    } else if error.is_connect() && (is_os_error || error.is_dns()) {
        ApiError::Unreachable(cause.to_string())
    } else {
        failed(error)
    }
}

pub(crate) fn timed_out() -> ApiError {
    ApiError::Failed("timeout".to_owned())
}

#[cfg(test)]
#[path = "api_tests.rs"]
mod tests;
