//! Versions of TLS and cipher suites, by the names that etcd takes from Go.

use super::parse::{Parsed, refusal};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TlsVersion {
    Tls12,
    Tls13,
}

impl TlsVersion {
    pub(crate) fn parse(text: &str) -> Parsed<Self> {
        match text.to_ascii_uppercase().as_str() {
            "TLS1.2" => Ok(Self::Tls12),
            "TLS1.3" => Ok(Self::Tls13),
            _ => Err(refusal("not a version of TLS that core has", "write TLS1.2 or TLS1.3")),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CipherSuite {
    /// A suite of TLS 1.2, with its number in IANA's registry.
    Tls12(u16),
    /// Any suite of TLS 1.3. As in Go, these are always enabled, so listing one has no effect.
    Tls13,
    /// A suite that Go supports and core does not, because it lacks forward secrecy or
    /// authenticated encryption.
    Weak(&'static str),
}

const TLS12: [(&str, u16); 8] = [
    ("TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256", 0xc02b),
    ("TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384", 0xc02c),
    ("TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305", 0xcca9),
    ("TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256", 0xcca9),
    ("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", 0xc02f),
    ("TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384", 0xc030),
    ("TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305", 0xcca8),
    ("TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256", 0xcca8),
];
const TLS13: [&str; 3] =
    ["TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256"];
const WEAK: [&str; 16] = [
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_RC4_128_SHA",
    "TLS_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_RSA_WITH_RC4_128_SHA",
];

/// What to write in place of a list that cannot be used.
pub(crate) const SUITES_REMEDY: &str =
    "list suites with ECDHE and GCM or CHACHA20, such as TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256";

/// A comma-separated list, which may be empty.
pub(crate) fn suites(text: &str) -> Parsed<Vec<CipherSuite>> {
    text.split(',').map(str::trim).filter(|name| !name.is_empty()).map(suite).collect()
}

fn suite(name: &str) -> Parsed<CipherSuite> {
    if let Some((_, number)) = TLS12.into_iter().find(|(known, _)| *known == name) {
        Ok(CipherSuite::Tls12(number))
    } else if TLS13.contains(&name) {
        Ok(CipherSuite::Tls13)
    } else if let Some(weak) = WEAK.into_iter().find(|it| *it == name) {
        Ok(CipherSuite::Weak(weak))
    } else {
        Err(refusal("not a list of Go's names of cipher suites", SUITES_REMEDY))
    }
}
