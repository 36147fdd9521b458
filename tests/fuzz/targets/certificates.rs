//! The verifier of certificate chains (`core/src/tls/x509/`): a chain is accepted only with the
//! signature of a trusted CA, and in any order.
//!
//! Input: up to six parts behind their length (2): the trusted CA, intermediate CAs, and the leaf.
//! Each is read as a certificate, as a revocation list, and as the signed part of a certificate.

#![no_main]

use std::sync::LazyLock;
use std::time::Duration;

use aws_lc_rs::signature::Ed25519KeyPair;
use libfuzzer_sys::fuzz_target;
use metastore_core::tls::{Certificate, Role, Trust};
use metastore_fuzz::{CERTIFICATE_KEY, Input};
use rustls::pki_types::{CertificateDer, UnixTime};

const NOW: UnixTime = UnixTime::since_unix_epoch(Duration::from_secs(1_700_000_000));

static KEY: LazyLock<Ed25519KeyPair> =
    LazyLock::new(|| Ed25519KeyPair::from_seed_unchecked(&CERTIFICATE_KEY).expect("32 bytes"));

fuzz_target!(|data: &[u8]| {
    let mut input = Input::new(data);
    let parts: Vec<_> = std::iter::from_fn(|| input.bytes()).take(6).collect();
    for part in &parts {
        let mut no_one = Trust::default();
        no_one.add_revocation_list(part).ok();
        assert!(!accepts(&no_one, part, &[]), "no CA is trusted");
    }
    let mut chain: Vec<_> = parts.into_iter().filter_map(signed).collect();
    let [root, others @ .., leaf] = &mut chain[..] else { return };
    let Ok(root) = Certificate::parse(root) else { return };
    let trust = Trust::new(vec![root]);
    if accepts(&trust, leaf, others) {
        others.reverse();
        assert!(accepts(&trust, leaf, others), "the order matters");
        let mut forged = leaf.to_vec();
        forged[leaf.len() - 2] ^= 1;
        assert!(!accepts(&trust, &forged, others), "a wrong signature");
    }
});

fn accepts(trust: &Trust, leaf: &[u8], others: &[CertificateDer<'_>]) -> bool {
    let Err(refusal) = trust.verify(&leaf.into(), others, Role::Client, NOW) else { return true };
    let logged = refusal.sentence;
    assert!(logged.len() < 4096 && !logged.contains(char::is_control), "{logged:?}");
    false
}

/// Random input never has a right signature, so it is computed here.
fn signed(part: &[u8]) -> Option<CertificateDer<'static>> {
    const ALGORITHM_AND_HEADER: &[u8] = b"\x30\x05\x06\x03\x2b\x65\x70\x03\x41\0";
    let content = [part, ALGORITHM_AND_HEADER, KEY.sign(part).as_ref()].concat();
    let header = match u16::try_from(content.len()).ok()?.to_be_bytes() {
        [0, low] => vec![0x30, 0x81, low],
        [high, low] => vec![0x30, 0x82, high, low],
    };
    Some([header, content].concat().into())
}
