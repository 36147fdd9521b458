//! Parses the names in a certificate, and matches host names against them. The rules are those of
//! Go's crypto/x509, which etcd uses.

use std::net::IpAddr;

use x509_parser::asn1_rs::{Any, Class, Tag};
use x509_parser::prelude::{AttributeTypeAndValue, X509Name};

// The tags of a GeneralName.
const MAILBOX_TAG: u32 = 1;
const HOST_TAG: u32 = 2;
const URI_TAG: u32 = 6;
const ADDRESS_TAG: u32 = 7;

/// The four types of names that Go supports, from a subjectAltName or from name constraints.
#[derive(Debug, Default)]
pub(super) struct GeneralNames {
    pub hosts: Vec<String>,
    pub mailboxes: Vec<String>,
    pub uris: Vec<String>,
    /// In a constraint, the address is followed by its mask.
    pub addresses: Vec<Vec<u8>>,
    /// Whether there is a name of another type, such as a directory name.
    pub has_others: bool,
}

impl GeneralNames {
    /// Adds a GeneralName, whose tag gives its type (RFC 5280, section 4.2.1.6). Returns `None` if
    /// the name is malformed.
    pub(super) fn add(&mut self, name: &Any<'_>) -> Option<()> {
        let text = || str::from_utf8(name.data).ok().filter(|it| it.is_ascii()).map(str::to_owned);
        let is_simple = name.class() == Class::ContextSpecific && name.header.is_primitive();
        match name.tag().0 {
            MAILBOX_TAG if is_simple => self.mailboxes.push(text()?),
            HOST_TAG if is_simple => self.hosts.push(text()?.to_ascii_lowercase()),
            URI_TAG if is_simple => self.uris.push(text()?),
            ADDRESS_TAG if is_simple => self.addresses.push(name.data.to_vec()),
            _ => self.has_others = true,
        }
        Some(())
    }

    pub(super) fn count(&self) -> usize {
        self.hosts.len() + self.mailboxes.len() + self.uris.len() + self.addresses.len()
    }
}

/// Decodes an IPv4 or IPv6 address. Returns `None` for any other length.
pub(super) fn address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

/// Whether Go accepts the text as a URI. Go is strict only about control characters, percent
/// escapes, the scheme, the host and the port.
pub(super) fn is_uri(text: &str) -> bool {
    if text.contains(char::is_control) {
        return false;
    }
    let target = text.split(['?', '#']).next().unwrap_or_default();
    let rest = match target.split_once(':').filter(|(scheme, _)| !scheme.contains('/')) {
        Some((scheme, rest)) if is_scheme(scheme) && rest.starts_with('/') => rest,
        // In an opaque URI, such as `urn:x`, nothing after the scheme is checked.
        Some((scheme, _opaque)) => return is_scheme(scheme),
        None => target,
    };
    let is_escape = |it: &str| it.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    let authority = rest.strip_prefix("//").and_then(|it| it.split('/').next());
    let server = authority.and_then(|it| it.rsplit('@').next());
    rest.split('%').skip(1).all(is_escape)
        && server.is_none_or(|it| it.is_empty() || is_host_and_port(it))
}

fn is_scheme(text: &str) -> bool {
    text.starts_with(char::is_alphabetic) && is_alphanumeric_or(text, "+-.")
}

/// Whether `server` is a host, optionally followed by a colon and a port.
fn is_host_and_port(server: &str) -> bool {
    let (host, port) = match server.rsplit_once(':') {
        // The colons inside a bracketed IPv6 address do not introduce a port.
        Some(parts) if !server.ends_with(']') => parts,
        _ => (server, ""),
    };
    let is_in_brackets = host.starts_with('[') && host.ends_with(']');
    let is_host = is_in_brackets || is_alphanumeric_or(host, "-._~!$&'()*+,;=:<>\"%]");
    let has_empty_label = server.split('.').any(str::is_empty);
    is_host && port.bytes().all(|byte| byte.is_ascii_digit()) && !has_empty_label
}

/// Whether `text` consists of ASCII letters, digits and the characters in `punctuation`.
fn is_alphanumeric_or(text: &str, punctuation: &str) -> bool {
    text.chars().all(|it| it.is_ascii_alphanumeric() || punctuation.contains(it))
}

/// Returns the CommonName, or an empty string if there is none. If there are several, the last one
/// wins, as in Go. Returns `None` if the CommonName is not valid text.
pub(super) fn common_name(name: &X509Name<'_>) -> Option<String> {
    match name.iter_common_name().last() {
        Some(attribute) => text(attribute),
        None => Some(String::new()),
    }
}

/// The name by which messages refer to a subject or an issuer: its CommonName, or else its last
/// attribute.
pub(super) fn label(name: &X509Name<'_>) -> String {
    let last = || name.iter_attributes().last().and_then(text);
    common_name(name).filter(|it| !it.is_empty()).or_else(last).unwrap_or_default()
}

fn text(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let value = attribute.attr_value();
    match value.tag() {
        // Go and OpenSSL read it as Latin-1.
        Tag::T61String => Some(value.data.iter().copied().map(char::from).collect()),
        Tag::BmpString => {
            let (pairs, []) = value.data.as_chunks::<2>() else { return None };
            // A terminating NUL is not part of the text.
            let pairs = pairs.strip_suffix(&[[0_u8; 2]]).unwrap_or(pairs);
            pairs.iter().map(|pair| char::from_u32(u16::from_be_bytes(*pair).into())).collect()
        }
        _ => attribute.as_str().ok().map(str::to_owned),
    }
}

/// The names that identify the owner of a certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct Names {
    /// Empty if there is none.
    pub common_name: String,
    /// In lower case.
    pub hosts: Vec<String>,
    pub addresses: Vec<IpAddr>,
}

impl Names {
    pub(super) fn new(common_name: String, alternatives: &GeneralNames) -> Self {
        let addresses = alternatives.addresses.iter().filter_map(|bytes| address(bytes));
        let addresses = addresses.map(|it| it.to_canonical()).collect();
        Self { common_name, hosts: alternatives.hosts.clone(), addresses }
    }

    /// Whether the certificate is valid for a host name or an IP address. A wildcard matches
    /// exactly one label, and the CommonName is ignored.
    pub(crate) fn cover(&self, host: &str) -> bool {
        if let Ok(address) = host.trim_matches(['[', ']']).parse::<IpAddr>() {
            return self.addresses.contains(&address.to_canonical());
        }
        // `host` matches both with and without its trailing dot.
        let written = host.to_ascii_lowercase();
        let host = written.trim_end_matches('.');
        let is_wildcard_for_host = |name: &str| match host.split_once('.') {
            Some((label, parent)) => !label.is_empty() && name.strip_prefix("*.") == Some(parent),
            None => false,
        };
        self.hosts.iter().any(|name| name == host || *name == written || is_wildcard_for_host(name))
    }
}
