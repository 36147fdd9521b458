//! Checks each page of a listing before `object_store` parses it. The library treats any XML
//! document without a continuation token as the last page. With such an incomplete listing, a
//! restore would return old data, and retention would delete the files of backups that it has not
//! seen.
//!
//! S3, Google and Azure document that a page may be short or empty although more pages follow, so
//! the number of entries is not checked. Some compatible servers omit `IsTruncated` and `KeyCount`.

use object_store::path::Path;
use quick_xml::Reader;
use quick_xml::events::Event;
use serde::Deserialize;

/// The XML elements that represent an object or a directory, each with the child element that
/// contains its name. S3 and Google use the first two, and Azure the last two.
const LISTED: [(&str, &str); 4] =
    [("Contents", "Key"), ("CommonPrefixes", "Prefix"), ("Blob", "Name"), ("BlobPrefix", "Name")];

/// Azure encodes a name that XML cannot represent.
const AZURE_ENCODED: &str = "<Name Encoded=";

/// Why a listing may be incomplete. The texts contain nothing from the response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum BadPage {
    #[error("the response is not a listing; check the endpoint and any proxy in front of it")]
    NoListing,
    #[error(
        "the listing is truncated, but contains no continuation token; the object store must \
         support ListObjectsV2"
    )]
    NoToken,
    #[error("the object store returns the same page again; it must support continuation tokens")]
    SameToken,
    #[error("the listing contains names without the requested prefix")]
    OtherPrefix,
}

/// The request for a page.
#[derive(Debug, Default)]
pub(super) struct PageRequest {
    is_azure: bool,
    prefix: String,
    token: Option<String>,
}

/// The parts of a page of any of the three services.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Page {
    is_truncated: Option<bool>,
    next_continuation_token: String,
    /// The continuation token of Azure, and of version 1 of S3's ListObjects.
    next_marker: String,
    contents: Vec<Named>,
    common_prefixes: Vec<Named>,
    blobs: Blobs,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Blobs {
    blob: Vec<Named>,
    blob_prefix: Vec<Named>,
}

#[derive(Debug, Deserialize)]
struct Named {
    #[serde(rename = "Key", alias = "Prefix", alias = "Name")]
    name: String,
}

impl PageRequest {
    /// Parses the query string of a request. Returns `None` if the request is not a listing.
    pub(super) fn of(query: &str) -> Option<Self> {
        let value = |wanted: &str| {
            let mut parameters = url::form_urlencoded::parse(query.as_bytes());
            parameters.find(|(name, _)| name == wanted).map(|(_, value)| value.into_owned())
        };
        let is_azure = value("comp").is_some_and(|it| it == "list");
        if !is_azure && value("list-type").is_none() {
            return None;
        }
        Some(Self {
            is_azure,
            prefix: value("prefix").unwrap_or_default(),
            token: value(if is_azure { "marker" } else { "continuation-token" }),
        })
    }

    /// Checks the response to this request. Returns the page for the library to parse, without the
    /// entries whose names the library would reject.
    pub(super) fn check(&self, response: &str) -> Result<String, BadPage> {
        let text = without_invalid_names(response);
        let expected = if self.is_azure { "EnumerationResults" } else { "ListBucketResult" };
        if !has_root(&text, expected) {
            return Err(BadPage::NoListing);
        }
        let page: Page = quick_xml::de::from_str(&text).map_err(|_malformed| BadPage::NoListing)?;
        let next = if self.is_azure { &page.next_marker } else { &page.next_continuation_token };
        // For S3, `NextMarker` shows that more pages follow, but cannot be used to request them.
        let has_marker = !page.next_marker.trim().is_empty();
        let has_more = page.is_truncated.unwrap_or(has_marker);
        if has_more && next.trim().is_empty() {
            return Err(BadPage::NoToken);
        }
        if self.token.as_ref() == Some(next) {
            return Err(BadPage::SameToken);
        }

        let Page { contents, common_prefixes, blobs, .. } = &page;
        let mut entries =
            [contents, common_prefixes, &blobs.blob, &blobs.blob_prefix].into_iter().flatten();
        // Some servers list the marker of the directory itself.
        let is_below = |name: &str| {
            name.starts_with(&self.prefix) || self.prefix.strip_suffix('/') == Some(name)
        };
        if entries.all(|it| is_below(&it.name)) { Ok(text) } else { Err(BadPage::OtherPrefix) }
    }
}

/// Whether the root element is named `expected`. Namespaces differ between the services, and are
/// ignored.
fn has_root(text: &str, expected: &str) -> bool {
    let mut reader = Reader::from_str(text);
    loop {
        match reader.read_event() {
            Ok(Event::Start(root) | Event::Empty(root)) => {
                return root.local_name().as_ref() == expected;
            }
            Ok(Event::Eof) | Err(_) => return false,
            Ok(_prolog) => {}
        }
    }
}

/// Removes the entries whose names contain `//`, `..` or a control character. `object_store` would
/// fail the whole page for one such name, and no backup uses one.
///
/// Searching the text for tags is safe, because XML escapes `<` in a name.
fn without_invalid_names(listing: &str) -> String {
    let mut kept = listing.to_owned();
    for (element, child) in LISTED {
        kept = without_invalid_elements(&kept, element, child);
    }
    kept
}

/// Removes each `element` whose name, the text of its `child`, is invalid or encoded.
fn without_invalid_elements(listing: &str, element: &str, child: &str) -> String {
    let open = format!("<{element}>");
    let close = format!("</{element}>");
    let name_open = format!("<{child}>");
    let name_close = format!("</{child}>");
    let mut kept = String::with_capacity(listing.len());
    // Each part ends with one element, except for the text after the last element.
    for part in listing.split_inclusive(&close) {
        let (before, inside) = part.split_once(&open).unwrap_or((part, ""));
        let name = inside.split_once(&name_open).and_then(|(_, it)| it.split_once(&name_close));
        let is_invalid = match name {
            Some((name, _)) => is_invalid_name(name),
            None => inside.contains(AZURE_ENCODED),
        };
        let is_complete_element = part.ends_with(&close);
        kept += if is_invalid && is_complete_element { before } else { part };
    }
    kept
}

fn is_invalid_name(escaped: &str) -> bool {
    match quick_xml::escape::unescape(escaped) {
        Ok(name) => Path::parse(name).is_err(),
        // Unescaping fails for references to some control characters, and those names are removed
        // too. A name with any other escaping error is kept, so that parsing the page fails.
        Err(_) => escaped.contains("&#"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "<Contents><Key>p/a</Key><Size>1</Size></Contents>";
    const BLOB: &str = "<Blobs><Blob><Name>p/a</Name><Properties/></Blob></Blobs>";

    fn check(query: &str, page: &str) -> Result<(), BadPage> {
        PageRequest::of(query).unwrap().check(page).map(drop)
    }

    #[test]
    fn a_page_of_s3_or_google_is_complete_or_has_a_new_token() {
        let more = "<IsTruncated>true</IsTruncated>";
        let token = |it| format!("<NextContinuationToken>{it}</NextContinuationToken>");
        for (inside, expected) in [
            (String::new(), Ok(())),
            (format!("{KEY}<IsTruncated>false</IsTruncated>{}", token("")), Ok(())),
            (format!("{more}{}", token("2")), Ok(())),
            (format!("{KEY}<CommonPrefixes><Prefix>p/b/</Prefix></CommonPrefixes>{KEY}"), Ok(())),
            (format!("{KEY}{more}"), Err(BadPage::NoToken)),
            (format!("{more}{}", token(" ")), Err(BadPage::NoToken)),
            (format!("{KEY}<NextMarker>p/a</NextMarker>"), Err(BadPage::NoToken)),
            (format!("{KEY}{more}{}", token("1=")), Err(BadPage::SameToken)),
            (KEY.replace("p/a", "p%2Fa"), Err(BadPage::OtherPrefix)),
            (KEY.replace("p/a", "p/a&b"), Err(BadPage::NoListing)),
            ("<Contents><Size>1</Size></Contents>".to_owned(), Err(BadPage::NoListing)),
            ("<IsTruncated>maybe</IsTruncated>".to_owned(), Err(BadPage::NoListing)),
        ] {
            let page = format!(
                "<?xml version='1.0'?><ListBucketResult xmlns='http://doc.s3.amazonaws.com/2006-03-01'>{inside}</ListBucketResult>"
            );
            let query = "continuation-token=1%3D&list-type=2&prefix=p%2F";
            assert_eq!(check(query, &page), expected, "{inside}");
        }
    }

    #[test]
    fn a_page_of_azure_is_complete_or_has_a_new_marker() {
        let encoded = "<Blobs><Blob><Name Encoded=\"true\">%01</Name></Blob></Blobs>";
        for (inside, expected) in [
            ("<Blobs /><NextMarker />".to_owned(), Ok(())),
            ("<Blobs /><NextMarker>2</NextMarker>".to_owned(), Ok(())),
            (encoded.to_owned(), Ok(())),
            (format!("{BLOB}<NextMarker>1</NextMarker>"), Err(BadPage::SameToken)),
            (BLOB.replace("p/a", "q/a"), Err(BadPage::OtherPrefix)),
        ] {
            let page = format!("\u{feff}<EnumerationResults>{inside}</EnumerationResults>");
            let query = "restype=container&comp=list&prefix=p%2F&marker=1";
            assert_eq!(check(query, &page), expected, "{inside}");
        }
    }

    #[test]
    fn another_document_is_no_empty_listing() {
        let cut = format!("<ListBucketResult>{KEY}");
        for page in
            ["", "ok", "<html><body/></html>", "<Error/>", "<ListAllMyBucketsResult/>", &cut]
        {
            assert_eq!(check("list-type=2", page), Err(BadPage::NoListing), "{page}");
        }
    }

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
