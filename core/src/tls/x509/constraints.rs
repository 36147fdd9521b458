//! Name constraints: the DNS names, IP addresses, email addresses and URIs for which a CA may issue
//! certificates. They apply to the subjectAltName, and not to the subject.

use std::net::IpAddr;

use super::names::{GeneralNames, address};
use super::refusal::quoted;

#[derive(Debug, Default)]
pub(super) struct Constraints {
    pub permitted: GeneralNames,
    pub excluded: GeneralNames,
}

impl Constraints {
    pub(super) fn count(&self) -> usize {
        self.permitted.count() + self.excluded.count()
    }

    /// Whether all constraints are well formed. A certificate with a malformed constraint must be
    /// refused, because a malformed exclusion would exclude nothing.
    pub(super) fn are_well_formed(&self) -> bool {
        let is_domain_constraint =
            |text: &String| is_domain(text.strip_prefix('.').unwrap_or(text)) && text != ".";
        let is_uri_constraint =
            |text: &String| is_domain_constraint(text) && text.parse::<IpAddr>().is_err();
        let is_mail_constraint = |text: &String| {
            if text.contains('@') { mailbox(text).is_some() } else { is_domain_constraint(text) }
        };
        [&self.permitted, &self.excluded].into_iter().all(|names| {
            names.hosts.iter().all(is_domain_constraint)
                && names.uris.iter().all(is_uri_constraint)
                && names.mailboxes.iter().all(is_mail_constraint)
                && names.addresses.iter().all(|bytes| is_network(bytes))
        })
    }

    /// Describes the first of these names that the constraints do not allow.
    pub(super) fn violation(&self, names: &GeneralNames) -> Option<String> {
        if let Some(host) = names.hosts.iter().find(|it| !self.allows_host(it)) {
            return Some(describe_name("DNS name", host));
        }
        if let Some(uri) = names.uris.iter().find(|it| !self.allows_uri(it)) {
            return Some(describe_name("URI", uri));
        }
        if let Some(text) = names.mailboxes.iter().find(|it| !self.allows_mailbox(it)) {
            return Some(describe_name("email address", text));
        }
        let refused = names.addresses.iter().find(|it| !self.allows_address(it))?;
        Some(match address(refused) {
            Some(address) => format!("the IP address {address}"),
            None => "a malformed IP address".to_owned(),
        })
    }

    fn allows_host(&self, host: &str) -> bool {
        is_domain(host) && allows_domain(&self.permitted.hosts, &self.excluded.hosts, host)
    }

    fn allows_uri(&self, uri: &str) -> bool {
        let Some(host) = host_of(uri) else { return false };
        allows_domain(&self.permitted.uris, &self.excluded.uris, host)
    }

    fn allows_mailbox(&self, text: &str) -> bool {
        let Some(mail) = mailbox(text) else { return false };
        // A constraint is either a whole email address, which must be equal, or a domain, which is
        // compared by `covers`.
        let matches = |constraint: &str, covers: fn(&str, &str) -> bool| match mailbox(constraint) {
            Some(whole) => whole == mail,
            None => covers(constraint, &mail.domain),
        };
        let permitted = &self.permitted.mailboxes;
        let is_permitted = permitted.is_empty() || permitted.iter().any(|it| matches(it, contains));
        is_permitted && !self.excluded.mailboxes.iter().any(|it| matches(it, overlaps))
    }

    fn allows_address(&self, bytes: &[u8]) -> bool {
        let is_in = |networks: &[Vec<u8>]| networks.iter().any(|it| is_in_network(it, bytes));
        (self.permitted.addresses.is_empty() || is_in(&self.permitted.addresses))
            && !is_in(&self.excluded.addresses)
    }
}

fn describe_name(what: &str, name: &str) -> String {
    format!("the {what} {}", quoted(name))
}

/// Whether `domain` is permitted and not excluded. An empty list `permitted` permits every domain.
fn allows_domain(permitted: &[String], excluded: &[String], domain: &str) -> bool {
    (permitted.is_empty() || permitted.iter().any(|it| contains(it, domain)))
        && !excluded.iter().any(|it| overlaps(it, domain))
}

/// A constraint contains its domain and all subdomains. With a leading dot it contains only the
/// subdomains, and an empty constraint contains everything.
fn contains(constraint: &str, domain: &str) -> bool {
    let Some(start) = domain.len().checked_sub(constraint.len()) else { return false };
    let Some((labels, suffix)) = domain.split_at_checked(start) else { return false };
    let is_at_label_boundary =
        labels.is_empty() || labels.ends_with('.') || suffix.starts_with('.');
    constraint.is_empty() || (is_at_label_boundary && suffix.eq_ignore_ascii_case(constraint))
}

/// Whether an exclusion applies to `domain`. Unlike [`contains`], it also applies to a wildcard
/// that could match the excluded name: excluding `db.example.com` refuses `*.example.com`.
fn overlaps(constraint: &str, domain: &str) -> bool {
    let are_siblings = match (constraint.split_once('.'), domain.split_once('.')) {
        (Some((_, one_parent)), Some((_, other_parent))) => {
            one_parent.eq_ignore_ascii_case(other_parent)
        }
        _ => false,
    };
    contains(constraint, domain) || (domain.starts_with('*') && are_siblings)
}

/// Whether `text` is empty, or consists of non-empty labels of printable ASCII.
fn is_domain(text: &str) -> bool {
    let is_label = |it: &str| !it.is_empty() && it.bytes().all(|byte| byte.is_ascii_graphic());
    text.is_empty() || text.split('.').all(is_label)
}

/// Returns the host name of a URI, or `None` if the URI is malformed, has no host, or has an IP
/// address as its host.
fn host_of(uri: &str) -> Option<&str> {
    let (scheme, rest) = uri.split_once("//")?;
    let is_scheme = |it: &str| it.bytes().all(|b| b.is_ascii_alphanumeric() || b"+-.".contains(&b));
    if !scheme.is_empty() && !scheme.strip_suffix(':').is_some_and(is_scheme) {
        return None;
    }
    let authority = rest.split(['/', '?', '#']).next()?.rsplit('@').next()?;
    let (host, port) = authority.split_once(':').unwrap_or((authority, ""));
    let is_name = !host.is_empty() && !host.contains(['[', '%', '\\']) && is_domain(host);
    let is_port_valid = port.bytes().all(|byte| byte.is_ascii_digit());
    (is_name && is_port_valid && host.parse::<IpAddr>().is_err()).then_some(host)
}

#[derive(PartialEq, Eq)]
struct Mailbox {
    /// The local part, without its quoting.
    local: String,
    /// In lower case.
    domain: String,
}

/// Parses an email address (RFC 5321, section 4.1.2).
fn mailbox(text: &str) -> Option<Mailbox> {
    let (written, domain) = text.rsplit_once('@')?;
    let in_quotes = written.strip_prefix('"').and_then(|it| it.strip_suffix('"'));
    let needs_no_escape = |letter: char| match in_quotes {
        Some(_) => !"\"\0\t\r\n".contains(letter),
        None => letter.is_ascii_graphic() && !"\"(),:;<>@[]".contains(letter),
    };
    let mut letters = in_quotes.unwrap_or(written).chars();
    let mut local = String::new();
    while let Some(letter) = letters.next() {
        local.push(match letter {
            '\\' => letters.next()?,
            _ if needs_no_escape(letter) => letter,
            _ => return None,
        });
    }
    let has_atoms = in_quotes.is_some() || local.split('.').all(|atom| !atom.is_empty());
    (has_atoms && is_domain(domain)).then(|| Mailbox { local, domain: domain.to_ascii_lowercase() })
}

/// Whether `bytes` is an IPv4 or IPv6 address followed by a valid mask, in which all one bits
/// precede all zero bits.
fn is_network(bytes: &[u8]) -> bool {
    let mask = bytes.iter().skip(bytes.len() / 2);
    let mut rest = mask.skip_while(|byte| **byte == u8::MAX);
    let is_ones_then_zeros = |byte: &u8| byte.leading_ones() + byte.trailing_zeros() == 8;
    matches!(bytes.len(), 8 | 32)
        && rest.next().is_none_or(is_ones_then_zeros)
        && rest.all(|byte| *byte == 0)
}

fn is_in_network(network: &[u8], address: &[u8]) -> bool {
    let (base, mask) = network.split_at(network.len() / 2);
    base.len() == address.len()
        && base.iter().zip(address).zip(mask).all(|((one, other), mask)| (one ^ other) & mask == 0)
}
