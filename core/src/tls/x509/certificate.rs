//! A parsed certificate of any X.509 version, and the checks that need no whole chain. The rules
//! are those of Go's crypto/x509, which etcd uses.

use std::fmt;

use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, UnixTime};
use time::OffsetDateTime;
use x509_parser::prelude::{FromDer, X509Certificate, X509Version};

use super::extensions::{Extensions, Role};
use super::names::{self, Names};
use super::refusal::{Refusal, quoted};
use super::signature::{self, Key};
use super::syntax;

#[derive(Debug)]
pub struct Certificate {
    pub der: CertificateDer<'static>,
    pub(crate) names: Names,
    pub(crate) key: Key,
    /// The end and the start of the validity period, in Unix time.
    pub not_after: i64,
    not_before: i64,
    pub(super) serial: Vec<u8>,
    /// The names of the subject and the issuer, in DER. As in Go, names are compared byte by byte.
    pub(super) subject: Vec<u8>,
    pub(super) issuer: Vec<u8>,
    pub(super) extensions: Extensions,
    /// The quoted names of the subject and the issuer, for messages.
    label: String,
    pub(super) issuer_label: String,
    is_version_3: bool,
    /// Why the certificate cannot be part of a verified path. The text continues "the certificate
    /// …". A defect is not a parse error, because the certificate does no harm if it is merely
    /// present in a bundle.
    defect: Option<String>,
    /// The bytes that the signature covers (TBSCertificate).
    signed: Vec<u8>,
    signature: Vec<u8>,
    /// The algorithms that may verify the signature, or why there are none.
    algorithms: Result<Vec<&'static dyn SignatureVerificationAlgorithm>, &'static str>,
}

impl fmt::Display for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the certificate {}", self.label)
    }
}

impl Certificate {
    pub fn parse(der: &[u8]) -> Result<Self, Refusal> {
        // The empty slice requires that no bytes follow the certificate.
        let Ok(([], x509)) = X509Certificate::from_der(der) else {
            return Err(Refusal::bad("a certificate in the chain is not valid X.509"));
        };
        let is_version_3 = x509.version() == X509Version::V3;
        // Like Go, core ignores extensions in versions 1 and 2, which do not define any.
        let extensions_or_defect = syntax::check_certificate(der)
            .map_err(|part| format!("has an invalid {part}"))
            .and_then(|()| Extensions::read(if is_version_3 { x509.extensions() } else { &[] }));
        let (mut extensions, mut defect) = match extensions_or_defect {
            Ok(extensions) => (extensions, None),
            Err(defect) => (Extensions::default(), Some(defect)),
        };
        let subject = x509.subject().as_raw().to_vec();
        let issuer = x509.issuer().as_raw().to_vec();
        extensions.policies.is_self_issued = subject == issuer;
        let common_name = names::common_name(x509.subject());
        if common_name.is_none() {
            defect = Some("has a CommonName in an encoding that core cannot read".to_owned());
        }
        // A certificate names its signature algorithm twice. The signature does not cover the outer
        // identifier, so it must equal the inner identifier.
        let algorithms = if x509.signature_algorithm == x509.tbs_certificate.signature {
            signature::algorithms(&x509.signature_algorithm.algorithm)
        } else {
            Err("names two different signature algorithms")
        };
        Ok(Self {
            der: der.to_vec().into(),
            names: Names::new(common_name.unwrap_or_default(), &extensions.alternative_names),
            key: Key::of(x509.public_key()),
            not_after: x509.validity().not_after.timestamp(),
            not_before: x509.validity().not_before.timestamp(),
            serial: x509.serial.to_bytes_be(),
            subject,
            issuer,
            extensions,
            label: quoted(&names::label(x509.subject())),
            issuer_label: quoted(&names::label(x509.issuer())),
            is_version_3,
            defect,
            signed: x509.tbs_certificate.as_ref().to_vec(),
            signature: x509.signature_value.data.to_vec(),
            algorithms,
        })
    }

    /// Whether issuer and subject are equal.
    pub(super) fn is_self_issued(&self) -> bool {
        self.extensions.policies.is_self_issued
    }

    /// Checks the form, the validity period and the extended key usage for `role`. Every
    /// certificate in a path must pass, including the trusted CA.
    pub(crate) fn check(&self, role: Role, at: UnixTime) -> Result<(), Refusal> {
        self.check_form()?;
        self.check_time(at)?;
        if self.extensions.forbidden_roles.contains(&role) {
            let usage = if role == Role::Client { "clientAuth" } else { "serverAuth" };
            let sentence = format!("{self} lacks the extended key usage {usage}");
            return Err(Refusal::new(CertificateError::InvalidPurpose, sentence));
        }
        Ok(())
    }

    fn check_form(&self) -> Result<(), Refusal> {
        match self.defect.as_ref().or(self.key.defect.as_ref()) {
            Some(defect) => Err(Refusal::bad(format!("{self} {defect}"))),
            None => Ok(()),
        }
    }

    pub(crate) fn check_time(&self, at: UnixTime) -> Result<(), Refusal> {
        let at = at.as_secs().cast_signed();
        let (kind, what, time) = if at < self.not_before {
            (CertificateError::NotValidYet, "is not valid yet: it begins", self.not_before)
        } else if at > self.not_after {
            (CertificateError::Expired, "has expired: it ended", self.not_after)
        } else {
            return Ok(());
        };
        let time = OffsetDateTime::from_unix_timestamp(time).unwrap_or(OffsetDateTime::UNIX_EPOCH);
        let date = time.date();
        let hour = time.hour();
        let minute = time.minute();
        Err(Refusal::new(kind, format!("{self} {what} on {date} at {hour:02}:{minute:02} UTC")))
    }

    pub(crate) fn check_host(&self, host: &str) -> Result<(), Refusal> {
        if self.names.cover(host) {
            return Ok(());
        }
        let sentence = format!("{self} is not valid for the host {}", quoted(host));
        Err(Refusal::new(CertificateError::NotValidForName, sentence))
    }

    /// Checks that this certificate may issue others. A certificate of version 1 or 2 cannot state
    /// that it is a CA, so it may issue only if it is itself trusted.
    pub(super) fn check_issuing(&self, is_trusted: bool) -> Result<(), Refusal> {
        self.check_form()?;
        let is_ca = self.extensions.is_ca.unwrap_or(is_trusted && !self.is_version_3);
        let what = if !is_ca {
            "is not a CA"
        } else if self.extensions.forbids_issuing {
            "lacks the key usage keyCertSign"
        } else {
            return Ok(());
        };
        let sentence = format!("{self} {what}, so it cannot issue certificates");
        Err(Refusal::new(CertificateError::UnknownIssuer, sentence))
    }

    /// Whether the key of `issuer` has signed this certificate. Returns an error if core does not
    /// accept the signature's algorithm.
    pub(super) fn is_signed_by(&self, issuer: &Self) -> Result<bool, Refusal> {
        match &self.algorithms {
            Ok(algorithms) => Ok(issuer.key.has_signed(algorithms, &self.signed, &self.signature)),
            Err(defect) => Err(Refusal::bad(format!("{self} {defect}"))),
        }
    }
}
