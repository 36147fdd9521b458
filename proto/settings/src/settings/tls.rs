//! The settings of TLS. Only core opens the files: the sidecar's container need not mount them.

use std::path::PathBuf;

use crate::finding::ConfigError;
use crate::table::{Field, Fields};
use crate::value::ListenUrl;
use crate::value::ciphers::{self, CipherSuite, TlsVersion};
use crate::value::parse;

#[derive(Clone, Debug)]
pub struct TlsSettings {
    pub client: PortTlsSettings,
    pub peer: PortTlsSettings,
    /// The lifetime of a generated certificate, in years; at least 1.
    pub self_signed_cert_validity: u32,
    /// An empty list allows all suites that core supports.
    pub cipher_suites: Vec<CipherSuite>,
    pub min_version: TlsVersion,
    pub max_version: TlsVersion,
}

/// A file, and the variable that names it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFile {
    pub variable: &'static str,
    pub path: PathBuf,
}

/// TLS on the client port, or on the peer port.
#[derive(Clone, Debug, Default)]
pub struct PortTlsSettings {
    /// A listen URL has `https`.
    pub serves_tls: bool,
    /// A listen URL has `http`.
    pub serves_plain: bool,
    pub cert_file: Option<TlsFile>,
    pub key_file: Option<TlsFile>,
    /// For calls to other members, in place of `cert_file`.
    pub client_cert_file: Option<TlsFile>,
    pub client_key_file: Option<TlsFile>,
    /// If this is set, each caller must present a certificate that one of these CAs has signed.
    pub trusted_ca_file: Option<TlsFile>,
    pub crl_file: Option<TlsFile>,
    /// The CommonName of a caller's certificate is its user.
    pub client_cert_auth: bool,
    /// A caller's certificate must have one of these CommonNames. An empty list allows any.
    pub allowed_cn: Vec<String>,
    /// A caller's certificate must be valid for one of these hosts. An empty list allows any.
    pub allowed_hostname: Vec<String>,
    /// A caller's certificate must name the address from which it calls.
    pub checks_address: bool,
    /// Core generates a self-signed certificate. This is false if `cert_file` is set.
    pub auto_tls: bool,
}

impl PortTlsSettings {
    /// Whether every caller has shown a certificate that was verified.
    pub fn is_authenticated(&self) -> bool {
        self.serves_tls && !self.serves_plain && self.trusted_ca_file.is_some()
    }

    /// Whether a caller must present a certificate on the URLs that have TLS.
    pub fn requires_certificates(&self) -> bool {
        self.serves_tls && (self.trusted_ca_file.is_some() || self.client_cert_auth)
    }

    pub fn has_certificate(&self) -> bool {
        self.auto_tls || self.cert_file.is_some()
    }

    /// Whether the system's CAs verify the certificates of callers, as in etcd.
    pub fn trusts_system(&self) -> bool {
        self.client_cert_auth && self.trusted_ca_file.is_none() && !self.auto_tls
    }

    /// With auto TLS, clears the settings that verify other members' certificates, because etcd
    /// ignores them in that case.
    pub(super) fn clear_verification_if_auto_tls(&mut self) {
        if self.auto_tls {
            self.trusted_ca_file = None;
            self.crl_file = None;
            self.allowed_cn = Vec::new();
            self.allowed_hostname = Vec::new();
        }
    }

    fn listening_on(urls: &[ListenUrl]) -> Self {
        Self {
            serves_tls: urls.iter().any(ListenUrl::has_tls),
            serves_plain: !urls.iter().all(ListenUrl::has_tls),
            ..Self::default()
        }
    }
}

impl TlsSettings {
    pub(crate) fn parse(
        fields: &Fields,
        client_urls: &[ListenUrl],
        metrics_urls: &[ListenUrl],
        peer_urls: &[ListenUrl],
        errors: &mut Vec<ConfigError>,
    ) -> Self {
        let client = PortTlsSettings {
            cert_file: file(&fields.cert_file),
            key_file: file(&fields.key_file),
            trusted_ca_file: file(&fields.trusted_ca_file),
            crl_file: file(&fields.client_crl_file),
            client_cert_auth: fields.client_cert_auth.take(errors, parse::boolean),
            allowed_hostname: list(&fields.client_cert_allowed_hostname),
            auto_tls: fields.auto_tls.take(errors, parse::boolean) && !fields.cert_file.is_given(),
            // An `https://` metrics URL uses the certificate of the client port, so it counts here.
            // A plain metrics URL does not count for `serves_plain`, because it gives no access to
            // the data.
            serves_tls: client_urls.iter().chain(metrics_urls).any(ListenUrl::has_tls),
            ..PortTlsSettings::listening_on(client_urls)
        };
        let peer = PortTlsSettings {
            cert_file: file(&fields.peer_cert_file),
            key_file: file(&fields.peer_key_file),
            client_cert_file: file(&fields.peer_client_cert_file),
            client_key_file: file(&fields.peer_client_key_file),
            trusted_ca_file: file(&fields.peer_trusted_ca_file),
            crl_file: file(&fields.peer_crl_file),
            client_cert_auth: fields.peer_client_cert_auth.take(errors, parse::boolean),
            allowed_cn: list(&fields.peer_cert_allowed_cn),
            allowed_hostname: list(&fields.peer_cert_allowed_hostname),
            checks_address: !fields.peer_skip_client_san_verification.take(errors, parse::boolean),
            auto_tls: fields.peer_auto_tls.take(errors, parse::boolean)
                && !fields.peer_cert_file.is_given(),
            ..PortTlsSettings::listening_on(peer_urls)
        };
        let years = fields.self_signed_cert_validity.take(errors, parse::count(1..=1000));
        let max_version = fields.tls_max_version.take_optional(errors, TlsVersion::parse);
        Self {
            client,
            peer,
            self_signed_cert_validity: years,
            cipher_suites: fields.cipher_suites.take(errors, ciphers::suites),
            min_version: fields.tls_min_version.take(errors, TlsVersion::parse),
            max_version: max_version.unwrap_or(TlsVersion::Tls13),
        }
    }
}

pub(super) fn file(field: &Field) -> Option<TlsFile> {
    field.is_given().then(|| TlsFile { variable: field.variable.name, path: field.text().into() })
}

fn list(field: &Field) -> Vec<String> {
    let items = field.text().split(',').map(str::trim);
    items.filter(|item| !item.is_empty()).map(str::to_owned).collect()
}
