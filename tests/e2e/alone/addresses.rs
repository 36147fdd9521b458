//! Wildcard addresses, URLs that overlap, and the sidecar's port.

use std::net::TcpListener;

use metastore_messages::etcdserverpb::AuthRoleAddRequest;
use metastore_messages::etcdserverpb::auth_client::AuthClient;
use metastore_tests::client::{Client, http};
use metastore_tests::cluster::{self, Members};
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, START_LIMIT, free_port};
use metastore_tests::skip::skip;

use crate::harness::{READY, certificate, logged, ran, shell, text};

const CLIENTS: &str = "METASTORE_LISTEN_CLIENT_URLS";
const METRICS: &str = "METASTORE_LISTEN_METRICS_URLS";

fn has_ipv6() -> bool {
    let bound = TcpListener::bind("[::1]:0");
    bound.inspect_err(|error| skip(&format!("it needs IPv6 on loopback: {error}"))).is_ok()
}

async fn status(host: &str, port: u16, path: &str) -> Option<u16> {
    http::get(&format!("{host}:{port}"), path).await.ok().map(|response| response.status)
}

#[tokio::test]
async fn the_ipv4_wildcard_serves_both_families() {
    if !has_ipv6() {
        return;
    }
    let port = free_port();
    let metrics = free_port();
    let sidecar = free_port();
    let urls = [port, metrics].map(|port| format!("http://0.0.0.0:{port}"));
    let mut core = Core::launch_at(port, &[(CLIENTS, &urls[0]), (METRICS, &urls[1])]);
    core.ready().await;
    let dir = tempfile::tempdir().unwrap();
    let own = format!("METASTORE_DATA_DIR={}", text(core.data()));
    let line = format!("{own} METASTORE_SIDECAR_LISTEN=0.0.0.0:{sidecar} exec $SIDECAR");
    let _sidecar = shell(dir.path(), &line);
    for host in ["127.0.0.1", "[::1]"] {
        Client::new(&format!("http://{host}:{port}")).set("a", "1").await;
        assert_eq!(status(host, metrics, "/metrics").await, Some(200), "{host}");
        let responds = async || status(host, sidecar, "/liveness").await;
        eventually("the sidecar responds", START_LIMIT, responds).await;
    }
    let mut auth = AuthClient::connect(core.url()).await.unwrap();
    auth.role_add(AuthRoleAddRequest { name: "r".to_owned() }).await.unwrap();
    logged(core.process(), "address=\"127.0.0.1").await;
    assert!(!core.output().contains("::ffff:"), "{}", core.output());
}

#[tokio::test]
async fn members_on_the_ipv4_wildcard_are_reached_over_ipv6_or_at_the_wildcard() {
    if !has_ipv6() {
        return;
    }
    let list: Vec<_> = ["[::1]", "0.0.0.0", "0.0.0.0"]
        .iter()
        .enumerate()
        .map(|(at, host)| format!("m{at}=http://{host}:{}", free_port()))
        .collect();
    let launch = |at: usize| {
        let listen = format!("http://0.0.0.0:{}", list[at].rsplit(':').next().unwrap());
        cluster::launch(&list, at, &[("METASTORE_LISTEN_PEER_URLS", &listen)])
    };
    let mut members = Members { cores: (0..3).map(launch).collect(), list };
    members.ready().await;
    members.client(0).set("a", "1").await;
    assert_eq!(members.client(2).value("a").await, "1");
}

#[tokio::test]
async fn the_ipv4_wildcard_leaves_ipv6_to_another_listener() {
    if !has_ipv6() {
        return;
    }
    let port = free_port();
    let any = format!("http://0.0.0.0:{port}");
    let ipv6 = format!("http://[::1]:{port}");
    let mut core = Core::launch_at(port, &[(CLIENTS, &any), (METRICS, &ipv6)]);
    core.ready().await;
    assert_eq!(status("[::1]", port, "/version").await, Some(404));
    core.stop().await;
    let _other = TcpListener::bind(format!("[::1]:{port}")).unwrap();
    Core::launch_at(port, &[(CLIENTS, &any)]).ready().await;
}

#[tokio::test]
async fn the_urls_of_one_setting_may_overlap() {
    if !has_ipv6() {
        return;
    }
    for hosts in [["localhost", "[::1]"], ["127.0.0.1", "0.0.0.0"], ["0.0.0.0", "[::]"]] {
        let port = free_port();
        let urls = hosts.map(|host| format!("http://{host}:{port}")).join(",");
        let mut core = Core::launch_at(port, &[(CLIENTS, &urls)]);
        core.ready().await;
        assert_eq!(status("[::1]", port, "/version").await, Some(200), "{urls}");
    }
}

#[tokio::test]
async fn plain_text_beside_a_wildcard_with_tls_stays_on_its_address() {
    let dir = tempfile::tempdir().unwrap();
    let port = free_port();
    certificate(dir.path(), "localhost");
    let urls = format!("https://0.0.0.0:{port},http://127.0.0.1:{port}");
    let flags = "--cert-file cert.pem --key-file key.pem --socket-reuse-port";
    let mut core = shell(dir.path(), &format!("exec $CORE {flags} --listen-client-urls {urls}"));
    logged(&mut core, READY).await;
    assert_eq!(status("127.0.0.1", port, "/version").await, Some(200));
    tokio::net::TcpStream::connect(("127.0.0.2", port)).await.unwrap();
    assert_ne!(status("127.0.0.2", port, "/version").await, Some(200));
}

/// Port 2381 may be in use on this machine, so the programs only validate.
#[tokio::test]
async fn only_the_sidecar_needs_its_default_port() {
    let dir = tempfile::tempdir().unwrap();
    let list = "default=http://127.0.0.1:2381,b=http://127.0.0.1:2380,c=http://127.0.0.1:2382";
    for (flag, value) in
        [("listen-client-urls", "http://127.0.0.1:2381"), ("initial-cluster", list)]
    {
        let (code, output) = ran(dir.path(), &format!("$CORE validate --{flag} {value}")).await;
        assert_eq!(code, Some(0), "{output}");
        for command in ["validate", ""] {
            let line = format!("exec $SIDECAR {command} --{flag} {value}");
            let (code, output) = ran(dir.path(), &line).await;
            assert!(code == Some(64) && output.contains("the sidecar's default"), "{output}");
        }
    }
}

/// Port 2381 may be in use on this machine, so the sidecar only validates.
#[tokio::test]
async fn the_sidecar_listens_on_localhost_except_in_a_pod() {
    let dir = tempfile::tempdir().unwrap();
    for (variables, address) in [
        ("", "127.0.0.1:2381 (default)"),
        ("KUBERNETES_SERVICE_HOST=127.0.0.1", "[::]:2381 (default)"),
        ("KUBERNETES_SERVICE_HOST=127.0.0.1 METASTORE_SIDECAR_LISTEN=127.0.0.1:1", "127.0.0.1:1"),
    ] {
        let (_, output) =
            ran(dir.path(), &format!("{variables} $SIDECAR validate --explain")).await;
        assert!(output.contains(&format!("METASTORE_SIDECAR_LISTEN={address}")), "{output}");
    }
}

#[tokio::test]
async fn a_unix_url_needs_no_double_slash() {
    let dir = tempfile::tempdir().unwrap();
    let urls = format!("unix:{}/a.sock,unix:b.sock", text(dir.path()));
    let flags = format!("--listen-client-urls {urls} --advertise-client-urls {urls}");
    let mut core = shell(dir.path(), &format!("exec $CORE {flags}"));
    logged(&mut core, READY).await;
    for name in ["a.sock", "b.sock"] {
        Client::new(&format!("unix://{}/{name}", text(dir.path()))).set("a", "1").await;
    }
}
