//! One matrix of certificate chains, which core and etcd must judge alike.

use metastore_messages::authpb::permission::Type;
use metastore_tests::cluster::LIMIT;
use metastore_tests::eventually::eventually;
use metastore_tests::skip::skip;

use super::validate::{Report, validate_member};
use crate::harness::chains::{Chain, USER};
use crate::harness::cluster::Cluster;
use crate::harness::server::{ETCD, Server, Site};
use crate::harness::users::on_prefix;

use Verdict::{Accepted, OnlyEtcd, Refused};

/// A refusal has a part of core's reason.
#[derive(Clone, Copy)]
enum Verdict {
    Accepted,
    Refused(&'static str),
    /// A difference that docs/concepts/compatibility.md lists.
    OnlyEtcd(&'static str),
}

const NAMES: Verdict = Refused("name constraints of the certificate");
const POLICY: Verdict = Refused("has no certificate policy");
const CRITICAL: Verdict = Refused("a critical extension that core cannot enforce");
const UNTRUSTED: Verdict = Refused("is not signed by a trusted CA");

/// Short forms in [`KINDS`]. A leaf keeps the address of its member.
const SHORT: [(&str, &str); 8] = [
    ("NC=", "nameConstraints=critical,"),
    ("SAN=", "subjectAltName=IP:127.0.0.1,"),
    ("POLICY=", "certificatePolicies=critical,"),
    ("ANY", "2.5.29.32.0"),
    ("EXPLICIT=", "policyConstraints=critical,requireExplicitPolicy:"),
    ("MAP=", "policyMappings=critical,"),
    ("EKU=", "extendedKeyUsage="),
    ("LENGTH=", "basicConstraints=critical,CA:TRUE,pathlen:"),
];

/// Each chain in the syntax of `harness/chains.rs`.
#[rustfmt::skip]
const KINDS: &[(&str, Verdict)] = &[
    // Paths.
    ("|", Accepted),
    ("| | | | | | | | | | | |", Accepted),
    ("| | | bundle:12", Accepted),
    ("| | bundle:110", Accepted),
    ("| trusted unsent |", Accepted),
    ("| unsent | trusted", Accepted),
    ("cn:same | cn:same | cn:same |", Accepted),
    ("| unsent |", UNTRUSTED),
    ("forged |", UNTRUSTED),
    ("| forged |", UNTRUSTED),
    ("forged | |", UNTRUSTED),
    // Versions, CAs and key usages.
    ("v1 |", Accepted),
    ("| v1", Accepted),
    ("| basicConstraints=critical,CA:TRUE", Accepted),
    ("| no:keyUsage |", Accepted),
    ("| keyUsage=critical,keyEncipherment", Accepted),
    ("LENGTH=1 | LENGTH=0 |", Accepted),
    ("LENGTH=0 | |", Refused("limits the path length to 0")),
    ("| LENGTH=1 | | |", Refused("limits the path length to 1")),
    ("| v1 |", Refused("is not a CA")),
    ("| basicConstraints=CA:FALSE |", Refused("is not a CA")),
    ("no:basicConstraints |", Refused("is not a CA")),
    ("| keyUsage=digitalSignature |", Refused("lacks the key usage keyCertSign")),
    ("keyUsage=cRLSign |", Refused("lacks the key usage keyCertSign")),
    ("| no:extendedKeyUsage", Accepted),
    ("| EKU=anyExtendedKeyUsage | EKU=critical,anyExtendedKeyUsage", Accepted),
    ("| EKU=DER:3000", Accepted),
    ("| EKU=serverAuth", Refused("lacks the extended key usage clientAuth")),
    ("| EKU=serverAuth |", Refused("lacks the extended key usage clientAuth")),
    ("EKU=1.2.3.4 |", Refused("lacks the extended key usage")),
    // Other extensions.
    ("1.2.3.4=DER:0500 | 1.2.3.4=DER:0500 | 1.2.3.4=DER:0500", Accepted),
    ("| crlDistributionPoints=critical,URI:http://crl.test/a", Accepted),
    ("| issuerAltName=DER:0500", Accepted),
    ("| 1.2.3.4=critical,DER:0500", CRITICAL),
    ("| 1.2.3.4=critical,DER:0500 |", CRITICAL),
    ("1.2.3.4=critical,DER:0500 |", CRITICAL),
    ("| subjectAltName=critical,RID:1.2.3", CRITICAL),
    ("| EKU=DER:0500", Refused("a malformed extension, extendedKeyUsage")),
    ("| SAN=URI:urn:a:%,URI:file:///a,URI:https://[::1]:1/%20?%,URI:a/b:c,URI:x://a.:1", Accepted),
    ("| SAN=URI:https://a.test:x/", Refused("a malformed extension, subjectAltName")),
    ("-set_serial:0 | -set_serial:0xff112233445566778899aabbccddeeff0011223344556677", Accepted),
    ("| -set_serial:-5", Refused("has an invalid serial number")),
    // Encodings of the user's name.
    ("| mask:nombstr", Accepted),
    ("mask:MASK:0x800 | mask:pkix", Accepted),
    ("| mask:nombstr cn:café", Accepted),
    // Keys and signatures.
    ("key:rsa:2048 | key:P-521 -sha512 | key:P-384 -sha384 | key:ed25519 |", Accepted),
    ("key:rsa:2048 | -sigopt:rsa_padding_mode:pss -sigopt:rsa_pss_saltlen:digest", Accepted),
    ("-sha1 |", Accepted),
    ("| -sha1", Refused("is signed with SHA-1")),
    ("| -sha1 |", Refused("is signed with SHA-1")),
    ("| -sha224", Refused("an algorithm that core does not support")),
    ("key:rsa:1024 |", OnlyEtcd("has an RSA key of 1024 bits")),
    ("| key:rsa:1024 |", OnlyEtcd("has an RSA key of 1024 bits")),
    ("key:P-224 |", OnlyEtcd("has a key of a type other than")),
    // Name constraints.
    ("NC=permitted;DNS:a.test | SAN=DNS:a.test,DNS:B.A.test,DNS:*.a.test", Accepted),
    ("NC=permitted;DNS:a.test | v1", Accepted),
    ("NC=permitted;DNS:a.test | basicConstraints=CA:TRUE SAN=DNS:a.test", Accepted),
    ("NC=permitted;DNS:a.test | SAN=DNS:a.test,DNS:ba.test", NAMES),
    ("| NC=permitted;DNS:.a.test | SAN=DNS:a.test", NAMES),
    ("NC=permitted;DNS:a.test | SAN=DNS:b.test |", NAMES),
    ("NC=permitted;DNS:a.test | NC=permitted;DNS:b.test | SAN=DNS:b.test", NAMES),
    ("NC=excluded;DNS:db.a.test | SAN=DNS:web.a.test", Accepted),
    ("NC=excluded;DNS:db.a.test | SAN=DNS:x.DB.a.test", NAMES),
    ("NC=excluded;DNS:db.a.test | SAN=DNS:*.a.test", NAMES),
    ("NC=excluded;DNS:db.a.test | SAN=DNS:db.a.test.", NAMES),
    ("| nameConstraints=DER:3006a10430028200 | SAN=DNS:a.test", NAMES),
    ("| nameConstraints=DER:300da000a109300782056174657374 | SAN=DNS:atest", NAMES),
    ("| NC=excluded;DNS:a..test |", Refused("a malformed extension, nameConstraints")),
    ("NC=permitted;IP:127.0.0.0/255.0.0.0 |", Accepted),
    ("NC=permitted;IP:127.0.0.0/255.0.0.0 | SAN=IP:::1", NAMES),
    ("NC=permitted;IP:127.0.0.0/255.255.255.252 | SAN=IP:127.0.0.4", NAMES),
    ("| NC=excluded;IP:127.0.0.0/255.0.0.0 |", NAMES),
    ("| NC=permitted;URI:a.test | SAN=URI:spiffe://a.test/shop,URI:x://u@b.a.test:1", Accepted),
    ("| NC=permitted;URI:a.test | SAN=URI:spiffe://b.test/a.test", NAMES),
    ("| NC=permitted;URI:a.test | SAN=URI:spiffe://a.test@b.test/shop", NAMES),
    ("| NC=excluded;URI:a.test | SAN=URI:spiffe://b.test/shop", Accepted),
    ("| NC=excluded;URI:a.test | SAN=URI:spiffe://A.test:1/shop", NAMES),
    ("| NC=excluded;URI:a.test | SAN=URI:urn:shop", NAMES),
    ("| NC=excluded;URI:a.test | SAN=URI:https://10.0.0.1/", NAMES),
    ("| NC=permitted;email:a.test | SAN=email:shop@a.test", Accepted),
    ("| NC=permitted;email:shop@a.test | SAN=email:shop@A.test", Accepted),
    ("| NC=permitted;email:shop@a.test | SAN=email:Shop@a.test", NAMES),
    ("| NC=excluded;email:.a.test | SAN=email:shop@b.a.test", NAMES),
    ("| nameConstraints=permitted;dirName:directory |", Accepted),
    ("| nameConstraints=permitted;dirName:directory,permitted;DNS:a.test | SAN=DNS:b.test", NAMES),
    ("| NC=permitted;dirName:directory |", CRITICAL),
    // Policies.
    ("POLICY=1.2.1 | POLICY=1.2.2 | POLICY=1.2.3", Accepted),
    ("| inhibitAnyPolicy=critical,0 |", Accepted),
    ("EXPLICIT=0 |", Accepted),
    ("| POLICY=1.2.1 EXPLICIT=0 | POLICY=1.2.2,1.2.1", Accepted),
    ("| POLICY=1.2.1 EXPLICIT=0 | POLICY=ANY", Accepted),
    ("| POLICY=ANY EXPLICIT=0 | POLICY=1.2.2", Accepted),
    ("| POLICY=1.2.1 EXPLICIT=0 | POLICY=1.2.2", POLICY),
    ("| POLICY=1.2.1 policyConstraints=requireExplicitPolicy:0 |", POLICY),
    ("| | POLICY=1.2.1 EXPLICIT=0 | POLICY=1.2.1", POLICY),
    ("| EXPLICIT=2 |", Accepted),
    ("| EXPLICIT=2 | |", POLICY),
    ("| cn:renewed EXPLICIT=2 | cn:renewed |", Accepted),
    ("| EXPLICIT=0", POLICY),
    ("| POLICY=1.2.1 EXPLICIT=0 inhibitAnyPolicy=0 | POLICY=ANY", POLICY),
    ("| POLICY=1.2.1 EXPLICIT=0 inhibitAnyPolicy=1 | POLICY=ANY | POLICY=1.2.1", Accepted),
    ("| POLICY=1.2.1 EXPLICIT=0 inhibitAnyPolicy=1 | POLICY=ANY | POLICY=ANY", POLICY),
    ("| POLICY=1.2.1 EXPLICIT=0 MAP=1.2.1:1.2.2 | POLICY=1.2.2", Accepted),
    ("| POLICY=1.2.1 EXPLICIT=0 MAP=1.2.1:1.2.2 | POLICY=1.2.1", POLICY),
    ("| POLICY=ANY EXPLICIT=0,inhibitPolicyMapping:0 | POLICY=1.2.1 MAP=1.2.1:1.2.2 | POLICY=1.2.2", POLICY),
    ("| POLICY=1.2.1 MAP=1.2.1:ANY | POLICY=1.2.1", POLICY),
    ("| POLICY=1.2.1 | POLICY=1.2.2 MAP=1.2.2:ANY |", POLICY),
    ("| | POLICY=1.2.2 MAP=1.2.2:ANY |", Accepted),
    ("| POLICY=1.2.1,1.2.1", Refused("a malformed extension, certificatePolicies")),
];

pub(super) fn chain(name: &str, kind: &str) -> Chain {
    let long = SHORT.iter().fold(kind.to_owned(), |text, (short, long)| text.replace(short, long));
    Chain::new(name, &long)
}

/// For each chain, whether a client with it can write as its user.
async fn accepted(is_etcd: bool, site: &Site, chains: &[Chain]) -> Vec<bool> {
    let server = Server::launch_as(is_etcd, &["https"], &site.demanding());
    let server = server.ready_for(Some(site.client("root"))).await;
    for user in [USER, "café"] {
        server.caller().add_certified(user, &[on_prefix(Type::Write, "a")]).await;
    }
    server.caller().enable_auth().await;
    let mut all = Vec::new();
    for chain in chains {
        let client = server.dial.with_tls(site.showing(&chain.leaf));
        all.push(client.caller().set("a", "1").await.is_ok());
    }
    all
}

#[tokio::test]
async fn core_and_etcd_accept_the_same_chains_and_validate_says_why() {
    let site = Site::new();
    let chains: Vec<_> =
        KINDS.iter().enumerate().map(|(at, (kind, _))| chain(&format!("k{at}"), kind)).collect();
    let trusted: String = chains.iter().map(|it| it.trusted.as_str()).collect();
    site.files.write("ca.crt", site.ca.pem() + &trusted);
    let of_core = accepted(false, &site, &chains).await;
    let of_etcd = match *ETCD {
        Some(_) => Some(accepted(true, &site, &chains).await),
        None => None,
    };
    let mut wrong = Vec::new();
    for (at, ((kind, verdict), chain)) in KINDS.iter().zip(&chains).enumerate() {
        if of_core[at] != matches!(verdict, Accepted) {
            wrong.push(format!("{kind}: core accepts it: {}", of_core[at]));
        }
        if of_etcd.as_ref().is_some_and(|all| all[at] == matches!(verdict, Refused(_))) {
            wrong.push(format!("{kind}: etcd judges it differently"));
        }
        let Report { is_valid, output } = validate_member(chain);
        let is_right = match verdict {
            // Version 1 cannot name a host, which only a client can do without.
            Accepted if kind.ends_with("v1") => output.contains("\n1 error,"),
            Accepted => is_valid,
            Refused(reason) | OnlyEtcd(reason) => !is_valid && output.contains(reason),
        };
        if !is_right {
            wrong.push(format!("{kind}: validate prints {output}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    if of_etcd.is_none() {
        skip("etcd was not built");
    }
}

/// Its file also has more CAs than fit into a handshake with core.
#[tokio::test]
async fn three_members_form_a_cluster_with_the_chain_of_a_company() {
    let chain = chain(
        "company",
        "NC=permitted;URI:a.test,permitted;IP:127.0.0.0/255.0.0.0 \
         | POLICY=1.2.1 EXPLICIT=0 MAP=1.2.1:1.2.2 inhibitAnyPolicy=critical,0 \
         | POLICY=1.2.2 LENGTH=0 nameConstraints=permitted;dirName:directory \
         | POLICY=1.2.2 SAN=URI:spiffe://a.test/etcd mask:pkix bundle:160",
    );
    let site = Site::new();
    site.install(&chain.leaf);
    site.files.write("ca.crt", &chain.trusted);
    let settings = site.for_peers().with("PEER_CERT_ALLOWED_CN", USER);
    for is_etcd in [false, true] {
        if is_etcd && ETCD.is_none() {
            return skip("etcd was not built");
        }
        let cluster = Cluster::launch_as(is_etcd, "http", "https", &settings).ready_for(None).await;
        cluster.servers[0].caller().set("a", "1").await.unwrap();
        for server in &cluster.servers {
            assert_eq!(server.caller().get("a").await.unwrap(), "1");
        }
    }
}

#[tokio::test]
async fn the_log_has_a_sentence_for_each_refusal() {
    let site = Site::new();
    let kinds = [
        ("| -sha1", "'shop_app' is signed with SHA-1, which is insecure"),
        ("key:rsa:1024 |", "'own-ca-0' has an RSA key of 1024 bits"),
        ("| 1.2.3.4=critical,DER:0500", "a critical extension that core cannot enforce, 1.2.3.4"),
        ("| bundle:200", "larger than 64 KiB"),
    ];
    for (kind, sentence) in kinds {
        let chain = chain("own", kind);
        site.files.write("ca.crt", site.ca.pem() + &chain.trusted);
        let server = site.start(&site.demanding()).await;
        let client = server.dial.with_tls(site.showing(&chain.leaf));
        eventually(sentence, LIMIT, async || {
            assert!(!client.is_let_in().await, "{kind}");
            server.core.output().contains(sentence).then_some(())
        })
        .await;
    }
}
