//! Parses the URLs in settings: where core listens, what it advertises, and the members of a
//! cluster. The functions at the end inspect parsed URLs, and derive defaults from them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};

use metastore_messages::socket_path;

use super::parse::{Parsed, refusal};
use super::types::{ListedMember, ListenHost, ListenUrl};

/// `http://host:port`, `https://host:port`, or a member's Unix socket `unix://NAME:NUMBER`. For a
/// socket, `host` is the name and `port` is the number.
pub(crate) struct Url {
    /// Without brackets.
    pub(crate) host: String,
    pub(crate) port: u16,
    /// The whole URL, with its scheme in lower case and without a trailing slash.
    pub(crate) text: String,
}

impl Url {
    /// Whether the host is `0.0.0.0` or `[::]`.
    fn has_wildcard_address(&self) -> bool {
        self.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified())
    }
}

fn url(text: &str) -> Parsed<Url> {
    let refused =
        || refusal("not the URL of a host and a port", "write for example http://localhost:2379");
    if is_unix(text) {
        return unix_peer_url(text);
    }
    if text.contains('@') {
        let reason = "a URL with a user or a password";
        return Err(refusal(reason, "write http://host:port"));
    }
    let (scheme, rest) = text.split_once("://").ok_or_else(refused)?;
    let scheme = scheme.to_ascii_lowercase();
    if !["http", "https"].contains(&scheme.as_str()) {
        return Err(refused());
    }

    let authority = rest.strip_suffix('/').unwrap_or(rest);
    let (host, port) = authority.rsplit_once(':').ok_or_else(refused)?;
    // `parse` would also accept a sign.
    if !port.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(refused());
    }
    let port: u16 = port.parse().map_err(|_| refused())?;
    let bare_host = match host.strip_prefix('[') {
        Some(after_bracket) => ipv6(after_bracket).ok_or_else(refused)?,
        None if is_host(host) => host,
        None => return Err(refused()),
    };
    Ok(Url { host: bare_host.to_owned(), port, text: format!("{scheme}://{host}:{port}") })
}

/// Parses a member's Unix socket. As in etcd, its name looks like a host and a port:
/// `unix://member-a:2380`.
fn unix_peer_url(text: &str) -> Parsed<Url> {
    let name = text.strip_prefix("unix://").or_else(|| text.strip_prefix("unix:"));
    if let Some(name) = name
        && !name.ends_with('/')
        && let Ok(parsed) = url(&format!("http://{name}"))
    {
        return Ok(Url { text: format!("unix://{name}"), ..parsed });
    }
    let reason =
        "a member's Unix socket is a file NAME:NUMBER in the working directory, without TLS";
    Err(refusal(reason, "write for example unix://member-a:2380, or http://localhost:2380"))
}

/// Returns the IPv6 address in `after_bracket`, which is a host without its opening `[`.
fn ipv6(after_bracket: &str) -> Option<&str> {
    let address = after_bracket.strip_suffix(']')?;
    address.parse::<Ipv6Addr>().is_ok().then_some(address)
}

fn is_host(host: &str) -> bool {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    !host.is_empty() && host.bytes().all(allowed)
}

/// The items of a comma-separated list, which must not be empty.
fn parse_list<T>(text: &str, parse: impl Fn(&str) -> Parsed<T>) -> Parsed<Vec<T>> {
    let items = text.split(',').map(str::trim).filter(|item| !item.is_empty());
    let parsed = items.map(parse).collect::<Parsed<Vec<T>>>()?;
    if parsed.is_empty() {
        return Err(refusal("an empty list", "write at least one http://host:port"));
    }
    Ok(parsed)
}

/// Parses URLs that core advertises, and normalises them as etcd does: without a trailing slash,
/// sorted, and without duplicates.
pub(crate) fn advertised_urls(text: &str) -> Parsed<Vec<String>> {
    advertised(text, |item| Ok(url(item)?.text))
}

/// Like [`advertised_urls`], with Unix sockets.
pub(crate) fn advertised_client_urls(text: &str) -> Parsed<Vec<String>> {
    advertised(text, |item| {
        if is_unix(item) {
            return Ok(unix_url(item)?.text);
        }
        Ok(url(item)?.text)
    })
}

fn advertised(text: &str, parse: impl Fn(&str) -> Parsed<String>) -> Parsed<Vec<String>> {
    let mut urls = parse_list(text, parse)?;
    urls.sort();
    urls.dedup();
    Ok(urls)
}

/// Parses a list of URLs, and keeps their order and any duplicates.
pub(crate) fn urls(text: &str) -> Parsed<Vec<Url>> {
    parse_list(text, url)
}

/// URLs to listen on, each once.
pub(crate) fn listen_urls(text: &str) -> Parsed<Vec<ListenUrl>> {
    let mut urls: Vec<ListenUrl> = Vec::new();
    for url in parse_list(text, listen_url)? {
        if !urls.contains(&url) {
            urls.push(url);
        }
    }
    Ok(urls)
}

/// Like [`listen_urls`], but a Unix socket must have the form `unix://NAME:NUMBER`, which is the
/// only form that members can connect to.
pub(crate) fn listen_peer_urls(text: &str) -> Parsed<Vec<ListenUrl>> {
    // `urls` accepts only the stricter form.
    urls(text)?;
    listen_urls(text)
}

fn is_unix(text: &str) -> bool {
    let scheme = text.split_once(':').map_or("", |(scheme, _)| scheme);
    ["unix", "unixs"].iter().any(|it| scheme.eq_ignore_ascii_case(it))
}

/// The URL of a Unix socket.
struct UnixUrl<'a> {
    /// The URL as it was given, with its scheme in lower case.
    text: String,
    /// `unix` or `unixs`.
    scheme: String,
    path: &'a str,
}

/// As in etcd, `//` after `unix:` or `unixs:` is optional.
fn unix_url(text: &str) -> Parsed<UnixUrl<'_>> {
    let remedy = "write for example unix:///run/metastore/client.sock";
    let is_file =
        |path: &str| !(path.is_empty() || path.ends_with('/') || path.contains(char::is_control));
    let (scheme, rest) = text.split_once(':').unwrap_or_default();
    let path = rest.strip_prefix("//").unwrap_or(rest);
    if !is_file(path) {
        return Err(refusal("the URL of a Unix socket must name a file", remedy));
    }
    if path.len() > socket_path::BYTES_MAX {
        let reason = format!("{} bytes are too many for the path of a socket", path.len());
        let remedy = format!("write a path of at most {} bytes", socket_path::BYTES_MAX);
        return Err(refusal(reason, remedy));
    }
    let scheme = scheme.to_ascii_lowercase();
    Ok(UnixUrl { text: format!("{scheme}:{rest}"), scheme, path })
}

fn listen_url(text: &str) -> Parsed<ListenUrl> {
    if is_unix(text) {
        let UnixUrl { scheme, path, .. } = unix_url(text)?;
        return Ok(ListenUrl {
            text: format!("{scheme}://{path}"),
            host: ListenHost::Unix,
            port: 0,
        });
    }
    let url = url(text)?;
    let host = match url.host.parse::<IpAddr>() {
        Ok(ip) => ListenHost::Ip(ip),
        Err(_) if url.host.eq_ignore_ascii_case("localhost") => ListenHost::Localhost,
        Err(_) => {
            let reason = "core cannot listen on a host name";
            return Err(refusal(reason, "write an IP address or localhost"));
        }
    };
    Ok(ListenUrl { text: url.text, host, port: url.port })
}

/// `name=url` pairs, in the order given.
pub(crate) fn members(text: &str) -> Parsed<Vec<(String, String)>> {
    parse_list(text, |item| {
        let refused = || refusal("a member without a name", "write name=http://host:port");
        let (name, address) = item.split_once('=').ok_or_else(refused)?;
        Ok((name.to_owned(), url(address)?.text))
    })
}

/// The members of METASTORE_INITIAL_CLUSTER by name, each with its URLs.
pub(crate) fn cluster(text: &str) -> Parsed<Vec<ListedMember>> {
    let mut urls: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (name, url) in members(text)? {
        urls.entry(name).or_default().insert(url);
    }
    let member = |(name, urls): (_, BTreeSet<_>)| ListedMember {
        name,
        peer_urls: urls.into_iter().collect(),
    };
    Ok(urls.into_iter().map(member).collect())
}

/// Returns `https` for an `https` URL, and `http` for any other, including a Unix socket.
pub(crate) fn scheme(url: &str) -> &'static str {
    if url.starts_with("https:") { "https" } else { "http" }
}

/// `host:port`: the same for `http` and `https`.
pub(crate) fn authority(url: &str) -> &str {
    url.split_once("://").map_or(url, |(_, authority)| authority)
}

/// Changes every URL in `listed` to `https` if the list has the member `name` with `http`, and that
/// member advertises the same addresses with `https`.
///
/// The list then predates the cluster's move to TLS. During that move, all members listen with TLS
/// before any of them advertises it, so the others can be reached with `https` too.
pub(crate) fn moved_to_tls(
    listed: Vec<ListedMember>,
    name: &str,
    advertised: &[String],
) -> Vec<ListedMember> {
    let with_tls = |member: &ListedMember| {
        let urls = member.peer_urls.iter().map(|url| format!("https://{}", authority(url)));
        let peer_urls = urls.collect::<BTreeSet<_>>().into_iter().collect();
        ListedMember { name: member.name.clone(), peer_urls }
    };
    let has_moved = |member: &ListedMember| {
        member.name == name
            && member.peer_urls != advertised
            && with_tls(member).peer_urls == advertised
    };
    if listed.iter().any(has_moved) { listed.iter().map(with_tls).collect() } else { listed }
}

/// The listen URLs for the advertised peer URLs. An IP address and `localhost` are kept. Any other
/// host name becomes `[::]`: it may resolve to any address of the host, and a pod's address
/// changes.
pub(crate) fn default_listen_peer_urls(advertised: &[String]) -> Vec<ListenUrl> {
    let mut urls: Vec<ListenUrl> = Vec::new();
    for url in advertised.iter().filter_map(|text| url(text).ok()) {
        if is_unix(&url.text) {
            urls.push(ListenUrl { text: url.text, host: ListenHost::Unix, port: 0 });
            continue;
        }
        let (host, host_text) = match url.host.parse::<IpAddr>() {
            Ok(ip @ IpAddr::V6(_)) => (ListenHost::Ip(ip), format!("[{ip}]")),
            Ok(ip) => (ListenHost::Ip(ip), url.host),
            Err(_) if url.host.eq_ignore_ascii_case("localhost") => {
                (ListenHost::Localhost, url.host)
            }
            Err(_) => (ListenHost::Ip(Ipv6Addr::UNSPECIFIED.into()), "[::]".to_owned()),
        };
        let text = format!("{}://{host_text}:{}", scheme(&url.text), url.port);
        if !urls.iter().any(|other| other.text == text) {
            urls.push(ListenUrl { text, host, port: url.port });
        }
    }
    urls
}

/// Whether only programs on the same host reach this URL.
pub(crate) fn is_local(text: &str) -> bool {
    let is_loopback = |host: &str| host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    let is_own = |it: Url| it.host.eq_ignore_ascii_case("localhost") || is_loopback(&it.host);
    is_unix(text) || url(text).is_ok_and(is_own)
}

/// Returns the reason why others cannot connect to an advertised URL, if it has a wildcard address
/// or port 0.
pub(crate) fn why_unreachable(text: &str) -> Option<String> {
    let url = url(text).ok()?;
    let why = if url.has_wildcard_address() {
        "it means every address"
    } else if url.port == 0 {
        "its port is 0"
    } else {
        return None;
    };
    Some(format!("others cannot connect to {}: {why}", url.text))
}

/// Replaces a wildcard address (`0.0.0.0`, `[::]`) in each URL with the host of the first peer URL,
/// so that clients can connect to it.
pub(crate) fn without_wildcards(client_urls: Vec<String>, peer_urls: &[String]) -> Vec<String> {
    let Some(host) = first_tcp_host(peer_urls) else { return client_urls };
    let replaced = |text: String| match url(&text) {
        Ok(url) if url.has_wildcard_address() => {
            format!("{}://{host}:{}", scheme(&url.text), url.port)
        }
        _ => text,
    };
    let mut urls: Vec<_> = client_urls.into_iter().map(replaced).collect();
    urls.sort();
    urls.dedup();
    urls
}

/// The host of the first URL that is not a Unix socket. An IPv6 address keeps its brackets.
fn first_tcp_host(urls: &[String]) -> Option<&str> {
    let first = urls.iter().find(|it| !is_unix(it))?;
    let (_scheme, authority) = first.split_once("://")?;
    let (host, _port) = authority.rsplit_once(':')?;
    Some(host)
}

#[cfg(test)]
#[path = "urls_tests.rs"]
mod tests;
