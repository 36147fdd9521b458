//! Decides whether a chain of certificates is let in: by its CAs, the revocation lists and the
//! allowed names. The time is an argument.

use std::collections::HashSet;

use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, UnixTime};
use webpki::{EndEntityCert, KeyUsage, VerifiedPath};
use x509_parser::prelude::{CertificateRevocationList, FromDer, X509Certificate};

use super::certificate::{ALGORITHMS, Names, Role, check_time, has_signed, parse};
use super::lenient;

/// Certificates that the other side may send.
const CHAIN_MAX: usize = 10;

#[derive(Debug, Default)]
pub(super) struct Trust {
    trusted: Vec<CertificateDer<'static>>,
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
        Self { trusted, ..Self::default() }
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
            let trusted: Vec<_> = self.parsed().filter(|it| !self.is_withdrawn(it)).collect();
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
        let anchors = self.trusted.iter().filter_map(|der| {
            let it = parse(der).ok()?;
            let is_valid = check_time(&it, at).is_ok() && !self.is_withdrawn(&it);
            let cas_allowed = lenient::cas_allowed(&it, true, role).filter(|_| is_valid)?;
            Some((webpki::anchor_from_trusted_cert(der).ok()?, cas_allowed))
        });
        let (anchors, allowances): (Vec<_>, Vec<_>) = anchors.unzip();
        // webpki ignores the key usage of intermediate CAs, and the path length of an anchor.
        let check_path = |path: &VerifiedPath<'_>| {
            let may_issue = |der: CertificateDer<'_>| {
                parse(&der).is_ok_and(|it| lenient::cas_allowed(&it, false, role).is_some())
            };
            let cas = path.intermediate_certificates().count();
            let mut own = anchors.iter().zip(&allowances).filter(|(it, _)| *it == path.anchor());
            let is_allowed = own.any(|(_, allowed)| cas <= *allowed as usize)
                && path.intermediate_certificates().all(|it| may_issue(it.der()));
            if is_allowed { Ok(()) } else { Err(webpki::Error::UnknownIssuer) }
        };
        let usage = match role {
            Role::Client => KeyUsage::client_auth(),
            Role::Server => KeyUsage::server_auth(),
        };
        EndEntityCert::try_from(leaf)?
            .verify_for_usage(
                ALGORITHMS.all,
                &anchors,
                intermediates,
                at,
                usage,
                None,
                Some(&check_path),
            )
            .map(drop)
    }

    /// Whether a trusted certificate is an intermediate CA that its issuer has revoked. A caller
    /// need not send it.
    fn is_withdrawn(&self, trusted: &X509Certificate<'_>) -> bool {
        trusted.subject().as_raw() != trusted.issuer().as_raw() && self.is_revoked(trusted)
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
        Error::CertExpired { .. } | Error::InvalidCertValidity => CertificateError::Expired,
        Error::CertNotValidYet { .. } => CertificateError::NotValidYet,
        Error::UnknownIssuer | Error::InvalidSignatureForPublicKey => {
            CertificateError::UnknownIssuer
        }
        other => CertificateError::Other(rustls::OtherError(std::sync::Arc::new(other.clone()))),
    })
}
