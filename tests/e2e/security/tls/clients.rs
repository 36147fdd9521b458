//! What the client port serves over TLS, and to whom.

use metastore_tests::client::requests::watch;
use metastore_tests::cluster::LIMIT;
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Sidecar, free_port};

use crate::harness::dial::{Dial, tls};
use crate::harness::server::{Server, Site, borrowed, urls};
use metastore_tests::pki::{Authority, LOCAL, in_days};

#[tokio::test]
async fn a_watch_gets_its_events_whatever_protocol_its_client_offers() {
    let site = Site::new();
    let server = site.start(&site.serving()).await;
    for alpn in [&["h2"][..], &["h2", "http/1.1"], &["http/1.1"], &[]] {
        let caller = server.dial.caller_offering(alpn);
        let mut watches = caller.watch(watch("a")).await.unwrap();
        caller.set("a", "1").await.unwrap();
        assert_eq!(watches.event().await, "a", "{alpn:?}");
    }
    // gRPC's clients insist on it.
    let stream = server.dial.handshake(&["http/1.1", "h2"]).await.unwrap();
    assert_eq!(stream.get_ref().1.alpn_protocol(), Some(&b"h2"[..]));
}

#[tokio::test]
async fn one_port_serves_both_schemes() {
    let site = Site::new();
    let server = Server::launch(&["http", "https"], &site.serving()).ready_for(None).await;
    let plain = server.plain();
    let secure = server.plain().with_tls(site.anonymous());
    for (watcher, writer) in [(&plain, &secure), (&secure, &plain)] {
        let mut watches = watcher.caller().watch(watch("a")).await.unwrap();
        writer.caller().set("a", "1").await.unwrap();
        assert_eq!(watches.event().await, "a");
        assert_eq!(watcher.get("/health").await.unwrap().0, 200);
    }
}

#[tokio::test]
async fn each_port_serves_only_its_own_scheme() {
    let site = Site::new();
    let ports = [free_port(), free_port()];
    let listen = format!("{},{}", urls(&["http"], ports[0]), urls(&["https"], ports[1]));
    let mut server = Server::launch(&["http"], &site.serving().with("LISTEN_CLIENT_URLS", listen));
    let [plain, secure] = ports.map(Dial::plain);
    server.dial = plain.clone();
    server.ready().await;
    secure.with_tls(site.anonymous()).caller().get("a").await.unwrap();
    secure.caller().get("a").await.unwrap_err();
    plain.with_tls(site.anonymous()).handshake(&["h2"]).await.unwrap_err();
}

#[tokio::test]
async fn a_trusted_ca_alone_demands_a_valid_certificate_of_it() {
    let site = Site::new();
    let settings = site.serving().with("TRUSTED_CA_FILE", site.files.path("ca.crt"));
    let server = site.start(&settings).await;
    let elsewhere = site.ca.issue_for("client", &["another.example"], in_days(1));
    assert!(server.dial.with_tls(site.showing(&elsewhere)).is_let_in().await, "any SAN will do");
    let failures = "metastore_tls_handshake_failures_total{port=\"client\"}";
    let before = server.metric(failures).await.unwrap_or_default();
    for (what, client) in [
        ("no certificate", site.anonymous()),
        ("expired", site.showing(&site.ca.issue_for("client", LOCAL, in_days(-1)))),
        ("another CA", site.showing(&Authority::new("another CA").issue("client"))),
        ("another CA of that name", site.showing(&Authority::new("first CA").issue("client"))),
    ] {
        assert!(!server.dial.with_tls(client).is_let_in().await, "{what}");
    }
    server.until_metric(failures, before + 4.0).await;
}

#[tokio::test]
async fn an_allowed_hostname_keeps_other_certificates_out() {
    let site = Site::new();
    let settings = site.demanding().with("CLIENT_CERT_ALLOWED_HOSTNAME", "app.example");
    let client = |name, host| site.showing(&site.ca.issue_for(name, &[host], in_days(1)));
    let allowed = Some(client("client", "app.example"));
    let server = Server::launch(&["https"], &settings).ready_for(allowed).await;
    assert!(!server.dial.with_tls(client("client", "other.example")).is_let_in().await);
    assert!(!server.dial.with_tls(client("app.example", "other.example")).is_let_in().await);
}

#[tokio::test]
async fn each_expiry_is_a_metric_and_a_line_of_the_page_and_fails_no_probe() {
    let site = Site::new();
    let [of_leaf, of_ca, of_list] = [2, 100, -1].map(in_days);
    let earlier = Authority::until("second CA", of_ca);
    site.install(&site.ca.issue_for("server", LOCAL, of_leaf));
    site.files.write("ca.crt", site.ca.pem() + &earlier.pem());
    site.files.write("ca.crl", site.ca.revoke_until(&[], of_list));
    let server = Server::launch(&["https"], &site.demanding());
    let server = server.ready_for(Some(tls(&site.ca.pem(), Some(&earlier.issue("client"))))).await;
    let variables = server.settings.prefixed("METASTORE");
    let sidecar = Sidecar::start(&server.core, &borrowed(&variables)).await;
    let is_ready = async || (sidecar.probe("/readiness").await.status == 200).then_some(());
    eventually("the member is ready", LIMIT, is_ready).await;
    for (file, end) in
        [("cert_file", of_leaf), ("trusted_ca_file", of_ca), ("client_crl_file", of_list)]
    {
        let name = format!("metastore_tls_expiry_timestamp_seconds{{file=\"{file}\"}}");
        assert_eq!(server.metric(&name).await, Some(end.unix_timestamp() as f64), "{file}");
        assert!(sidecar.probe("/metrics").await.body.contains(&name), "{file}");
        eventually(&format!("the page has a line for {file}"), LIMIT, async || {
            sidecar.probe("/").await.body.to_lowercase().contains(file).then_some(())
        })
        .await;
    }
    for path in ["/liveness", "/readiness", "/health"] {
        assert_eq!(sidecar.probe(path).await.status, 200, "{path}");
    }
}

#[tokio::test]
async fn a_revocation_holds_for_each_name_of_its_ca_in_any_order() {
    let site = Site::new();
    let old = Authority::new("old");
    let new = old.renamed("new");
    let mut leaves = [new.issue("revoked"), old.issue("revoked"), new.issue("valid")];
    leaves.iter_mut().for_each(|leaf| leaf.certificate += &new.pem());
    let list = site.files.write("list", new.revoke(&[&leaves[0], &leaves[1]]));
    for bundle in [old.pem() + &new.pem(), new.pem() + &old.pem(), old.pem()] {
        site.files.write("ca.crt", site.ca.pem() + &bundle);
        let server = site.start(&site.demanding().with("CLIENT_CRL_FILE", &list)).await;
        for (leaf, is_valid) in leaves.iter().zip([false, false, true]) {
            assert_eq!(server.dial.with_tls(site.showing(leaf)).is_let_in().await, is_valid);
        }
    }
}
