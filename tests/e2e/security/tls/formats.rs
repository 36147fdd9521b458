//! Files as openssl, cfssl, kubeadm and cert-manager write them.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use crate::harness::dial::tls;
use crate::harness::server::{Server, Site};
use metastore_tests::pki::{Authority, Leaf};

/// A site whose authority is openssl's: `ca.crt` and `ca.key`.
fn of_openssl() -> Site {
    let site = Site::new();
    site.files.openssl(&format!("req -x509 {NEW_KEY} -keyout ca.key -subj /CN=CA -out ca.crt"));
    site
}

const NEW_KEY: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";

/// Makes `name.crt` for `name.key`.
fn certify(site: &Site, name: &str) -> Leaf {
    site.files.openssl(&format!(
        "req -x509 -key {name}.key -CA ca.crt -CAkey ca.key -subj /CN={name} -out {name}.crt \
         -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1"
    ));
    let [certificate, key] = ["crt", "key"].map(|end| site.files.read(&format!("{name}.{end}")));
    Leaf { certificate, key, ..Leaf::default() }
}

#[tokio::test]
async fn keys_of_every_form_serve() {
    let site = of_openssl();
    for (label, command) in [
        ("RSA PRIVATE KEY", "genrsa -traditional -out tls.key"),
        ("EC PARAMETERS", "ecparam -name prime256v1 -genkey -out tls.key"),
        ("EC PRIVATE KEY", "ecparam -name secp384r1 -genkey -noout -out tls.key"),
        ("EC PRIVATE KEY", "ecparam -name secp521r1 -genkey -noout -out tls.key"),
        ("PRIVATE KEY", "genpkey -algorithm RSA -out tls.key"),
        ("PRIVATE KEY", "genpkey -algorithm ED25519 -out tls.key"),
    ] {
        site.files.openssl(command);
        let leaf = certify(&site, "tls");
        assert!(leaf.key.starts_with(&format!("-----BEGIN {label}-----")), "{command}");
        // The same pair is the client's.
        let client = tls(&site.files.read("ca.crt"), Some(&leaf));
        let settings = site.serving().with("TRUSTED_CA_FILE", site.files.path("ca.crt"));
        let server = Server::launch(&["https"], &settings).ready_for(Some(client)).await;
        assert!(server.dial.is_served(&leaf).await, "{command}");
    }
}

#[tokio::test]
async fn chains_serve_with_text_around_them_and_with_crlf() {
    let site = Site::new();
    let middle = site.ca.intermediate("intermediate CA");
    let [leaf, client] = ["server", "client"].map(|name| {
        let leaf = middle.issue(name);
        Leaf { certificate: leaf.certificate.clone() + &middle.pem(), ..leaf }
    });
    let untidy = |pem: &str| {
        let text = pem.replace("-----BEGIN", "Bag Attributes\n  name: é\n\n-----BEGIN");
        format!("{text}the end").replace('\n', "\r\n")
    };
    // One file has the key and the chain.
    let both = site.files.write("both.pem", untidy(&(leaf.key.clone() + &leaf.certificate)));
    site.files.write("ca.crt", untidy(&(Authority::new("another CA").pem() + &site.ca.pem())));
    let settings = site.demanding().with("CERT_FILE", &both).with("KEY_FILE", &both);
    let server = Server::launch(&["https"], &settings).ready_for(Some(site.showing(&client))).await;
    assert!(server.dial.is_served(&leaf).await);
}

/// `openssl req -x509` makes such a certificate. Go takes it.
#[tokio::test]
async fn a_client_certificate_may_be_a_ca_itself() {
    let site = Site::new();
    let [own, foreign] = ["own", "foreign"].map(|name| {
        let files = &site.files;
        files.openssl(&format!("req -x509 {NEW_KEY} -keyout key -subj /CN=root -out {name}"));
        Leaf { certificate: files.read(name), key: files.read("key"), ..Leaf::default() }
    });
    site.files.write("ca.crt", site.ca.pem() + &own.certificate);
    let server = site.start(&site.demanding()).await;
    server.caller().enable_auth().await;
    server.dial.with_tls(site.showing(&own)).caller().set("a", "1").await.unwrap();
    assert!(!server.dial.with_tls(site.showing(&foreign)).is_let_in().await);
}

#[tokio::test]
async fn a_list_in_pem_revokes_and_an_issuer_needs_no_list() {
    let site = Site::new();
    let other = Authority::new("another CA");
    let revoked = site.ca.issue("revoked");
    let list = BASE64_STANDARD.encode(site.ca.revoke(&[&revoked]));
    site.files
        .write("ca.crl", format!("-----BEGIN X509 CRL-----\n{list}\n-----END X509 CRL-----\n"));
    site.files.write("ca.crt", site.ca.pem() + &other.pem());
    let server = site.start(&site.demanding()).await;
    assert!(server.dial.with_tls(site.showing(&other.issue("client"))).is_let_in().await);
    assert!(!server.dial.with_tls(site.showing(&revoked)).is_let_in().await);
}

/// `openssl ca` writes a list of version 1 unless it has a file of list numbers.
#[tokio::test]
async fn a_list_without_extensions_revokes_even_when_it_has_expired() {
    let site = of_openssl();
    let [_, kept, revoked] = ["tls", "kept", "revoked"].map(|name| {
        site.files.openssl(&format!("ecparam -name prime256v1 -genkey -out {name}.key"));
        tls(&site.files.read("ca.crt"), Some(&certify(&site, name)))
    });
    site.files.write("index", "");
    site.files.write("conf", "[ca]\ndefault_ca=own\n[own]\ndatabase=index\ndefault_md=sha256\n");
    let ca = "ca -config conf -cert ca.crt -keyfile ca.key";
    site.files.openssl(&format!("{ca} -revoke revoked.crt"));
    site.files.openssl(&format!(
        "{ca} -gencrl -crl_lastupdate 20200101000000Z -crl_nextupdate 20210101000000Z -out list"
    ));
    site.files.openssl("crl -in list -outform DER -out ca.crl");
    let server = Server::launch(&["https"], &site.demanding()).ready_for(Some(kept)).await;
    assert!(!server.dial.with_tls(revoked).is_let_in().await);
}

#[tokio::test]
async fn a_list_without_a_next_update_revokes() {
    let site = Site::new();
    let revoked = site.ca.issue("revoked");
    site.files.write("ca.crl", site.ca.revoke_for_ever(&[&revoked]));
    let server = site.start(&site.demanding()).await;
    assert!(!server.dial.with_tls(site.showing(&revoked)).is_let_in().await);
}

#[tokio::test]
async fn the_label_of_a_key_or_a_ca_need_not_match_its_form() {
    let site = of_openssl();
    let relabelled = |pem: &str, label: &str| {
        let (begin, rest) = pem.split_once('\n').unwrap();
        let old = begin.trim_matches('-').strip_prefix("BEGIN ").unwrap();
        format!("-----BEGIN {label}-----\nComment: a header\n\n{}", rest.replace(old, label))
    };
    let cas = site.files.write("cas", relabelled(&site.files.read("ca.crt"), "X509 CERTIFICATE"));
    for (label, command) in [
        ("PRIVATE KEY", "genrsa -traditional -out tls.key"),
        ("RSA PRIVATE KEY", "genpkey -algorithm RSA -out tls.key"),
        ("PRIVATE KEY", "ecparam -name secp384r1 -genkey -noout -out tls.key"),
        ("ECDSA PRIVATE KEY", "ecparam -name prime256v1 -genkey -noout -out tls.key"),
        ("ED25519 PRIVATE KEY", "genpkey -algorithm ED25519 -out tls.key"),
    ] {
        site.files.openssl(command);
        let leaf = certify(&site, "tls");
        site.files.write("tls.key", relabelled(&leaf.key, label));
        let client = tls(&site.files.read("ca.crt"), Some(&leaf));
        let settings = site.serving().with("TRUSTED_CA_FILE", &cas);
        let server = Server::launch(&["https"], &settings).ready_for(Some(client)).await;
        assert!(server.dial.is_served(&leaf).await, "{label}, {command}");
    }
}
