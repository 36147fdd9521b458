//! The HTTP client below `object_store`: reads the object store's clock, repeats a request that
//! gets no response, and removes from listings the names that the library cannot represent.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};

use object_store::client::{HttpClient, HttpError, HttpRequest, HttpResponse, HttpService};
use object_store::path::Path;
use tokio::time::timeout;

use crate::clock::{Clocks, milliseconds};

/// A request without a response is sent a second time after this time, and the time that its body
/// takes at the rate below. The first one goes on, so a slow object store still works.
const HEDGE_AFTER: Duration = Duration::from_secs(2);
const BYTES_PER_SECOND_MIN: u64 = 128 << 10;
/// The elements of a listing, each with the child that has its name: of S3 and Google, and of
/// Azure.
const LISTED: [(&str, &str); 4] =
    [("Contents", "Key"), ("CommonPrefixes", "Prefix"), ("Blob", "Name"), ("BlobPrefix", "Name")];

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
        if !uri.path().split('/').chain(uri.host()).any(is_bucket) {
            return self.client.execute(request).await;
        }
        let mut parameters = uri.query().unwrap_or_default().split('&');
        let is_listing = parameters.any(|it| it == "list-type=2" || it == "comp=list");
        let response = self.hedged(request).await?;
        if !is_listing || !response.status().is_success() {
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        let listing = without_invalid_names(&String::from_utf8_lossy(&body.bytes().await?));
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

/// `object_store` fails a whole page for one name with `//`, `..` or a control character. No backup
/// has such a name. XML escapes `<` in a name, so a search for tags finds no false one.
fn without_invalid_names(listing: &str) -> String {
    let is_valid =
        |name: &str| quick_xml::escape::unescape(name).is_ok_and(|it| Path::parse(it).is_ok());
    LISTED.iter().fold(listing.to_owned(), |listing, (element, child)| {
        let (open, close) = (format!("<{element}>"), format!("</{element}>"));
        let (name_open, name_close) = (format!("<{child}>"), format!("</{child}>"));
        let mut kept = String::with_capacity(listing.len());
        for part in listing.split_inclusive(&close) {
            let (before, inside) = part.split_once(&open).unwrap_or((part, ""));
            let name = inside.split_once(&name_open).and_then(|(_, it)| it.split_once(&name_close));
            let is_foreign = name.map_or(!inside.is_empty(), |(name, _)| !is_valid(name));
            kept += if is_foreign && part.ends_with(&close) { before } else { part };
        }
        kept
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_invalid_names_leave_a_listing() {
        for (element, child) in LISTED {
            let one =
                |name| format!("<{element}><{child}>{name}</{child}><Size>1</Size></{element}>");
            let page = |names: &[&'static str]| {
                let listed: String = names.iter().copied().map(one).collect();
                format!("<Page><Prefix>p/</Prefix>{listed}<Next>a//b</Next></Page>")
            };
            let all =
                ["p//a", "p/b", "p//", "p/../c", "p/it&#39;s &amp;/", "p/&#x1;", "p/\t", "p/./"];
            assert_eq!(without_invalid_names(&page(&all)), page(&["p/b", "p/it&#39;s &amp;/"]));
        }
    }
}
