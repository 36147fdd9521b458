//! Who may speak on the peer port.

use metastore_messages::peer as pb;
use metastore_tests::cluster::LIMIT;
use metastore_tests::eventually::eventually;
use prost::Message;
use tokio::net::TcpListener;
use tokio::time::timeout;

use crate::harness::cluster::Cluster;
use crate::harness::dial::{Dial, acceptor};
use crate::harness::server::{Settings, Site, setting};
use metastore_tests::pki::{Authority, LOCAL, Leaf, in_days};

/// Whether the member answers the call with which a new member introduces itself.
pub(super) async fn is_met(dial: &Dial) -> bool {
    let caller = dial.caller();
    let request = pb::Introduction::default().encode_to_vec();
    match caller.begin::<()>("/metastore.peer.v1.Peers/Meet", request, true).await {
        Ok(mut call) => call.next().await.is_ok(),
        Err(_) => false,
    }
}

/// A cluster with TLS between its members, and the peer port of one of them.
async fn start(site: &Site, more: &Settings) -> (Cluster, Dial) {
    let cluster = Cluster::launch("http", "https", &site.for_peers().and(more));
    let cluster = cluster.ready_for(None).await;
    let port = Dial::plain(cluster.peer_ports[0]);
    (cluster, port)
}

#[tokio::test]
async fn neither_a_stranger_nor_a_client_is_let_in() {
    let peers = Site::new();
    let clients = Site::new();
    let revoked = peers.ca.issue("former member");
    let list = setting("PEER_CRL_FILE", peers.files.write("ca.crl", peers.ca.revoke(&[&revoked])));
    let cluster =
        Cluster::launch("https", "https", &clients.demanding().and(&peers.for_peers()).and(&list));
    let cluster = cluster.ready_for(Some(clients.client("root"))).await;
    let port = Dial::plain(cluster.peer_ports[0]);
    assert!(is_met(&port.with_tls(peers.client("member"))).await);
    assert!(!is_met(&port).await, "plain text");
    let elsewhere = peers.ca.issue_for("member", &["127.0.0.9"], in_days(1));
    for (what, client) in [
        ("no certificate", peers.anonymous()),
        ("another CA", peers.showing(&Authority::new("another CA").issue("member"))),
        ("the clients' CA", peers.showing(&clients.ca.issue("root"))),
        ("revoked", peers.showing(&revoked)),
        ("for another address", peers.showing(&elsewhere)),
    ] {
        assert!(!is_met(&port.with_tls(client)).await, "{what}");
    }
    let server = &cluster.servers[0];
    eventually("the refusals are counted", LIMIT, async || {
        let failures = server.metric("metastore_tls_handshake_failures_total{port=\"peer\"}").await;
        failures.filter(|count| *count >= 5.0)
    })
    .await;
    let as_member = server.dial.with_tls(clients.showing(&peers.leaf));
    assert!(!as_member.is_let_in().await, "a member's certificate on the client port");
}

#[tokio::test]
async fn with_one_ca_for_all_an_allowed_common_name_keeps_clients_out() {
    let site = Site::new();
    let (_cluster, port) = start(&site, &setting("PEER_CERT_ALLOWED_CN", "server")).await;
    assert!(is_met(&port.with_tls(site.client("server"))).await);
    for name in ["root", "server2", ""] {
        assert!(!is_met(&port.with_tls(site.client(name))).await, "{name}");
    }
}

#[tokio::test]
async fn members_call_with_a_pair_of_their_own_whose_address_may_be_skipped() {
    let site = Site::new();
    // As in etcd, the allowed hostname holds for the member that is called, too.
    let serving = site.ca.issue_to_server(&["127.0.0.1", "peer.test"]);
    site.install(&serving);
    let Leaf { certificate, key, .. } = site.ca.issue_for("caller", &["peer.test"], in_days(1));
    let settings = setting("PEER_CLIENT_CERT_FILE", site.files.write("caller.crt", certificate))
        .with("PEER_CLIENT_KEY_FILE", site.files.write("caller.key", key))
        .with("PEER_CERT_ALLOWED_HOSTNAME", "peer.test")
        .with("PEER_SKIP_CLIENT_SAN_VERIFICATION", true);
    let (cluster, port) = start(&site, &settings).await;
    cluster.servers[cluster.follower().await].caller().set("a", "1").await.unwrap();
    assert!(!is_met(&port.with_tls(site.showing(&serving))).await, "it is only for servers");
    assert!(!is_met(&port.with_tls(site.client("caller"))).await, "it lacks the hostname");
}

#[tokio::test]
async fn members_send_nothing_to_a_stranger_at_the_url_of_a_member() {
    let site = Site::new();
    let (mut cluster, _) = start(&site, &Settings::default()).await;
    let gone = cluster.follower().await;
    cluster.servers[gone].core.kill();
    let listener = TcpListener::bind(("127.0.0.1", cluster.peer_ports[gone])).await.unwrap();
    for (what, leaf, is_trusted) in [
        ("another CA", Authority::new("first CA").issue("server"), false),
        ("another host", site.ca.issue_for("server", &["127.0.0.9"], in_days(1)), false),
        ("expired", site.ca.issue_for("server", LOCAL, in_days(-1)), false),
        ("a member's", site.ca.issue("server"), true),
    ] {
        let (stream, _) = timeout(LIMIT, listener.accept()).await.expect("a member calls").unwrap();
        assert_eq!(acceptor(&leaf).accept(stream).await.is_ok(), is_trusted, "{what}");
    }
}
