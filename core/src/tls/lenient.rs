//! Verifies the chains that Go accepts and webpki refuses for their form: a leaf that is a CA, is
//! of X.509 version 1, is for any purpose, or is itself among the trusted certificates.
//!
//! What these rules cannot check is refused: name constraints, and unknown critical extensions.

use rustls::CertificateError;
use rustls::pki_types::UnixTime;
use x509_parser::prelude::{ParsedExtension, X509Certificate, X509Version};

use super::certificate::{ALGORITHMS, Role, check_time, has_signed};

/// Each intermediate CA is used once and the first that fits is taken, so the work is bounded.
pub(super) fn verify(
    leaf: &X509Certificate<'_>,
    mut intermediates: Vec<&X509Certificate<'_>>,
    trusted: &[X509Certificate<'_>],
    role: Role,
    at: UnixTime,
) -> Result<(), CertificateError> {
    check(leaf, role, at)?;
    if trusted.iter().any(|it| it.as_raw() == leaf.as_raw()) {
        return Ok(());
    }
    let (mut child, mut cas_below) = (leaf, 0);
    loop {
        let is_issuer = |it: &X509Certificate<'_>, is_trusted| {
            it.subject().as_raw() == child.issuer().as_raw()
                && may_issue(it, is_trusted, cas_below)
                && check(it, role, at).is_ok()
                && has_signed(
                    it,
                    ALGORITHMS.all,
                    child.tbs_certificate.as_ref(),
                    &child.signature_value.data,
                )
        };
        if trusted.iter().any(|it| is_issuer(it, true)) {
            return Ok(());
        }
        let next = intermediates.iter().position(|it| is_issuer(it, false));
        child = intermediates.remove(next.ok_or(CertificateError::UnknownIssuer)?);
        cas_below += 1;
    }
}

/// What holds for each certificate of a chain.
fn check(it: &X509Certificate<'_>, role: Role, at: UnixTime) -> Result<(), CertificateError> {
    check_time(it, at)?;
    it.extensions_map().map_err(|_duplicate| CertificateError::BadEncoding)?;
    for extension in it.extensions() {
        match extension.parsed_extension() {
            ParsedExtension::ExtendedKeyUsage(usage) => {
                let fits = if role == Role::Client { usage.client_auth } else { usage.server_auth };
                if !(fits || usage.any) {
                    return Err(CertificateError::InvalidPurpose);
                }
            }
            ParsedExtension::BasicConstraints(_)
            | ParsedExtension::KeyUsage(_)
            | ParsedExtension::SubjectAlternativeName(_) => {}
            ParsedExtension::ParseError { .. } => return Err(CertificateError::BadEncoding),
            ParsedExtension::NameConstraints(_) => {
                return Err(CertificateError::UnhandledCriticalExtension);
            }
            _ if extension.critical => return Err(CertificateError::UnhandledCriticalExtension),
            _ => {}
        }
    }
    Ok(())
}

/// Version 1 cannot say that it is a CA, so only the operator can: by trusting it.
pub(super) fn may_issue(it: &X509Certificate<'_>, is_trusted: bool, cas_below: u32) -> bool {
    let may_sign = it.key_usage().is_ok_and(|it| it.is_none_or(|it| it.value.key_cert_sign()));
    may_sign
        && match it.basic_constraints() {
            Ok(Some(it)) => {
                it.value.ca && it.value.path_len_constraint.is_none_or(|max| cas_below <= max)
            }
            Ok(None) => is_trusted && it.version() == X509Version::V1,
            Err(_) => false,
        }
}
