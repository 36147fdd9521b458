//! Buckets that protect their objects, and endpoints behind proxies and self-signed certificates.

use std::sync::Arc;

use metastore_tests::data::Values;
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, ShiftedClock};
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::PrivateKeyDer;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use super::mock::{Fault, Mock};
use super::remote::{Remote, warning};
use crate::harness::{Contents, LIMIT, identity, temporary, text};

/// Three backups, the log and two verifications work.
#[expect(clippy::cognitive_complexity, reason = "a straight story: each await counts")]
async fn assert_works_with(fault: Fault) {
    let mock = Mock::start();
    let core = Core::start().await;
    let remote = Remote::s3(&mock.address, &[]);
    let client = core.client();
    mock.set(fault);
    Values::of(100_000).fill(&client, "in a table", 0..30, |_| 0).await;
    let mut sidecar = remote.sidecar(&core, &[("METASTORE_BACKUP_INTERVAL", "1s")]).await;
    remote.has(client.revision().await).await;
    let first = remote.catalog().await.backups().last().copied().unwrap();
    remote.wait_until("a later backup is made", |it| it.backups().last() != Some(&first)).await;
    sidecar.process().stop().await;
    remote.command(&core, &["backup", "--full"]).await.succeeded();
    Values::of(100_000).fill(&client, "in the log", 0..30, |_| 0).await;
    let _sidecar = remote.sidecar(&core, &[]).await;
    remote.has(client.revision().await).await;
    for _ in 0..2 {
        remote.attempt("verify", &remote.url, &[]).await.succeeded();
    }
    assert!(
        Contents::of(&remote.restore(&[]).await.core.client()).await == Contents::of(&client).await
    );
    assert!(mock.hits() > 0);
}

#[tokio::test]
async fn a_bucket_with_object_lock_gets_checksums() {
    assert_works_with(Fault::RequiresChecksums).await;
}

#[tokio::test]
async fn a_bucket_need_not_overwrite_or_delete() {
    assert_works_with(Fault::Immutable).await;
}

#[tokio::test]
async fn a_full_backup_that_succeeds_can_be_restored_although_a_damaged_piece_stays() {
    let mock = Mock::start();
    let core = Core::start().await;
    let keys = temporary();
    let (public, private) = identity(keys.path(), "key");
    let remote = Remote::s3(&mock.address, &[("METASTORE_BACKUP_RECIPIENTS", &public)]);
    let verify = async || remote.attempt("verify", &remote.url, &["--identity", &private]).await;
    mock.set(Fault::Immutable);
    core.client().set("key", "value").await;
    remote.command(&core, &["backup"]).await.succeeded();
    mock.names("/files/").iter().for_each(|piece| mock.flip_a_bit(piece));
    remote.command(&core, &["backup", "--full"]).await.succeeded();
    verify().await.succeeded();

    // Later backups reuse the new pieces, and not the damaged ones.
    let full = remote.catalog().await.backups().last().copied().unwrap();
    core.client().set("key", "newer").await;
    remote.command(&core, &["backup"]).await.succeeded();
    assert_eq!(remote.catalog().await.backups().last().unwrap().recipients, full.recipients);
    verify().await.succeeded();

    // A piece in plain text has only one name.
    let plain = Remote::s3(&mock.address, &[("METASTORE_BACKUP_RECIPIENTS", "none")]);
    plain.command(&core, &["backup"]).await.succeeded();
    mock.names("/files/0000000000000000/").iter().for_each(|piece| mock.flip_a_bit(piece));
    plain.command(&core, &["backup", "--full"]).await.assert_refused(65, &["set a new prefix"]);
}

#[tokio::test]
async fn repaired_backups_verify_although_azure_refuses_deletes() {
    let mock = Mock::start();
    let core = Core::start().await;
    let endpoint = format!("http://{}", mock.address);
    let variables = [
        ("AZURE_STORAGE_ACCOUNT_NAME", "test"),
        ("AZURE_STORAGE_ACCOUNT_KEY", "c2VjcmV0a2V5"),
        ("AZURE_STORAGE_ENDPOINT", endpoint.as_str()),
        ("AZURE_ALLOW_HTTP", "true"),
    ];
    let remote = Remote::new("az://bucket/some/prefix", &variables);
    mock.set(Fault::FailsInBatch("403 This request is not authorized to perform this operation."));
    core.client().set("key", "value").await;
    remote.command(&core, &["backup"]).await.succeeded();
    let piece = mock.names("/files/").remove(0);
    mock.flip_a_bit(&piece);
    remote.attempt("verify", &remote.url, &[]).await.assert_refused(65, &["is damaged"]);
    mock.flip_a_bit(&piece);
    remote.attempt("verify", &remote.url, &[]).await.succeeded();
    assert_eq!(mock.names("/damage.json/").len(), 1, "an empty version replaces the record");
}

#[tokio::test]
async fn requests_get_as_small_as_a_proxy_requires() {
    assert_works_with(Fault::LimitsBodies(1 << 20)).await;
}

/// As `openssl req -x509` makes it. Returns the port of a TLS proxy for the mock, and the PEM.
async fn self_signed(mock: &Mock, name: &str, last_year: i32) -> (u16, String) {
    let mut parameters = CertificateParams::new([name.to_owned()]).unwrap();
    let key = KeyPair::generate().unwrap();
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    parameters.not_after = rcgen::date_time_ymd(last_year, 1, 1);
    let certificate = parameters.self_signed(&key).unwrap();
    let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
    let tls = ServerConfig::builder_with_provider(Arc::new(default_provider()));
    let tls = tls.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let tls = TlsAcceptor::from(Arc::new(
        tls.with_single_cert(vec![certificate.der().clone()], key).unwrap(),
    ));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let to = mock.address.clone();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let tls = tls.clone();
            let to = to.clone();
            tokio::spawn(async move {
                let mut outer = tls.accept(stream).await?;
                let mut inner = TcpStream::connect(to).await?;
                tokio::io::copy_bidirectional(&mut outer, &mut inner).await
            });
        }
    });
    (port, certificate.pem())
}

#[tokio::test]
async fn an_endpoint_without_a_scheme_works_if_exactly_its_certificate_is_trusted() {
    let mock = Mock::start();
    let core = Core::start().await;
    let directory = temporary();
    let file = directory.path().join("trusted.pem");
    let backup = async |(port, pem): (u16, String)| {
        std::fs::write(&file, pem).unwrap();
        let endpoint = format!("127.0.0.1:{port}");
        let remote = Remote::s3("", &[("AWS_ENDPOINT", &endpoint), ("SSL_CERT_FILE", text(&file))]);
        remote.command(&core, &["backup"]).await
    };
    let (port, pem) = self_signed(&mock, "127.0.0.1", 4000).await;
    backup((port, pem)).await.succeeded();
    let (_, another) = self_signed(&mock, "127.0.0.1", 4000).await;
    backup((port, another)).await.assert_refused(69, &["SSL_CERT_FILE"]);
    backup(self_signed(&mock, "other.example", 4000).await)
        .await
        .assert_refused(69, &["not valid for name"]);
    backup(self_signed(&mock, "127.0.0.1", 2020).await).await.assert_refused(69, &["xpired"]);
}

#[tokio::test]
async fn an_endpoint_that_is_no_url_is_named_by_each_command_and_on_the_page() {
    let remote = Remote::s3("127.0.0.1:port", &[]);
    let core = Core::start().await;
    let named = ["AWS_ENDPOINT is not an endpoint"];
    remote.attempt("verify", &remote.url, &[]).await.assert_refused(64, &named);
    assert!(remote.command(&core, &["validate"]).await.output.contains(named[0]));
    warning(&remote.sidecar(&core, &[]).await, &named).await;
}

#[tokio::test]
async fn validate_asks_the_endpoint_and_only_warns() {
    let mock = Mock::start();
    let core = Core::start().await;
    let clock = ShiftedClock::new();
    let remote = Remote::s3(&mock.address, &[]);
    let validate = async |remote: &Remote| remote.command(&core, &["validate"]).await.succeeded();
    assert!(!validate(&remote).await.contains("cannot list"));
    mock.set(Fault::Status("403 Forbidden"));
    assert!(validate(&remote).await.contains("cannot list s3://bucket/some/prefix"));
    assert_eq!(mock.puts(), 0);

    // The kernel accepts the connection, and nothing responds.
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let silent = Remote::s3(&silent.local_addr().unwrap().to_string(), &[]);
    assert!(validate(&silent).await.contains("has not responded within 10s"));

    mock.set(Fault::None);
    clock.set(-300);
    let shifted = Remote::new(&remote.url, &remote.variables(&clock.with(&[])));
    // A slow response does not show the time.
    let is_named = async || validate(&shifted).await.contains("behind that of the").then_some(());
    eventually("validate names the clock", LIMIT, is_named).await;
}
