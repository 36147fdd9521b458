//! Certificates in which one bit was changed before their CA signed them. Core must refuse each one
//! that etcd refuses.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use metastore_tests::rounds::rounds;
use metastore_tests::skip::skip;
use rcgen::KeyPair;

use super::kinds::chain;
use crate::harness::chains::Chain;
use crate::harness::dial::certificates;
use crate::harness::server::{ETCD, Server, Site};
use metastore_tests::pki::{Leaf, elements, with_signature};

/// Has each extension that Go reads.
const CHAIN: &str = "| LENGTH=0 NC=permitted;DNS:a.test,excluded;IP:10.0.0.0/255.0.0.0 \
    POLICY=1.2.1 EXPLICIT=0 MAP=1.2.1:1.2.2 inhibitAnyPolicy=0 -set_serial:257 \
    | POLICY=1.2.2 SAN=DNS:a.test,URI:spiffe://a.test:1/shop,email:shop@a.test mask:pkix \
    crlDistributionPoints=URI:http://a authorityInfoAccess=OCSP;URI:http://a -set_serial:258";
const INTERMEDIATE: usize = 1;

/// The chain after a change to the signed part of its certificate at `level`. The leaf is level 0.
fn changed(chain: &Chain, level: usize, change: impl FnOnce(&mut [u8])) -> Leaf {
    let mut all = certificates(&chain.leaf.certificate);
    let [signed, algorithm, _] = elements(&all[level])[..] else { panic!("a certificate") };
    let mut signed = signed.to_vec();
    change(&mut signed);
    let key = KeyPair::from_pem(&chain.issuer_keys[level]).unwrap();
    all[level] = with_signature(&signed, algorithm, &key).into();
    let pem = |der| {
        ["-----BEGIN CERTIFICATE-----", &STANDARD.encode(der), "-----END CERTIFICATE-----\n"]
            .join("\n")
    };
    Leaf { certificate: all.iter().map(pem).collect(), ..chain.leaf.clone() }
}

async fn start(is_etcd: bool, site: &Site, chain: &Chain) -> impl AsyncFn(&Leaf) -> bool {
    site.files.write("ca.crt", site.ca.pem() + &chain.trusted);
    let server = Server::launch_as(is_etcd, &["https"], &site.demanding());
    let server = server.ready_for(Some(site.client("root"))).await;
    async move |leaf| {
        let Server { dial, .. } = &server;
        dial.with_tls(site.showing(leaf)).is_let_in().await
    }
}

#[tokio::test]
async fn only_an_intermediate_ca_of_version_3_issues() {
    let site = Site::new();
    let chain = chain("versions", CHAIN);
    let accepts = start(false, &site, &chain).await;
    for version in 1..=4 {
        // It follows the headers of the sequence, of the field, and of the integer.
        let leaf = changed(&chain, INTERMEDIATE, |signed| signed[8] = version - 1);
        assert_eq!(accepts(&leaf).await, version == 3, "version {version}");
    }
}

/// Changes the highest bit of each byte, or all bits with `METASTORE_TESTS_ROUNDS=8`.
#[tokio::test]
async fn core_accepts_no_changed_bit_that_etcd_refuses() {
    if ETCD.is_none() {
        return skip("etcd was not built");
    }
    let site = Site::new();
    let chain = chain("bits", CHAIN);
    let core = start(false, &site, &chain).await;
    let etcd = start(true, &site, &chain).await;
    let mut accepted = 0;
    let mut wrong = Vec::new();
    for (level, der) in certificates(&chain.leaf.certificate).iter().enumerate() {
        let signed = elements(der)[0];
        for (at, bit) in
            (0..signed.len()).flat_map(|at| (0..8).rev().take(rounds(1)).map(move |bit| (at, bit)))
        {
            let leaf = changed(&chain, level, |signed| signed[at] ^= 1 << bit);
            if core(&leaf).await {
                accepted += 1;
                if !etcd(&leaf).await {
                    let end = signed[at.saturating_sub(12)..=at].escape_ascii();
                    wrong.push(format!("level {level}, bit {bit} of byte {at}, the last of {end}"));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{}\n{}", wrong.join("\n"), chain.leaf.certificate);
    assert!(accepted >= 40, "the key identifiers may have any bits, but {accepted} are accepted");
}
