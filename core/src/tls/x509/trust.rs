//! Decides whether a chain of certificates is accepted: by its CAs, the revocation lists and the
//! allowed names.

use std::collections::{BTreeSet, HashSet};

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, DistinguishedName};
use x509_parser::prelude::{CertificateRevocationList, FromDer};

use super::certificate::Certificate;
use super::extensions::Role;
use super::path;
use super::refusal::Refusal;
use super::signature::ALGORITHMS;

/// The most bytes of CA names in a TLS certificate request. Java refuses a handshake message above
/// 32 KiB.
const HINT_BYTES_MAX: usize = 30_000;

/// The requirements for the certificate of the other side of a connection.
#[derive(Debug, Default)]
pub struct Trust {
    pub trusted: Vec<Certificate>,
    revocation_lists: Vec<RevocationList>,
    /// The leaf must have one of these CommonNames. An empty list allows any.
    pub allowed_cn: Vec<String>,
    /// The leaf must be valid for one of these hosts. An empty list allows any.
    pub allowed_hostname: Vec<String>,
}

#[derive(Debug)]
struct RevocationList {
    /// The indices of the trusted CAs whose key has signed the list. The list applies to the
    /// certificates that these CAs have issued. If no trusted CA has signed it, its serial numbers
    /// are revoked for every issuer, as in etcd. The issuer's name in the list is not compared,
    /// because tools encode it in different ways.
    signers: Vec<usize>,
    serials: HashSet<Vec<u8>>,
}

impl Trust {
    pub fn new(trusted: Vec<Certificate>) -> Self {
        Self { trusted, ..Self::default() }
    }

    /// Adds a revocation list, and returns its nextUpdate in Unix seconds. The list stays in effect
    /// after that time.
    pub fn add_revocation_list(&mut self, der: &[u8]) -> Result<Option<i64>, CertificateError> {
        let Ok((rest, list)) = CertificateRevocationList::from_der(der) else {
            return Err(CertificateError::BadEncoding);
        };
        // Refuse trailing data. It may be a second list, which must not be ignored silently.
        if !rest.trim_ascii().is_empty() {
            return Err(CertificateError::BadEncoding);
        }
        let message = list.tbs_cert_list.as_ref();
        let signature = &list.signature_value.data;
        let has_signed = |it: &Certificate| it.key.has_signed(ALGORITHMS.all, message, signature);
        let signers =
            self.trusted.iter().enumerate().filter(|(_, it)| has_signed(it)).map(|(at, _)| at);
        let serials = list.iter_revoked_certificates().map(|it| it.serial().to_bytes_be());
        self.revocation_lists
            .push(RevocationList { signers: signers.collect(), serials: serials.collect() });
        Ok(list.next_update().map(|time| time.timestamp()))
    }

    /// Returns the names of the acceptable issuers, by which a client selects its certificate. If
    /// the names are too long together, returns none. A client then sends whatever certificate it
    /// has, whereas a partial list could make it send no certificate.
    pub(crate) fn hints(&self) -> Vec<DistinguishedName> {
        let mut names = BTreeSet::new();
        for certificate in &self.trusted {
            names.insert(&certificate.subject);
            // If the trusted certificate is a leaf and not a CA, a client selects it by the name of
            // its issuer.
            let is_trusted = true;
            if certificate.check_issuing(is_trusted).is_err() {
                names.insert(&certificate.issuer);
            }
        }
        // TLS prefixes each name with two bytes of length.
        if names.iter().map(|name| 2 + name.len()).sum::<usize>() > HINT_BYTES_MAX {
            return Vec::new();
        }
        names.into_iter().map(|name| name.clone().into()).collect()
    }

    /// Verifies the chain of a client or server at the time `at`, and returns the parsed leaf.
    /// `others` are the certificates that were sent after the leaf.
    pub fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        role: Role,
        at: UnixTime,
    ) -> Result<Certificate, Refusal> {
        let leaf = Certificate::parse(leaf)?;
        let others: Vec<_> =
            others.iter().map(|der| Certificate::parse(der)).collect::<Result<_, _>>()?;
        self.verify_parsed(&leaf, &others, role, at)?;
        Ok(leaf)
    }

    pub(crate) fn verify_parsed(
        &self,
        leaf: &Certificate,
        others: &[Certificate],
        role: Role,
        at: UnixTime,
    ) -> Result<(), Refusal> {
        // A trusted intermediate CA can be revoked by its issuer. The other side need not send that
        // CA, so checking the sent chain is not enough: the CA is removed from the trusted CAs.
        let (revoked_cas, trusted): (Vec<_>, Vec<_>) =
            self.trusted.iter().partition(|it| !it.is_self_issued() && self.is_revoked(it));
        let verified = path::verify(leaf, others, &trusted, role, at);
        // A valid chain is refused if any sent certificate is revoked. For an invalid chain, the
        // revocation of the leaf's issuer is reported as the reason.
        let revoked = match &verified {
            Ok(()) => [leaf].into_iter().chain(others).find(|it| self.is_revoked(it)),
            Err(_) => revoked_cas.into_iter().find(|it| it.subject == leaf.issuer),
        };
        if let Some(revoked) = revoked {
            return Err(Refusal::new(CertificateError::Revoked, format!("{revoked} is revoked")));
        }
        verified.and_then(|()| self.check_allowed(leaf))
    }

    fn check_allowed(&self, leaf: &Certificate) -> Result<(), Refusal> {
        let names = &self.allowed_cn;
        let hosts = &self.allowed_hostname;
        let what = if !names.is_empty() && !names.contains(&leaf.names.common_name) {
            "has none of the allowed CommonNames"
        } else if !hosts.is_empty() && !hosts.iter().any(|host| leaf.names.cover(host)) {
            "is valid for none of the allowed host names"
        } else {
            return Ok(());
        };
        let kind = CertificateError::ApplicationVerificationFailure;
        Err(Refusal::new(kind, format!("{leaf} {what}")))
    }

    fn is_revoked(&self, certificate: &Certificate) -> bool {
        // Either the name or the key must match, because a CA may have been issued again with a new
        // key or under a new name.
        let has_issued = |ca: &Certificate| {
            ca.subject == certificate.issuer || certificate.is_signed_by(ca) == Ok(true)
        };
        let applies = |list: &RevocationList| {
            let mut signers = list.signers.iter().filter_map(|at| self.trusted.get(*at));
            list.signers.is_empty() || signers.any(has_issued)
        };
        let mut lists = self.revocation_lists.iter();
        lists.any(|list| list.serials.contains(&certificate.serial) && applies(list))
    }
}
