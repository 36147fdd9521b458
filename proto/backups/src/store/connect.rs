//! Builds the client of an object store from its cloud's environment variables, and provides the
//! HTTP transport below that client.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};

use object_store::aws::{AmazonS3Builder, Checksum};
use object_store::azure::MicrosoftAzureBuilder;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
    ReqwestConnector,
};
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::local::LocalFileSystem;
use object_store::{ClientOptions, ObjectStore, RetryConfig};
use tokio::time::timeout;
use url::Url;

use super::identity;
use super::listing::PageRequest;
use super::location::{Location, Service};
use super::trust::{Pinned, is_true};
use crate::clock::{Clocks, milliseconds};

/// The timeout of one attempt, including its body. A variable such as `AWS_TIMEOUT` overrides it.
const REQUEST_TIMEOUT: &str = "60s";
/// A failed request is retried at most this many times, and only within [`RETRY_WITHIN`].
const RETRIES: usize = 4;
const RETRY_WITHIN: Duration = Duration::from_secs(15);
const S3_ENDPOINTS: [&str; 3] = ["AWS_ENDPOINT", "AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3"];
const AZURE_ENDPOINTS: [&str; 2] = ["AZURE_ENDPOINT", "AZURE_STORAGE_ENDPOINT"];

pub(super) type Variables = Vec<(String, String)>;

/// Validates the variables that become part of a URL, and adds `https://` to an endpoint without a
/// scheme. An error never contains a variable's value, which may be a secret.
pub(super) fn checked(location: &Location, mut variables: Variables) -> Result<Variables, String> {
    let (endpoints, host_name_parts): (&[_], &[_]) = match location.service {
        Service::S3 => (&S3_ENDPOINTS, &["AWS_REGION", "AWS_DEFAULT_REGION"]),
        Service::Azure => (&AZURE_ENDPOINTS, &["AZURE_STORAGE_ACCOUNT_NAME"]),
        Service::Google | Service::Directory => (&[], &[]),
    };
    let allows_http =
        variables.iter().any(|(name, value)| name == "AWS_ALLOW_HTTP" && is_true(value));
    let is_allowed_in_url = |it: u8| it.is_ascii_graphic() && !b"\"'<>\\^`{|}".contains(&it);
    for (name, value) in &mut variables {
        if host_name_parts.contains(&name.as_str()) && !value.bytes().all(is_allowed_in_url) {
            return Err(format!("{name} contains a space or a quote: remove it"));
        }
        if !endpoints.contains(&name.as_str()) {
            continue;
        }
        // k3s and RKE2 write `host:port`.
        if !value.contains("://") {
            value.insert_str(0, "https://");
        }
        let is_plain =
            |url: &Url| url.has_host() && url.query().is_none() && url.fragment().is_none();
        let url = Url::parse(value)
            .ok()
            .filter(|url| is_plain(url) && value.bytes().all(is_allowed_in_url));
        match url.as_ref().map(Url::scheme) {
            Some("http") if location.service == Service::S3 && !allows_http => {
                return Err(
                    "the endpoint has no TLS: use https://, or set AWS_ALLOW_HTTP=true".into()
                );
            }
            Some("http" | "https") => {}
            _ => return Err(format!("{name} is not an endpoint: write https://HOST:PORT")),
        }
    }
    Ok(variables)
}

/// Configures a builder of `object_store` with the variables that start with `$prefix`, as its
/// `from_env` would.
macro_rules! build {
    ($builder:expr, $prefix:literal, $variables:expr, $connector:expr) => {{
        let retry =
            RetryConfig { max_retries: RETRIES, retry_timeout: RETRY_WITHIN, ..Default::default() };
        let mut builder = $builder.with_retry(retry).with_http_connector($connector);
        if let Ok(key) = "timeout".parse() {
            builder = builder.with_config(key, REQUEST_TIMEOUT);
        }
        for (name, value) in $variables.iter().filter(|(name, _)| name.starts_with($prefix)) {
            if let Ok(key) = name.to_ascii_lowercase().parse() {
                builder = builder.with_config(key, value);
            }
        }
        builder
    }};
}

/// Builds a store whose failures to obtain credentials can be told apart from other errors. The
/// store is built twice, because only a built store reveals which credential provider the library
/// has chosen. Building sends no request.
macro_rules! with_marked_identity {
    ($builder:expr) => {{
        let builder = $builder;
        let provider = identity::marking(builder.clone().build()?.credentials());
        builder.with_credentials(provider).build()?
    }};
}

/// Builds the client. If `sends_checksums` is true, each upload to S3 carries its SHA-256 in a
/// header.
pub(super) fn connect(
    location: &Location,
    variables: &Variables,
    clocks: &Arc<Clocks>,
    sends_checksums: bool,
) -> object_store::Result<Arc<dyn ObjectStore>> {
    let bucket = &location.bucket;
    let file = variables.iter().find(|(name, _)| name == "SSL_CERT_FILE").map(|(_, file)| file);
    let connector = || Connector {
        clocks: Arc::clone(clocks),
        bucket: bucket.clone(),
        pinned: file.and_then(Pinned::read),
    };
    Ok(match location.service {
        Service::S3 => {
            let mut builder = build!(AmazonS3Builder::new(), "AWS_", variables, connector());
            if sends_checksums {
                builder = builder.with_checksum_algorithm(Checksum::SHA256);
            }
            Arc::new(with_marked_identity!(builder.with_bucket_name(bucket)))
        }
        Service::Google => {
            let builder =
                build!(GoogleCloudStorageBuilder::new(), "GOOGLE_", variables, connector());
            Arc::new(with_marked_identity!(builder.with_bucket_name(bucket)))
        }
        Service::Azure => {
            let builder = build!(MicrosoftAzureBuilder::new(), "AZURE_", variables, connector());
            Arc::new(with_marked_identity!(builder.with_container_name(bucket)))
        }
        Service::Directory => Arc::new(LocalFileSystem::new().with_fsync(true)),
    })
}

#[derive(Debug)]
struct Connector {
    bucket: String,
    clocks: Arc<Clocks>,
    pinned: Option<Pinned>,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let client = match self.pinned.as_ref().and_then(|pinned| pinned.client(options)) {
            Some(client) => client,
            None => ReqwestConnector::default().connect(options)?,
        };
        Ok(HttpClient::new(Transport {
            bucket: self.bucket.clone(),
            client,
            clocks: Arc::clone(&self.clocks),
        }))
    }
}

/// A request without a response is sent a second time after this delay, plus the time that its body
/// takes at [`BYTES_PER_SECOND_MIN`]. The first request is not cancelled, so a slow object store
/// still works.
const HEDGE_AFTER: Duration = Duration::from_secs(2);
const BYTES_PER_SECOND_MIN: u64 = 128 << 10;

/// The HTTP client below `object_store`: reads the object store's clock, repeats a request that
/// gets no response, and checks the pages of listings.
#[derive(Debug)]
pub(super) struct Transport {
    pub bucket: String,
    pub client: HttpClient,
    pub clocks: Arc<Clocks>,
}

#[tonic::async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        // The library also fetches credentials with this client, often from an agent on this host.
        // Such requests are passed through: their `Date` is not the object store's time.
        let uri = request.uri();
        let is_bucket = |name: &str| {
            name.strip_prefix(&self.bucket).is_some_and(|it| it.is_empty() || it.starts_with('.'))
        };
        // A listing is recognised by its query, because a custom endpoint need not contain the
        // bucket's name.
        let page = PageRequest::of(uri.query().unwrap_or_default());
        if page.is_none() && !uri.path().split('/').chain(uri.host()).any(is_bucket) {
            return self.client.execute(request).await;
        }
        let response = self.send_hedged(request).await?;
        let Some(page) = page else { return Ok(response) };
        if !response.status().is_success() {
            return Ok(response);
        }

        let (head, body) = response.into_parts();
        let checked = page.check(&String::from_utf8_lossy(&body.bytes().await?));
        let listing = checked.map_err(|bad| HttpError::new(HttpErrorKind::Decode, bad))?;
        Ok(HttpResponse::from_parts(head, listing.into()))
    }
}

impl Transport {
    /// Sends the request, and sends it again if the response is late. That is safe because every
    /// request of this crate is idempotent.
    async fn send_hedged(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let body_ms = request.body().content_length() as u64 * 1000 / BYTES_PER_SECOND_MIN;
        let mut first = pin!(self.send(request.clone()));
        if let Ok(response) =
            timeout(HEDGE_AFTER + Duration::from_millis(body_ms), &mut first).await
        {
            return response;
        }
        // The object store may refuse the second request because of the first, so the second
        // response is used only if it is a success or a 404.
        let is_final = |it: &HttpResponse| it.status().is_success() || it.status() == 404;
        let second = async { self.send(request).await.ok().filter(is_final) };
        tokio::select! {
            response = &mut first => response,
            Some(response) = second => Ok(response),
        }
    }

    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let sent = self.clocks.monotonic();
        self.client.execute(request).await.inspect(|response| self.read_date(sent, response))
    }

    /// Updates the estimate of the object store's clock from the header `Date`.
    fn read_date(&self, sent: Instant, response: &HttpResponse) {
        // A response with `Age` comes from a cache, and its `Date` is not the current time.
        if response.headers().contains_key("age") {
            return;
        }
        let text = response.headers().get("date").and_then(|it| it.to_str().ok());
        let date = text.and_then(|text| httpdate::parse_http_date(text).ok());
        if let Some(since) = date.and_then(|date| date.duration_since(UNIX_EPOCH).ok()) {
            self.clocks.note_store(sent, milliseconds(since));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(name: &str, value: &str) -> Result<String, String> {
        let variables = vec![(name.to_owned(), value.to_owned())];
        Ok(checked(&Location::parse("s3://bucket").unwrap(), variables)?.remove(0).1)
    }

    #[test]
    fn an_endpoint_without_a_scheme_has_tls() {
        for endpoint in ["minio:9000", "10.0.0.1", "[::1]:9000", "s3.example.com/path"] {
            assert_eq!(check("AWS_ENDPOINT", endpoint), Ok(format!("https://{endpoint}")));
        }
    }

    #[test]
    fn what_makes_no_url_is_refused_and_not_repeated() {
        for endpoint in
            ["hunter2:port", "ftp://hunter2", "\"https://hunter2\"", "hunter2/a b", "hunter2?a"]
        {
            let error = check("AWS_ENDPOINT_URL", endpoint).unwrap_err();
            assert!(error.contains("AWS_ENDPOINT_URL") && !error.contains("hunter2"), "{error}");
        }
        assert!(check("AWS_ENDPOINT", "HTTP://minio").unwrap_err().contains("AWS_ALLOW_HTTP"));
        assert!(check("AWS_REGION", "eu west").unwrap_err().contains("AWS_REGION"));
    }
}
