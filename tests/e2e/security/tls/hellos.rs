//! What a client may put into its hello, and what core tells it about its CAs.

use std::process::{Command, Stdio};
use std::sync::Arc;

use metastore_tests::cluster::LIMIT;
use metastore_tests::eventually::eventually;
use parking_lot::Mutex;
use rustls::client::ResolvesClientCert;
use rustls::sign::CertifiedKey;
use rustls::version::{TLS12, TLS13};
use rustls::{SignatureScheme, SupportedProtocolVersion};

use crate::harness::chains::unrelated;
use crate::harness::dial::tls_of;
use crate::harness::server::{Server, Site};
use metastore_tests::pki::Authority;

#[tokio::test]
async fn a_server_name_need_not_be_a_dns_name() {
    let site = Site::new();
    let server = site.start(&site.demanding()).await;
    let request = site.files.write("request", "GET /version HTTP/1.0\r\n\r\n");
    let is_served = |name: &str, options: &str| {
        let arguments = format!(
            "s_client -quiet -connect {} -servername {name} {options}",
            server.core.address()
        );
        let mut openssl = Command::new("openssl");
        openssl.args(arguments.split_whitespace()).current_dir(site.files.path(""));
        let output = openssl.stdin(Stdio::from(std::fs::File::open(&request).unwrap())).output();
        String::from_utf8_lossy(&output.unwrap().stdout).contains("etcdserver")
    };
    // Core lacks the first group, so it asks for a second hello.
    for version in ["-tls1_2", "-tls1_3", "-tls1_3 -groups X448:P-256"] {
        for name in ["localhost", "localhost:2379", "[::1]", "*.x"] {
            let options = format!("{version} -cert tls.crt -key tls.key");
            assert!(is_served(name, &options), "{name}, {version}: {}", server.core.output());
        }
        assert!(!is_served("localhost:2379", version), "{version} without a certificate");
    }
}

/// Notes the names of the CAs in a certificate request.
#[derive(Debug, Default)]
struct Hints(Mutex<Vec<String>>);

impl ResolvesClientCert for Hints {
    fn resolve(&self, names: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        *self.0.lock() = names.iter().map(|it| String::from_utf8_lossy(it).into_owned()).collect();
        None
    }

    fn has_certs(&self) -> bool {
        true
    }
}

async fn hints(
    site: &Site,
    server: &Server,
    version: &'static SupportedProtocolVersion,
) -> Vec<String> {
    let mut client = tls_of(&[version], &site.ca.pem(), None);
    let hints = Arc::<Hints>::default();
    client.client_auth_cert_resolver = hints.clone();
    assert!(!server.dial.with_tls(client).is_let_in().await);
    hints.0.lock().clone()
}

#[tokio::test]
async fn a_certificate_request_names_the_trusted_cas_unless_they_are_too_many() {
    let site = Site::new();
    let server = site.start(&site.demanding()).await;
    for version in [&TLS12, &TLS13] {
        let names = hints(&site, &server, version).await;
        assert!(names.len() == 1 && names[0].ends_with("first CA"), "{names:?}");
    }
    let pinned = Authority::new("its issuer").issue("a trusted leaf").certificate;
    site.files.write("ca.crt", site.ca.pem() + &Authority::new("second CA").pem() + &pinned);
    eventually("the names follow the file", LIMIT, async || {
        let names = hints(&site, &server, &TLS13).await;
        let is_named = |name: &&str| names.iter().any(|it| it.ends_with(name));
        ["first CA", "second CA", "its issuer"].iter().all(is_named).then_some(())
    })
    .await;
    let many: String = (0..900).map(|number| unrelated(number).pem()).collect();
    site.files.write("ca.crt", many + &site.ca.pem());
    let has_none = async || hints(&site, &server, &TLS13).await.is_empty().then_some(());
    eventually("no CA is named", LIMIT, has_none).await;
    assert!(server.dial.is_let_in().await);
}
