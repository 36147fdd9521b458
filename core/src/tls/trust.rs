//! Decides whether a chain of certificates is let in: by its CAs, the revocation lists and the
//! allowed names. The time is an argument.

use std::collections::HashSet;
use std::ops::RangeInclusive;

use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, TrustAnchor, UnixTime};
use webpki::{EndEntityCert, KeyUsage};
use x509_parser::prelude::{CertificateRevocationList, FromDer, X509Certificate};

use super::certificate::{ALGORITHMS, Names, Role, has_signed, parse};
use super::lenient;

/// Certificates that the other side may send.
const CHAIN_MAX: usize = 10;

#[derive(Debug, Default)]
pub(super) struct Trust {
    trusted: Vec<CertificateDer<'static>>,
    /// Those of `trusted` that may issue certificates, with the Unix times at which they are valid.
    anchors: Vec<(TrustAnchor<'static>, RangeInclusive<i64>)>,
    revoked: Vec<Revoked>,
    pub allowed_cn: Vec<String>,
    pub allowed_hostname: Vec<String>,
}

/// A revocation list.
#[derive(Debug)]
struct Revoked {
    /// The subject of the trusted CA that has signed it. Without one, a serial number counts for
    /// every issuer, as in etcd: tools encode the issuer's name in a list in ways of their own.
    issuer: Option<Vec<u8>>,
    serials: HashSet<Vec<u8>>,
}

impl Trust {
    pub(super) fn new(trusted: Vec<CertificateDer<'static>>) -> Self {
        let anchor = |der: &CertificateDer<'static>| {
            let it = parse(der).ok().filter(|it| lenient::may_issue(it, true, 0))?;
            let valid = it.validity().not_before.timestamp()..=it.validity().not_after.timestamp();
            Some((webpki::anchor_from_trusted_cert(der).ok()?.to_owned(), valid))
        };
        Self { anchors: trusted.iter().filter_map(anchor).collect(), trusted, ..Self::default() }
    }

    /// Adds a revocation list, and returns its nextUpdate. The list counts after that time, too.
    pub(super) fn revoke(&mut self, der: &[u8]) -> Result<Option<i64>, CertificateError> {
        let Ok((rest, list)) = CertificateRevocationList::from_der(der) else {
            return Err(CertificateError::BadEncoding);
        };
        // A second list behind it must not be dropped in silence.
        if !rest.trim_ascii().is_empty() {
            return Err(CertificateError::BadEncoding);
        }
        let (message, signature) = (list.tbs_cert_list.as_ref(), &list.signature_value.data);
        let signer = self.parsed().find(|it| has_signed(it, ALGORITHMS.all, message, signature));
        let issuer = signer.map(|it| it.subject().as_raw().to_vec());
        let serials = list.iter_revoked_certificates().map(|it| it.serial().to_bytes_be());
        self.revoked.push(Revoked { issuer, serials: serials.collect() });
        Ok(list.next_update().map(|time| time.timestamp()))
    }

    fn parsed(&self) -> impl Iterator<Item = X509Certificate<'_>> {
        self.trusted.iter().filter_map(|der| parse(der).ok())
    }

    /// Returns the names of the leaf.
    pub(super) fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        role: Role,
        at: UnixTime,
    ) -> Result<Names, CertificateError> {
        if intermediates.len() >= CHAIN_MAX {
            return Err(CertificateError::BadEncoding);
        }
        let first = parse(leaf)?;
        let rest = intermediates.iter().map(|der| parse(der)).collect::<Result<Vec<_>, _>>()?;
        if let Err(error) = self.verify_strictly(leaf, intermediates, role, at) {
            let is_pinned = self.trusted.iter().any(|it| it.as_ref() == leaf.as_ref());
            if let Some(refusal) = refusal(&error).filter(|_| !is_pinned) {
                return Err(refusal);
            }
            let trusted: Vec<_> = self.parsed().collect();
            lenient::verify(&first, rest.iter().collect(), &trusted, role, at)?;
        }
        if self.is_revoked(&first) || rest.iter().any(|it| self.is_revoked(it)) {
            return Err(CertificateError::Revoked);
        }
        let names = Names::of(&first);
        let has_cn = self.allowed_cn.is_empty() || self.allowed_cn.contains(&names.common_name);
        let hosts = &self.allowed_hostname;
        if has_cn && (hosts.is_empty() || hosts.iter().any(|host| names.cover(host))) {
            Ok(names)
        } else {
            Err(CertificateError::ApplicationVerificationFailure)
        }
    }

    fn verify_strictly(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        role: Role,
        at: UnixTime,
    ) -> Result<(), webpki::Error> {
        let valid = self.anchors.iter().filter(|it| it.1.contains(&at.as_secs().cast_signed()));
        let anchors: Vec<_> = valid.map(|it| it.0.clone()).collect();
        let usage = match role {
            Role::Client => KeyUsage::client_auth(),
            Role::Server => KeyUsage::server_auth(),
        };
        EndEntityCert::try_from(leaf)?
            .verify_for_usage(ALGORITHMS.all, &anchors, intermediates, at, usage, None, None)
            .map(drop)
    }

    fn is_revoked(&self, certificate: &X509Certificate<'_>) -> bool {
        let (serial, issuer) = (certificate.serial.to_bytes_be(), certificate.issuer().as_raw());
        self.revoked.iter().any(|list| {
            list.issuer.as_ref().is_none_or(|it| it == issuer) && list.serials.contains(&serial)
        })
    }
}

/// `None`: webpki refuses only the form, so `lenient.rs` decides.
fn refusal(error: &webpki::Error) -> Option<CertificateError> {
    use webpki::Error;
    Some(match error {
        Error::CaUsedAsEndEntity
        | Error::UnsupportedCertVersion
        | Error::RequiredEkuNotFoundContext(_) => return None,
        Error::CertExpired { .. } => CertificateError::Expired,
        Error::CertNotValidYet { .. } => CertificateError::NotValidYet,
        Error::UnknownIssuer | Error::InvalidSignatureForPublicKey => {
            CertificateError::UnknownIssuer
        }
        other => CertificateError::Other(rustls::OtherError(std::sync::Arc::new(other.clone()))),
    })
}
