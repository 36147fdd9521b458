//! Trusts an object store whose own TLS certificate is in `SSL_CERT_FILE`.
//!
//! `openssl req -x509` marks a self-signed certificate as a CA. OpenSSL and Go accept such a
//! certificate from a server if the client trusts exactly that certificate, but rustls refuses it.
//! The verifier here accepts it if its name and its period of validity are correct.

use std::sync::Arc;

use object_store::client::HttpClient;
use object_store::{ClientConfigKey, ClientOptions};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use rustls_platform_verifier::Verifier;
use x509_parser::extensions::GeneralName::{DNSName, IPAddress};

/// The server certificates in `SSL_CERT_FILE`. An ordinary bundle of CAs contains none.
#[derive(Clone, Debug)]
pub(super) struct Pinned(Vec<CertificateDer<'static>>);

impl Pinned {
    /// Returns `None` if the file is unreadable, or contains no server certificate.
    pub(super) fn read(file: impl AsRef<std::path::Path>) -> Option<Self> {
        let all = CertificateDer::pem_file_iter(file).ok()?.flatten();
        let pinned: Vec<_> = all.filter(names_a_server).collect();
        if pinned.is_empty() { None } else { Some(Self(pinned)) }
    }

    /// Builds an HTTP client that also accepts the pinned certificates. Returns `None` if that
    /// fails, or if `options` ask for a proxy or disable verification. The caller then uses the
    /// default client of `object_store`.
    pub(super) fn client(&self, options: &ClientOptions) -> Option<HttpClient> {
        let value = |key| options.get_config_value(&key);
        let is_set = |key| value(key).is_some_and(|it| is_true(&it));
        if value(ClientConfigKey::ProxyUrl).is_some()
            || is_set(ClientConfigKey::AllowInvalidCertificates)
        {
            return None;
        }

        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let platform = Verifier::new(Arc::clone(&provider)).ok()?;
        let verifier = Arc::new(PinningVerifier { pinned: self.clone(), platform });
        let tls = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .ok()?
            .dangerous()
            .with_custom_certificate_verifier(verifier)
            .with_no_client_auth();

        let mut builder = reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .https_only(!is_set(ClientConfigKey::AllowHttp))
            .http1_only();
        if let Some(timeout) = value(ClientConfigKey::Timeout) {
            builder = builder.timeout(humantime::parse_duration(&timeout).ok()?);
        }
        if let Some(timeout) = value(ClientConfigKey::ConnectTimeout) {
            builder = builder.connect_timeout(humantime::parse_duration(&timeout).ok()?);
        }
        builder.build().ok().map(HttpClient::new)
    }
}

/// Whether the certificate has a DNS name or an IP address as a subjectAltName.
fn names_a_server(certificate: &CertificateDer<'_>) -> bool {
    let Ok((_, parsed)) = x509_parser::parse_x509_certificate(certificate) else { return false };
    let Ok(Some(names)) = parsed.subject_alternative_name() else { return false };
    names.value.general_names.iter().any(|it| matches!(it, DNSName(_) | IPAddress(_)))
}

/// Parses a boolean setting in the same way as `object_store`.
pub(super) fn is_true(value: &str) -> bool {
    ["1", "true", "on", "yes", "y"].iter().any(|it| it.eq_ignore_ascii_case(value))
}

#[derive(Debug)]
struct PinningVerifier {
    pinned: Pinned,
    platform: Verifier,
}

impl ServerCertVerifier for PinningVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if !self.pinned.0.contains(end_entity) {
            return self.platform.verify_server_cert(end_entity, intermediates, name, ocsp, now);
        }
        verify_server_name(&ParsedCertificate::try_from(end_entity)?, name)?;
        let (_, parsed) = x509_parser::parse_x509_certificate(end_entity)
            .map_err(|_| CertificateError::BadEncoding)?;
        let validity = parsed.validity();
        let now = now.as_secs().cast_signed();
        if now < validity.not_before.timestamp() {
            Err(CertificateError::NotValidYet.into())
        } else if now > validity.not_after.timestamp() {
            Err(CertificateError::Expired.into())
        } else {
            Ok(ServerCertVerified::assertion())
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.platform.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.platform.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.platform.supported_verify_schemes()
    }
}
