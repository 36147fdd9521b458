//! Public keys, and the signatures that they verify.

use std::ops::RangeInclusive;
use std::sync::LazyLock;

use rustls::crypto::{WebPkiSupportedAlgorithms, aws_lc_rs};
use rustls::pki_types::{SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer};
use webpki::RawPublicKeyEntity;
use x509_parser::asn1_rs::Oid;
use x509_parser::num_bigint::BigUint;
use x509_parser::prelude::SubjectPublicKeyInfo;
use x509_parser::public_key::PublicKey;

/// The supported signature algorithms. None of them uses SHA-1 or MD5.
pub(crate) static ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> =
    LazyLock::new(|| aws_lc_rs::default_provider().signature_verification_algorithms);

const RSA_BITS: RangeInclusive<u64> = 2048..=8192;

type Algorithm = &'static dyn SignatureVerificationAlgorithm;

#[derive(Debug)]
pub(crate) struct Key {
    pub der: SubjectPublicKeyInfoDer<'static>,
    /// Why the key cannot be used, as the end of a sentence that begins with "the certificate …".
    pub defect: Option<String>,
}

impl Key {
    pub(super) fn of(info: &SubjectPublicKeyInfo<'_>) -> Self {
        Self { der: info.raw.to_vec().into(), defect: find_defect(info) }
    }

    /// Whether this key has signed the message with one of these algorithms.
    pub(crate) fn has_signed(
        &self,
        algorithms: &[Algorithm],
        message: &[u8],
        signature: &[u8],
    ) -> bool {
        RawPublicKeyEntity::try_from(&self.der).is_ok_and(|key| {
            algorithms.iter().any(|it| key.verify_signature(*it, message, signature).is_ok())
        })
    }
}

/// Returns why core cannot use this key, or `None` if it can.
fn find_defect(info: &SubjectPublicKeyInfo<'_>) -> Option<String> {
    if let Ok(PublicKey::RSA(rsa)) = info.parsed() {
        let bits = BigUint::from_bytes_be(rsa.modulus).bits();
        if !RSA_BITS.contains(&bits) {
            return Some(format!("has an RSA key of {bits} bits, but core requires 2048 to 8192"));
        }
    }
    // The identifier of the key's algorithm follows the headers of two nested sequences. These
    // headers take 4 to 6 bytes, depending on the size of the key.
    let fits_key = |algorithm: &Algorithm| {
        let id = algorithm.public_key_alg_id();
        (4..=6).any(|start| info.raw.get(start..).is_some_and(|rest| rest.starts_with(&id)))
    };
    if ALGORITHMS.all.iter().any(fits_key) {
        return None;
    }
    Some("has a key of a type other than RSA, P-256, P-384, P-521 and Ed25519".to_owned())
}

/// Returns the supported signature algorithms with this OID. There can be several: one for each
/// type of key, and for RSA-PSS one for each hash. An error is the end of a sentence that begins
/// with "the certificate …".
pub(super) fn algorithms(oid: &Oid<'_>) -> Result<Vec<Algorithm>, &'static str> {
    // The encoded identifier begins with the OID's tag and length.
    let is_named = |algorithm: &Algorithm| match &*algorithm.signature_alg_id() {
        [_tag, length, rest @ ..] => rest.get(..usize::from(*length)) == Some(oid.as_bytes()),
        _ => false,
    };
    let found: Vec<_> = ALGORITHMS.all.iter().copied().filter(is_named).collect();
    if !found.is_empty() {
        return Ok(found);
    }
    Err(match oid.to_id_string().as_str() {
        "1.2.840.113549.1.1.5" | "1.3.14.3.2.29" | "1.2.840.10045.4.1" | "1.2.840.10040.4.3" => {
            "is signed with SHA-1, which is insecure"
        }
        "1.2.840.113549.1.1.4" => "is signed with MD5, which is insecure",
        _ => "is signed with an algorithm that core does not support",
    })
}
