//! Verifies the chains that Go accepts and webpki refuses for their form: a leaf that is a CA, is
//! of X.509 version 1, is for any purpose, or is itself among the trusted certificates.
//!
//! What these rules cannot check is refused: name constraints, and unknown critical extensions.

use rustls::CertificateError;
use rustls::pki_types::UnixTime;
use x509_parser::prelude::{ExtendedKeyUsage, ParsedExtension, X509Certificate, X509Version};

use super::certificate::{ALGORITHMS, Role, check_time, has_signed};

/// Goes from the trusted CAs down, so no signature is checked with a key that only the caller
/// vouches for: a stranger could choose keys that take long.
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
    let allowance = |it: &X509Certificate<'_>, is_trusted| {
        cas_allowed(it, is_trusted, role).filter(|_| check(it, role, at).is_ok())
    };
    let mut issuers: Vec<_> =
        trusted.iter().filter_map(|it| Some((it, allowance(it, true)?))).collect();
    while let Some((issuer, cas_left)) = issuers.pop() {
        if has_issued(issuer, leaf) {
            return Ok(());
        }
        let Some(cas_left) = cas_left.checked_sub(1) else { continue };
        for child in intermediates.extract_if(.., |it| has_issued(issuer, it)) {
            issuers.extend(allowance(child, false).map(|own| (child, own.min(cas_left))));
        }
    }
    Err(CertificateError::UnknownIssuer)
}

fn has_issued(issuer: &X509Certificate<'_>, child: &X509Certificate<'_>) -> bool {
    let (message, signature) = (child.tbs_certificate.as_ref(), &child.signature_value.data);
    issuer.subject().as_raw() == child.issuer().as_raw()
        && has_signed(issuer, ALGORITHMS.all, message, signature)
}

fn is_for(usage: &ExtendedKeyUsage<'_>, role: Role) -> bool {
    usage.any || if role == Role::Client { usage.client_auth } else { usage.server_auth }
}

/// What holds for each certificate of a chain.
fn check(it: &X509Certificate<'_>, role: Role, at: UnixTime) -> Result<(), CertificateError> {
    check_time(it, at)?;
    it.extensions_map().map_err(|_duplicate| CertificateError::BadEncoding)?;
    for extension in it.extensions() {
        match extension.parsed_extension() {
            ParsedExtension::ExtendedKeyUsage(usage) if !is_for(usage, role) => {
                return Err(CertificateError::InvalidPurpose);
            }
            ParsedExtension::ExtendedKeyUsage(_)
            | ParsedExtension::BasicConstraints(_)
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

/// How many CAs may stand between this certificate and a leaf of `role`. `None`: it may issue
/// nothing. Version 1 cannot say that it is a CA, so only the operator can: by trusting it.
pub(super) fn cas_allowed(it: &X509Certificate<'_>, is_trusted: bool, role: Role) -> Option<u32> {
    let may_sign = it.key_usage().ok()?.is_none_or(|it| it.value.key_cert_sign())
        && it.extended_key_usage().ok()?.is_none_or(|it| is_for(it.value, role));
    let (is_ca, most) = match it.basic_constraints().ok()? {
        Some(it) => (it.value.ca, it.value.path_len_constraint),
        None => (is_trusted && it.version() == X509Version::V1, None),
    };
    (may_sign && is_ca).then_some(most.unwrap_or(u32::MAX))
}
