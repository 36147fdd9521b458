//! Versions, cipher suites, certificates that core makes itself, and settings that stop the start.

use std::path::Path;
use std::process::Command;

use metastore_tests::member::{Process, free_port};
use rustls::ProtocolVersion;
use rustls::version::{TLS12, TLS13};

use crate::harness::cluster::Cluster;
use crate::harness::dial::tls_of;
use crate::harness::files::Files;
use crate::harness::hello::{AES_128_GCM, TLS_1_2, is_accepted};
use crate::harness::server::{Server, Settings, Site, assert_no_start, is_etcd, setting, urls};
use metastore_tests::pki::in_days;

#[tokio::test]
async fn the_versions_are_those_of_the_settings() {
    let site = Site::new();
    for (settings, expected) in [
        (Settings::default(), &[ProtocolVersion::TLSv1_2, ProtocolVersion::TLSv1_3][..]),
        (setting("TLS_MIN_VERSION", "TLS1.3"), &[ProtocolVersion::TLSv1_3]),
        (setting("TLS_MAX_VERSION", "TLS1.2"), &[ProtocolVersion::TLSv1_2]),
    ] {
        let server = site.start(&site.demanding().and(&settings)).await;
        for version in [&TLS12, &TLS13] {
            let client = tls_of(&[version], &site.ca.pem(), Some(&site.ca.issue("client")));
            let is_let_in = server.dial.with_tls(client).is_let_in().await;
            assert_eq!(is_let_in, expected.contains(&version.version), "{settings:?} {version:?}");
        }
    }
}

#[tokio::test]
async fn cipher_suites_have_the_names_of_go_and_leave_tls_1_3_alone() {
    let site = Site::new();
    let suites = "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305";
    let server = site.start(&site.serving().with("CIPHER_SUITES", suites)).await;
    for (suite, is_served) in [(0xc02c, true), (0xcca9, true), (AES_128_GCM, false)] {
        assert_eq!(is_accepted(&server.dial, TLS_1_2, &[suite]).await, is_served, "{suite:x}");
    }
    assert!(server.dial.with_tls(tls_of(&[&TLS13], &site.ca.pem(), None)).is_let_in().await);
}

/// The certificate that the client port shows, as PEM.
async fn shown(server: &Server) -> String {
    let files = Files::new();
    let address = server.core.address();
    let program = Path::new("openssl");
    let output = files.path("output");
    let arguments = ["s_client", "-connect", &address];
    let mut client = Process::start_with(program, &arguments, Path::new(&output), &[]);
    client.ended().await;
    files.openssl("x509 -in output -out shown");
    files.read("shown")
}

#[tokio::test]
async fn auto_tls_makes_one_certificate_and_keeps_it() {
    let settings = setting("AUTO_TLS", true).with("SELF_SIGNED_CERT_VALIDITY", 2);
    let mut server = Server::launch(&["http", "https"], &settings).ready_for(None).await;
    let first = shown(&server).await;
    let files = Files::new();
    files.write("shown", &first);
    for days in [729, 732] {
        let time = in_days(days).unix_timestamp();
        let mut verify = Command::new("openssl");
        verify.args(["verify", "-partial_chain", "-verify_ip", "127.0.0.1", "-attime"]);
        verify.arg(time.to_string()).args(["-CAfile", &files.path("shown"), &files.path("shown")]);
        let output = verify.output().unwrap();
        assert_eq!(output.status.success(), days == 729, "{days} days: {output:?}");
    }
    server.restart().await;
    assert_eq!(shown(&server).await, first);
}

#[tokio::test]
async fn members_with_auto_tls_form_a_cluster() {
    let cluster = Cluster::launch("http", "https", &setting("PEER_AUTO_TLS", true));
    let cluster = cluster.ready_for(None).await;
    cluster.servers[0].caller().set("a", "1").await.unwrap();
    assert_eq!(cluster.servers[1].caller().get("a").await.unwrap(), "1");
}

#[tokio::test]
async fn peer_client_cert_auth_beside_auto_tls_is_a_warning() {
    let settings = setting("PEER_AUTO_TLS", true).with("PEER_CLIENT_CERT_AUTH", true);
    let cluster = Cluster::launch("http", "https", &settings).ready_for(None).await;
    cluster.servers[0].caller().set("a", "1").await.unwrap();
    cluster.servers[0].logged(&["WARN", "any caller may connect without a certificate"]).await;
}

#[tokio::test]
async fn a_certificate_without_an_https_url_is_a_warning() {
    let site = Site::new();
    Server::start(&site.serving()).await.logged(&["WARN", "METASTORE_CERT_FILE"]).await;
}

#[tokio::test]
async fn https_without_a_certificate_stops_the_start() {
    assert_no_start(&["https"], &Settings::default(), &["CERT_FILE"]).await;
    let peer = urls(&["https"], free_port());
    assert_no_start(&["http"], &setting("LISTEN_PEER_URLS", peer), &["PEER_CERT_FILE"]).await;
}

#[tokio::test]
async fn a_file_that_cannot_be_used_stops_the_start() {
    let site = Site::new();
    let files = &site.files;
    files.openssl("pkey -in tls.key -aes128 -passout pass:secret -out pkcs8.key");
    files.openssl("ec -in tls.key -aes128 -passout pass:secret -out sec1.key");
    files.write("other.key", site.ca.issue("other").key);
    files.write("empty", "");
    files.write("text", "no PEM");
    for (variable, names) in [
        ("KEY_FILE", &["other.key", "pkcs8.key", "sec1.key", "tls.crt", "empty", "missing"][..]),
        ("CERT_FILE", &["tls.key", "empty", "missing", "."]),
        ("TRUSTED_CA_FILE", &["text", "empty", "missing"]),
        ("CLIENT_CRL_FILE", &["text", "empty", "missing"]),
    ] {
        for name in names {
            let settings = site.demanding().with(variable, files.path(name));
            assert_no_start(&["https"], &settings, &[variable]).await;
        }
    }
}

#[tokio::test]
async fn settings_that_contradict_each_other_stop_the_start() {
    let site = Site::new();
    let suite = "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384";
    let newest = || setting("TLS_MIN_VERSION", "TLS1.3");
    for (settings, variables) in [
        (setting("KEY_FILE", ""), &["KEY_FILE"][..]),
        (setting("CLIENT_CERT_ALLOWED_HOSTNAME", "a"), &["TRUSTED_CA_FILE"]),
        (setting("TLS_MIN_VERSION", "TLS1.0"), &["TLS_MIN_VERSION"]),
        (newest().with("TLS_MAX_VERSION", "TLS1.2"), &["TLS_MIN_VERSION", "TLS_MAX_VERSION"]),
        (newest().with("CIPHER_SUITES", suite), &["CIPHER_SUITES"]),
        (setting("CIPHER_SUITES", "TLS_NO_SUCH_SUITE"), &["CIPHER_SUITES"]),
    ] {
        assert_no_start(&["https"], &site.serving().and(&settings), variables).await;
    }
}

#[tokio::test]
async fn the_metrics_name_no_prefix_if_client_certificates_are_required() {
    if is_etcd() {
        return;
    }
    let site = Site::new();
    for (settings, expected) in [(site.serving(), Some(1.0)), (site.demanding(), None)] {
        let server = site
            .start(&settings.with("USAGE_INTERVAL", "1s").with("USAGE_PUBLIC_DEPTH", "auto"))
            .await;
        server.caller().set("/a/1", "1").await.unwrap();
        server.until_metric(r#"metastore_usage_keys{level="0",prefix=""}"#, 1.0).await;
        assert_eq!(
            server.metric(r#"metastore_usage_keys{level="1",prefix="/a/"}"#).await,
            expected
        );
    }
}
