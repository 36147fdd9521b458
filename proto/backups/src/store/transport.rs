//! The HTTP transport through which the library `object_store` sends its requests.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};

use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
    ReqwestConnector,
};
use tokio::time::timeout;

use super::listing::PageRequest;
use super::trust::Pinned;
use crate::clock::{Clocks, milliseconds};

/// Creates a [`Transport`] whenever the library needs an HTTP client.
#[derive(Debug)]
pub(super) struct Connector {
    pub bucket: String,
    pub clocks: Arc<Clocks>,
    /// The certificates in `SSL_CERT_FILE`, which the object store may present as its own.
    pub pinned: Option<Pinned>,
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
        // A listing is recognised by its query, because a custom endpoint need not contain the
        // bucket's name.
        let page = PageRequest::of(request.uri().query().unwrap_or_default());
        let is_for_bucket = page.is_some() || self.names_bucket(&request);
        // The library also fetches credentials with this client, often from an agent on this host.
        // Such requests are passed through: their `Date` is not the object store's time.
        if !is_for_bucket {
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
    /// Whether the bucket's name appears in the path of `request`, or begins its host name.
    fn names_bucket(&self, request: &HttpRequest) -> bool {
        let is_bucket = |name: &str| {
            name.strip_prefix(&self.bucket).is_some_and(|it| it.is_empty() || it.starts_with('.'))
        };
        let uri = request.uri();
        uri.path().split('/').any(is_bucket) || uri.host().is_some_and(is_bucket)
    }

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
        // response is used only if it is a success, or says that the object does not exist.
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
