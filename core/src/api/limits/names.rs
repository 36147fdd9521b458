//! The name that identifies a client for the limits, and the check whether the operator has
//! exempted that client from the rate limits.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use ipnet::IpNet;
use metastore_settings::Exempt;

/// A name is shortened to this many characters for display. This is the maximum length of a
/// CommonName in X.509.
const SHOWN_CHARS_MAX: usize = 64;

/// The name of a client: its user, else its certificate, else its address.
///
/// A user's name and a CommonName are untrusted texts of any length. Log and show them only through
/// `Display`, which escapes and shortens them.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum ClientName {
    /// The user of the call's token.
    User(Arc<str>),
    /// The CommonName of the client's certificate, for a call without a token.
    Certificate(Arc<str>),
    Address(Address),
}

impl ClientName {
    /// Whether `exempt` covers the calls that this client sends from `address`.
    pub(super) fn is_exempt(&self, address: Address, exempt: &[Exempt]) -> bool {
        exempt.iter().any(|item| match (item, self) {
            (Exempt::Network(network), _) => address.is_in(network),
            // An exempt user also covers a certificate with that CommonName, because the
            // certificate authenticates as that user.
            (Exempt::User(listed), Self::User(name) | Self::Certificate(name))
            | (Exempt::Certificate(listed), Self::Certificate(name)) => listed.as_str() == &**name,
            (Exempt::User(_) | Exempt::Certificate(_), _) => false,
        })
    }
}

/// `user:alice`, `cn:"Build Server"` or `10.0.0.1`. An unusual name is quoted, so that it cannot
/// pass for another field or line of the log.
impl fmt::Display for ClientName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, name) = match self {
            Self::User(name) => ("user", name),
            Self::Certificate(name) => ("cn", name),
            Self::Address(address) => return write!(f, "{address}"),
        };
        let shown: String = name.chars().take(SHOWN_CHARS_MAX).collect();
        let rest = if shown.len() < name.len() { "…" } else { "" };
        let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_.:@/*".contains(letter);
        if !shown.is_empty() && shown.chars().all(is_plain) {
            write!(f, "{kind}:{shown}{rest}")
        } else {
            write!(f, "{kind}:{shown:?}{rest}")
        }
    }
}

/// An IPv4 address, or the /64 prefix of an IPv6 address: one machine usually owns a whole /64.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Address(IpAddr);

impl Address {
    /// Whether this client is in `network`. An IPv6 network smaller than a /64, such as a single
    /// address, matches the whole /64, because that is one client.
    fn is_in(self, network: &IpNet) -> bool {
        network.contains(&self.0) || Self::from(network.addr()) == self
    }
}

impl From<IpAddr> for Address {
    fn from(address: IpAddr) -> Self {
        const PREFIX_64_MASK: u128 = u128::MAX << 64;
        Self(match address.to_canonical() {
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & PREFIX_64_MASK).into(),
            address @ IpAddr::V4(_) => address,
        })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            IpAddr::V4(address) => write!(f, "{address}"),
            IpAddr::V6(network) => write!(f, "{network}/64"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(text: &str) -> Address {
        Address::from(text.parse::<IpAddr>().unwrap())
    }

    #[test]
    fn an_ipv6_client_is_its_network() {
        let name = |text: &str| ClientName::Address(address(text)).to_string();
        assert_eq!(name("2001:db8:0:1:2::3"), "2001:db8:0:1::/64");
        assert_eq!(name("::ffff:10.0.0.1"), "10.0.0.1");
    }

    #[test]
    fn a_name_is_shown_as_one_field_of_one_line() {
        for (name, shown) in [
            ("alice@example.com", "user:alice@example.com"),
            ("", r#"user:"""#),
            ("a calls=1", r#"user:"a calls=1""#),
            ("a\"\n\u{1b}[2J\u{202e}", r#"user:"a\"\n\u{1b}[2J\u{202e}""#),
        ] {
            assert_eq!(ClientName::User(name.into()).to_string(), shown);
        }
        assert_eq!(ClientName::Certificate("system:node".into()).to_string(), "cn:system:node");
    }

    #[test]
    fn a_long_name_is_shortened() {
        let shown = |name: String| ClientName::User(name.into()).to_string();
        let longest = "a".repeat(SHOWN_CHARS_MAX);
        assert_eq!(shown(longest.clone()), format!("user:{longest}"));
        assert_eq!(shown("a".repeat(1 << 20)), format!("user:{longest}…"));
        assert_eq!(shown("ä".repeat(100)), format!("user:\"{}\"…", "ä".repeat(SHOWN_CHARS_MAX)));
    }

    #[test]
    fn an_exempt_user_is_also_a_certificate_but_not_the_reverse() {
        let from = address("10.0.0.1");
        let names = [
            ClientName::User("a".into()),
            ClientName::Certificate("a".into()),
            ClientName::User("ab".into()),
            ClientName::Address(from),
        ];
        let covered = |item: Exempt| {
            let exempt = [item];
            names.each_ref().map(|name| name.is_exempt(from, &exempt))
        };
        assert_eq!(covered(Exempt::User("a".to_owned())), [true, true, false, false]);
        assert_eq!(covered(Exempt::Certificate("a".to_owned())), [false, true, false, false]);
        assert_eq!(covered(Exempt::User("10.0.0.1".to_owned())), [false; 4]);
        assert_eq!(covered(Exempt::Network("10.0.0.0/8".parse().unwrap())), [true; 4]);
    }
}
