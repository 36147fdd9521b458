//! The HTTP client below `object_store`: reads the object store's clock, repeats a request that
//! gets no response, and checks the pages of listings.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};

use object_store::client::{
    HttpClient, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use tokio::time::timeout;

use super::listing::PageRequest;
use crate::clock::{Clocks, milliseconds};

/// A request without a response is sent a second time after this time, and the time that its body
/// takes at the rate below. The first one goes on, so a slow object store still works.
const HEDGE_AFTER: Duration = Duration::from_secs(2);
const BYTES_PER_SECOND_MIN: u64 = 128 << 10;

#[derive(Debug)]
pub(super) struct Transport {
    pub bucket: String,
    pub client: HttpClient,
    pub clocks: Arc<Clocks>,
}

#[tonic::async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        // Credentials are fetched with the same client, often from an agent on this host.
        let uri = request.uri();
        let is_bucket = |name: &str| {
            name.strip_prefix(&self.bucket).is_some_and(|it| it.is_empty() || it.starts_with('.'))
        };
        // A custom endpoint need not contain the bucket's name.
        let page = PageRequest::of(uri.query().unwrap_or_default());
        if page.is_none() && !uri.path().split('/').chain(uri.host()).any(is_bucket) {
            return self.client.execute(request).await;
        }
        let response = self.hedged(request).await?;
        let Some(page) = page.filter(|_| response.status().is_success()) else {
            return Ok(response);
        };
        let (head, body) = response.into_parts();
        let checked = page.check(&String::from_utf8_lossy(&body.bytes().await?));
        let listing = checked.map_err(|bad| HttpError::new(HttpErrorKind::Decode, bad))?;
        Ok(HttpResponse::from_parts(head, listing.into()))
    }
}

impl Transport {
    /// Every request of backups may be repeated.
    async fn hedged(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let body_ms = request.body().content_length() as u64 * 1000 / BYTES_PER_SECOND_MIN;
        let mut first = pin!(self.send(request.clone()));
        if let Ok(response) =
            timeout(HEDGE_AFTER + Duration::from_millis(body_ms), &mut first).await
        {
            return response;
        }
        // The object store may refuse the second request because of the first one.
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

    fn read_date(&self, sent: Instant, response: &HttpResponse) {
        // A response from a cache has an age, and the date of the original.
        let headers = Some(response.headers()).filter(|it| !it.contains_key("age"));
        let date =
            headers.and_then(|it| httpdate::parse_http_date(it.get("date")?.to_str().ok()?).ok());
        if let Some(since) = date.and_then(|date| date.duration_since(UNIX_EPOCH).ok()) {
            self.clocks.note_store(sent, milliseconds(since));
        }
    }
}
