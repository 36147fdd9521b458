//! Recognises the HTTP requests that a browser sends on behalf of a web page. A browser reaches
//! localhost and private networks, so a page could otherwise call servers that its author cannot.
//!
//! The rules rely on what a page cannot change:
//!
//! * A browser sends `Origin` with a websocket handshake, and with every method but GET and HEAD.
//! * A page can read the response to a request without `Origin` only from its own origin. With *DNS
//!   rebinding*, the page's name resolves to this server, and `Host` then contains that name.
//! * A page cannot set the headers of a websocket handshake. In other requests it can replace
//!   `User-Agent` and `Accept-Language`, but cannot remove them.
//! * A browser sends the `Sec-Fetch-` headers only over TLS and to loopback addresses, so their
//!   absence proves nothing.

use std::net::IpAddr;

use tonic::codegen::http::request::Parts;
use tonic::codegen::http::{Method, header};

/// The web page for which a request was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Page<'r> {
    /// The request names the page's origin.
    Origin(&'r str),
    /// A browser has addressed this server by a name that may belong to a page.
    Host(&'r str),
    /// The browser reveals only that the page has another origin than this server.
    Unknown,
}

/// Returns `None` for a request of a program, and for one that no foreign page can have caused or
/// can read, as when a user opens this server's address.
pub fn page(head: &Parts, has_tls: bool) -> Option<Page<'_>> {
    if let Some(origin) = value(head, "origin") {
        return (!is_of_websocket_library(head, origin)).then_some(Page::Origin(origin));
    }
    let is_cross_origin = matches!(value(head, "sec-fetch-site"), Some("cross-site" | "same-site"));
    if is_cross_origin && value(head, "sec-fetch-mode") != Some("navigate") {
        return Some(Page::Unknown);
    }
    // With TLS, a browser rejects this server's certificate for a rebound name.
    if has_tls || !has_browser_headers(head) {
        return None;
    }
    host(head).filter(|host| !is_fixed(host)).map(Page::Host)
}

/// Whether the request has the headers of a browser.
pub fn has_browser_headers(head: &Parts) -> bool {
    // PowerShell and some monitoring services also call themselves Mozilla.
    let is_browser_agent = value(head, "user-agent").is_some_and(|agent| {
        let is_program = agent.contains("PowerShell/") || agent.contains("(compatible;");
        agent.starts_with("Mozilla/") && !is_program
    });
    is_browser_agent || value(head, "sec-fetch-site").is_some() || has_browser_language(head)
}

/// Recognises a browser whose page has replaced `User-Agent`, as Firefox allows.
fn has_browser_language(head: &Parts) -> bool {
    let may_lack_origin = matches!(head.method, Method::GET | Method::HEAD) && !is_upgrade(head);
    if !may_lack_origin && value(head, "origin").is_none() {
        return false;
    }
    // The `fetch` of Node.js sends `Sec-Fetch-Mode`, and that of Deno accepts Brotli. A page cannot
    // set either, and a browser sends them only where it also sends `Sec-Fetch-Site`.
    let accepts_brotli = value(head, "accept-encoding").is_some_and(|it| it.contains("br"));
    match value(head, "accept-language") {
        Some("*") => !accepts_brotli && value(head, "sec-fetch-mode").is_none(),
        language => language.is_some(),
    }
}

/// Many websocket libraries send an `Origin`: the server's own, localhost, or a URL that is no
/// origin. A handshake that names another site counts as that site's, whatever its other headers.
fn is_of_websocket_library(head: &Parts, origin: &str) -> bool {
    if !is_upgrade(head) || head.method != Method::GET || has_browser_headers(head) {
        return false;
    }
    match origin.split_once("://") {
        Some((_scheme, authority)) if !authority.contains('/') => {
            let name = without_port(authority);
            is_loopback(name) || host(head).is_some_and(|host| host.eq_ignore_ascii_case(name))
        }
        _ => origin != "null",
    }
}

fn is_upgrade(head: &Parts) -> bool {
    head.headers.contains_key(header::UPGRADE)
}

/// Whether no DNS server decides what the host means.
fn is_fixed(host: &str) -> bool {
    is_loopback(host) || host.parse::<IpAddr>().is_ok()
}

fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(|it: IpAddr| it.is_loopback())
}

/// The name or address that the request is for, without port and brackets.
pub fn host(head: &Parts) -> Option<&str> {
    head.uri.host().or_else(|| value(head, "host")).map(without_port)
}

/// The name or address of `HOST`, `HOST:PORT` or `[ADDRESS]:PORT`.
pub fn without_port(authority: &str) -> &str {
    let parts = match authority.strip_prefix('[') {
        Some(address) => address.split_once(']'),
        None => authority.split_once(':'),
    };
    parts.map_or(authority, |(host, _rest)| host)
}

/// The value of a header. A value that is not ASCII counts as empty, and not as absent.
fn value<'r>(head: &'r Parts, name: &'static str) -> Option<&'r str> {
    head.headers.get(name).map(|it| it.to_str().unwrap_or_default())
}

#[cfg(test)]
#[path = "web_pages_tests.rs"]
mod tests;
