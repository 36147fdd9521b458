//! What a certificate says, and whether a key has signed something. Unlike webpki, the parser here
//! takes every version of X.509.

use std::net::IpAddr;
use std::sync::LazyLock;

use rustls::CertificateError;
use rustls::crypto::{WebPkiSupportedAlgorithms, aws_lc_rs};
use rustls::pki_types::{SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime};
use webpki::RawPublicKeyEntity;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

/// None of them uses SHA-1 or MD5.
pub(super) static ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> =
    LazyLock::new(|| aws_lc_rs::default_provider().signature_verification_algorithms);

/// What the other side of a connection is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Role {
    Client,
    Server,
}

pub(super) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, CertificateError> {
    match X509Certificate::from_der(der) {
        Ok(([], certificate)) => Ok(certificate),
        _ => Err(CertificateError::BadEncoding),
    }
}

pub(super) fn check_time(it: &X509Certificate<'_>, at: UnixTime) -> Result<(), CertificateError> {
    let at = at.as_secs().cast_signed();
    if at < it.validity().not_before.timestamp() {
        Err(CertificateError::NotValidYet)
    } else if at > it.validity().not_after.timestamp() {
        Err(CertificateError::Expired)
    } else {
        Ok(())
    }
}

/// Whether the key of `signer` has signed the message, with one of these algorithms.
pub(super) fn has_signed(
    signer: &X509Certificate<'_>,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
    message: &[u8],
    signature: &[u8],
) -> bool {
    let key = SubjectPublicKeyInfoDer::from(signer.public_key().raw);
    RawPublicKeyEntity::try_from(&key).is_ok_and(|key| {
        algorithms.iter().any(|it| key.verify_signature(*it, message, signature).is_ok())
    })
}

/// The names in a certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Names {
    /// Empty if there is none.
    pub common_name: String,
    /// In lower case.
    pub hosts: Vec<String>,
    pub addresses: Vec<IpAddr>,
}

impl Names {
    pub(super) fn of(certificate: &X509Certificate<'_>) -> Self {
        // Of several CommonNames, Go takes the last.
        let last = certificate.subject().iter_common_name().last();
        let common_name = last.and_then(|it| it.as_str().ok()).unwrap_or_default().to_owned();
        let mut names = Self { common_name, ..Self::default() };
        let alternatives = certificate.subject_alternative_name().ok().flatten();
        for name in alternatives.iter().flat_map(|it| &it.value.general_names) {
            match name {
                GeneralName::DNSName(host) => names.hosts.push(host.to_ascii_lowercase()),
                GeneralName::IPAddress(bytes) => {
                    let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
                    let address = v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from));
                    names.addresses.extend(address.map(|it| it.to_canonical()));
                }
                _ => {}
            }
        }
        names
    }

    /// Whether the certificate is valid for a host name or an IP address. A wildcard stands for one
    /// label, and the CommonName does not count.
    pub(super) fn cover(&self, host: &str) -> bool {
        if let Ok(address) = host.trim_matches(['[', ']']).parse::<IpAddr>() {
            return self.addresses.contains(&address.to_canonical());
        }
        let host = host.trim_end_matches('.').to_ascii_lowercase();
        let parent = host.split_once('.').filter(|(label, _)| !label.is_empty()).map(|it| it.1);
        self.hosts
            .iter()
            .any(|it| *it == host || parent.is_some() && it.strip_prefix("*.") == parent)
    }
}
