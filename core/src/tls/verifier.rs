//! Implements the certificate verifiers of rustls with [`Trust`], which applies the rules of Go's
//! crypto/x509, as etcd does.

use std::borrow::Cow;
use std::cell::Cell;
use std::io;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use super::server_name::unmasked;
use super::x509::{ALGORITHMS, Certificate, Refusal, Role, Trust};

type SignatureResult = Result<HandshakeSignatureValid, Error>;

tokio::task_local! {
    /// Why the current handshake has refused a certificate. It is passed outside of rustls, because
    /// a rustls error can select a specific TLS alert or carry a message, but not both.
    static REFUSAL: Cell<Option<Refusal>>;
}

/// Runs a handshake, and also returns why the other side's certificate was refused, if it was.
pub(super) async fn with_refusal<T>(handshake: impl Future<Output = T>) -> (T, Option<io::Error>) {
    let run = async { (handshake.await, REFUSAL.with(Cell::take).map(io::Error::other)) };
    REFUSAL.scope(Cell::new(None), run).await
}

/// Records the refusal for [`with_refusal`], if that is running, and returns the rustls error that
/// selects the alert.
fn refuse(refusal: Refusal) -> Error {
    let kind = refusal.kind.clone();
    REFUSAL.try_with(|noted| noted.set(Some(refusal))).ok();
    kind.into()
}

/// Verifies the certificates of callers, which are clients or other members.
#[derive(Debug)]
pub(super) struct ClientVerifier {
    trust: Arc<Trust>,
    /// The names of the acceptable CAs, which are sent to the caller.
    hints: Vec<DistinguishedName>,
    /// Whether the caller's ClientHello was altered to hide an invalid server name from rustls
    /// (`server_name.rs`). In TLS 1.2 the caller signs the original hello, so the change must be
    /// undone before the signature is verified.
    unmasks: bool,
}

impl ClientVerifier {
    pub(super) fn new(trust: Arc<Trust>, unmasks: bool) -> Self {
        Self { hints: trust.hints(), trust, unmasks }
    }
}

/// Verifies the servers that this member calls.
#[derive(Debug)]
pub(super) struct ServerVerifier(pub Arc<Trust>);

/// Accepts any server certificate. It is used with automatic TLS, where each member has a
/// self-signed certificate.
#[derive(Debug)]
pub(super) struct AnyServer;

/// Verifies a handshake signature of TLS 1.2 with the key of the certificate `der`. The function of
/// rustls is not used, because it parses the certificate with webpki, which refuses X.509 version
/// 1.
fn verify_tls12(message: &[u8], der: &[u8], signed: &DigitallySignedStruct) -> SignatureResult {
    let of_scheme = ALGORITHMS.mapping.iter().find(|(scheme, _)| *scheme == signed.scheme);
    let algorithms = of_scheme.map(|(_, algorithms)| *algorithms).unwrap_or_default();
    let key = Certificate::parse(der).map_err(refuse)?.key;
    if key.has_signed(algorithms, message, signed.signature()) {
        Ok(HandshakeSignatureValid::assertion())
    } else {
        Err(CertificateError::BadSignature.into())
    }
}

fn verify_tls13(message: &[u8], der: &[u8], signed: &DigitallySignedStruct) -> SignatureResult {
    let key = Certificate::parse(der).map_err(refuse)?.key;
    rustls::crypto::verify_tls13_signature_with_raw_key(message, &key.der, signed, &ALGORITHMS)
}

/// Implements the methods that verify that the other side has the private key of its certificate.
/// `$unmasks` is a function that says whether the ClientHello has to be restored first.
macro_rules! verify_signatures {
    ($unmasks:expr) => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> SignatureResult {
            let unmasks: fn(&Self) -> bool = $unmasks;
            let message = if unmasks(self) { unmasked(message) } else { Cow::Borrowed(message) };
            verify_tls12(&message, certificate, signed)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> SignatureResult {
            verify_tls13(message, certificate, signed)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            ALGORITHMS.supported_schemes()
        }
    };
}

impl ClientCertVerifier for ClientVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.trust.verify(leaf, intermediates, Role::Client, now).map_err(refuse)?;
        Ok(ClientCertVerified::assertion())
    }

    verify_signatures!(|it| it.unmasks);
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let leaf = self.0.verify(leaf, intermediates, Role::Server, now).map_err(refuse)?;
        leaf.check_host(&host.to_str()).map_err(refuse)?;
        Ok(ServerCertVerified::assertion())
    }

    verify_signatures!(|_| false);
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

    verify_signatures!(|_| false);
}
