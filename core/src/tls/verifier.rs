//! Lets rustls ask [`Trust`], and puts the errors of a handshake into words.

use std::io;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use super::certificate::{ALGORITHMS, Role, has_signed, parse};
use super::trust::Trust;

type Signed = Result<HandshakeSignatureValid, Error>;

/// Verifies callers, and the members that this one calls.
#[derive(Debug)]
pub(super) struct Verifier(pub Arc<Trust>);

/// Accepts the self-signed certificate of any member that this one calls.
#[derive(Debug)]
pub(super) struct AnyServer;

/// rustls's own function parses the certificate with webpki, which refuses version 1.
fn verify_tls12(message: &[u8], der: &[u8], signed: &DigitallySignedStruct) -> Signed {
    let of_scheme = ALGORITHMS.mapping.iter().find(|it| it.0 == signed.scheme);
    let algorithms = of_scheme.map(|it| it.1).unwrap_or_default();
    if has_signed(&parse(der)?, algorithms, message, signed.signature()) {
        Ok(HandshakeSignatureValid::assertion())
    } else {
        Err(CertificateError::BadSignature.into())
    }
}

fn verify_tls13(message: &[u8], der: &[u8], signed: &DigitallySignedStruct) -> Signed {
    let certificate = parse(der)?;
    let key = SubjectPublicKeyInfoDer::from(certificate.public_key().raw);
    rustls::crypto::verify_tls13_signature_with_raw_key(message, &key, signed, &ALGORITHMS)
}

/// The methods by which the other side proves that it has the key of its certificate.
macro_rules! verify_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Signed {
            verify_tls12(message, certificate, signed)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Signed {
            verify_tls13(message, certificate, signed)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            ALGORITHMS.supported_schemes()
        }
    };
}

impl ClientCertVerifier for Verifier {
    /// Without hints a client sends what it has, and the log can say why that is refused.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.0.verify(leaf, intermediates, Role::Client, now)?;
        Ok(ClientCertVerified::assertion())
    }

    verify_signatures!();
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.0.verify(leaf, intermediates, Role::Server, now)?.cover(&host.to_str()) {
            Ok(ServerCertVerified::assertion())
        } else {
            Err(CertificateError::NotValidForName.into())
        }
    }

    verify_signatures!();
}

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _leaf: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _host: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    verify_signatures!();
}

/// Why a handshake has failed. "It" is the other side.
pub fn reason(error: &io::Error) -> String {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(Error::InvalidCertificate(refusal)) => refusal_in_words(refusal),
        Some(Error::NoCertificatesPresented) => "it has sent no certificate".to_owned(),
        Some(Error::AlertReceived(alert)) => {
            format!("it refuses this member with the alert {alert:?}")
        }
        Some(Error::InvalidMessage(what)) => format!("what it sends is not TLS ({what:?})"),
        Some(Error::PeerIncompatible(what)) => {
            format!("it has no version of TLS or cipher suite in common with core ({what:?})")
        }
        _ => error.to_string(),
    }
}

pub(super) fn refusal_in_words(refusal: &CertificateError) -> String {
    let words = match refusal {
        CertificateError::Expired => "has expired",
        CertificateError::NotValidYet => "is not valid yet",
        CertificateError::Revoked => "is revoked",
        CertificateError::UnknownIssuer => "is not signed by a trusted CA that is valid now",
        CertificateError::NotValidForName => "is not valid for the host of the URL",
        CertificateError::InvalidPurpose => "lacks the extended key usage (clientAuth, serverAuth)",
        CertificateError::ApplicationVerificationFailure => {
            "has no allowed CommonName or host name"
        }
        other => return format!("its certificate is refused: {other}"),
    };
    format!("its certificate {words}")
}
