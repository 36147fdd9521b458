//! Metrics URLs, HTTP URLs and Unix sockets.

use std::os::unix::net::UnixListener;
use std::path::Path;

use metastore_messages::etcdserverpb::auth_client::AuthClient;
use metastore_messages::etcdserverpb::{AuthRoleAddRequest, MemberListRequest};
use metastore_tests::client::requests::put;
use metastore_tests::client::{Client, http};
use metastore_tests::cluster;
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, Process, START_LIMIT, Sidecar, core_binary};
use metastore_tests::pki::connector;
use rustls::pki_types::CertificateDer;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};
use tonic::Code;

use crate::harness::{READY, certificate, local_address, logged, probe, refused, text};

const CLIENTS: &str = "METASTORE_LISTEN_CLIENT_URLS";
const HTTP: &str = "METASTORE_LISTEN_CLIENT_HTTP_URLS";
const METRICS: &str = "METASTORE_LISTEN_METRICS_URLS";

async fn status(address: &str, path: &str) -> u16 {
    http::get(address, path).await.unwrap().status
}

async fn health(mut stream: impl AsyncRead + AsyncWrite + Unpin) {
    let request = b"GET /health HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    stream.write_all(request).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    assert!(response.contains(r#""health":"true""#), "{response}");
}

async fn health_with_tls(stream: impl AsyncRead + AsyncWrite + Unpin, ca: CertificateDer<'static>) {
    health(connector(ca).connect("localhost".try_into().unwrap(), stream).await.unwrap()).await;
}

fn unix(socket: &Path) -> String {
    format!("unix://{}", socket.display())
}

#[tokio::test]
async fn a_metrics_url_serves_metrics_and_health_and_nothing_else() {
    let address = local_address();
    let url = format!("http://{address}");
    let mut core =
        Core::start_with(&[(METRICS, &url), ("METASTORE_HOST_WHITELIST", "127.0.0.1")]).await;
    logged(core.process(), READY).await;
    for path in
        ["/health?exclude=NOSPACE&serializable=true", "/livez", "/readyz", "/readyz/non_learner"]
    {
        assert_eq!(status(&address, path).await, 200, "{path}");
    }
    let metrics = http::get(&address, "/metrics").await.unwrap().body;
    assert!(metrics.contains("etcd_server_has_leader 1"), "{metrics}");
    for path in ["/version", "/debug/vars", "/", "/metrics/../version"] {
        assert_eq!(status(&address, path).await, 404, "{path}");
    }
    let json = http::request(&address, "POST", "/v3/kv/put", r#"{"key":"YQ=="}"#).await.unwrap();
    assert_eq!(json.status, 404);
    assert_eq!(Client::new(&url).put(put("a", "1")).await.unwrap_err().code(), Code::Unimplemented);
    assert_eq!(core.client().get("a").await, None);
}

/// kubelet must not restart a member that waits for the others.
#[tokio::test]
async fn a_member_without_a_quorum_is_live_and_not_ready() {
    let list = cluster::list(2);
    let address = local_address();
    let mut first = cluster::launch(&list, 0, &[(METRICS, &format!("http://{address}"))]);
    let mut second = cluster::launch(&list, 1, &[]);
    first.ready().await;
    second.kill();
    first.kill();
    first.launch_again();
    let is_live = async || http::get(&address, "/livez").await.ok().filter(|it| it.status == 200);
    eventually("it is live", START_LIMIT, is_live).await;
    assert_eq!(status(&address, "/readyz").await, 503);
}

#[tokio::test]
async fn with_an_http_url_the_client_url_serves_only_grpc() {
    let address = local_address();
    let url = format!("http://{address}");
    let mut core = Core::launch(&[(HTTP, &url)]);
    logged(core.process(), READY).await;
    core.client().set("a", "1").await;
    assert_eq!(status(&core.address(), "/health").await, 404);
    assert_eq!(status(&address, "/health").await, 200);
    let json = http::request(&address, "POST", "/v3/kv/range", r#"{"key":"YQ=="}"#).await.unwrap();
    assert!(json.body.contains(r#""value":"MQ==""#), "{json:?}");
    assert_eq!(Client::new(&url).put(put("a", "2")).await.unwrap_err().code(), Code::Unimplemented);
}

#[tokio::test]
async fn metrics_urls_and_unix_sockets_serve_tls() {
    let dir = tempfile::tempdir().unwrap();
    let address = local_address();
    let ca = certificate(dir.path(), "localhost");
    let [socket, cert, key] = ["socket", "cert.pem", "key.pem"].map(|name| dir.path().join(name));
    let mut core = Core::launch(&[
        (CLIENTS, &format!("unixs://{}", socket.display())),
        (METRICS, &format!("https://{address}")),
        ("METASTORE_CERT_FILE", text(&cert)),
        ("METASTORE_KEY_FILE", text(&key)),
    ]);
    logged(core.process(), READY).await;
    health_with_tls(TcpStream::connect(&address).await.unwrap(), ca.clone()).await;
    health_with_tls(UnixStream::connect(&socket).await.unwrap(), ca).await;
    assert_eq!(status(&address, "/health").await, 400);
    assert!(Client::new(&unix(&socket)).put(put("a", "1")).await.is_err());
}

#[tokio::test]
async fn a_unix_socket_serves_clients_outlives_a_crash_and_goes_at_the_stop() {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("client.sock");
    let mut core = Core::launch(&[(CLIENTS, &unix(&socket))]);
    logged(core.process(), READY).await;
    let client = Client::new(&unix(&socket));
    client.set("a", "1").await;
    health(UnixStream::connect(&socket).await.unwrap()).await;
    let members = client.member_list(MemberListRequest::default()).await.unwrap().members;
    assert_eq!(members[0].client_ur_ls, [unix(&socket)]);

    let output = refused(69, &[(CLIENTS, &unix(&socket))]).await;
    assert!(output.contains("another process listens on this socket"), "{output}");
    assert_eq!(Client::new(&unix(&socket)).value("a").await, "1");

    core.kill();
    assert!(socket.exists());
    core.launch_again();
    eventually("the probe passes", START_LIMIT, async || {
        probe(core.data()).await.filter(|it| *it == 0)
    })
    .await;
    assert_eq!(Client::new(&unix(&socket)).value("a").await, "1");
    let sidecar = Sidecar::start(&core, &[(CLIENTS, &unix(&socket))]).await;
    let is_ready = async || (sidecar.probe("/readiness").await.status == 200).then_some(());
    eventually("the sidecar says that core is ready", START_LIMIT, is_ready).await;
    assert!(core.stop().await.success());
    assert!(!socket.exists());
}

#[tokio::test]
async fn clients_of_a_unix_socket_share_a_rate_and_are_named_in_the_audit() {
    let dir = tempfile::tempdir().unwrap();
    let url = unix(&dir.path().join("client.sock"));
    let mut core = Core::launch(&[
        (CLIENTS, &url),
        ("METASTORE_RATE_LIMITS", "client:Put=1/1"),
        ("METASTORE_RATE_LIMIT_WAIT", "0s"),
    ]);
    logged(core.process(), READY).await;
    let role = AuthRoleAddRequest { name: "readers".to_owned() };
    AuthClient::new(Client::new(&url).channel()).role_add(role).await.unwrap();
    logged(core.process(), r#"address="unix""#).await;
    // Each call has a connection of its own.
    let is_refused = async || Client::new(&url).put(put("a", "1")).await.err();
    let refusal = eventually("a put is refused", START_LIMIT, is_refused).await;
    assert!(refusal.message().contains("too many requests"), "{refusal}");
}

#[tokio::test]
async fn members_reach_each_other_over_unix_sockets() {
    let dir = tempfile::tempdir().unwrap();
    let core = std::path::absolute(core_binary()).unwrap();
    let start = |name: &str| {
        let script = format!(
            "cd \"$1\" && exec \"$0\" --name {name} --listen-client-urls unix://{name}.sock \
             --initial-cluster a=unix://a:1,b=unix://b:1 --listen-peer-urls unix://{name}:1 \
             --initial-advertise-peer-urls unix://{name}:1"
        );
        let arguments = ["-c", &script, text(&core), text(dir.path())];
        let small = [("METASTORE_BALLAST_BYTES".to_owned(), "1MiB".to_owned())];
        Process::start_with(Path::new("/bin/sh"), &arguments, &dir.path().join(name), &small)
    };
    let mut members = ["a", "b"].map(start);
    for member in &mut members {
        logged(member, READY).await;
    }
    let [a, b] = ["a.sock", "b.sock"].map(|name| Client::new(&unix(&dir.path().join(name))));
    eventually("a put succeeds", START_LIMIT, async || a.put(put("k", "1")).await.ok()).await;
    assert_eq!(b.value("k").await, "1");
}

#[tokio::test]
async fn only_a_socket_without_a_listener_is_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("notes");
    let taken = dir.path().join("taken");
    std::fs::write(&file, "kept").unwrap();
    let _other = UnixListener::bind(&taken).unwrap();
    let [at_file, at_socket] = [&file, &taken].map(|path| unix(path));
    let at_file = [(CLIENTS, &*at_file)];
    let at_socket = [(METRICS, &*at_socket)];
    let (of_file, of_socket) = tokio::join!(refused(69, &at_file), refused(69, &at_socket));
    assert!(of_file.contains("this file is not a socket"), "{of_file}");
    assert!(of_socket.contains(METRICS), "{of_socket}");
    assert_eq!(std::fs::read_to_string(file).unwrap(), "kept");
    assert!(taken.exists());
}

#[tokio::test]
async fn wrong_urls_are_refused_with_their_variable() {
    let dir = tempfile::tempdir().unwrap();
    let url = format!("http://{}", local_address());
    let socket = unix(&dir.path().join("socket"));
    for (variables, said) in [
        (&[(CLIENTS, &*url), (HTTP, &*url)][..], "would listen on the same port"),
        (&[(CLIENTS, &*url), (METRICS, &*url)], "would listen on the same port"),
        (&[(CLIENTS, &*socket), (METRICS, &*socket)], "has the same socket"),
        (&[(METRICS, &*url.replace("http", "https"))], "must be provided for metrics secure url"),
        (&[(CLIENTS, "unix://")], "must name a file"),
        (&[("METASTORE_INITIAL_ADVERTISE_PEER_URLS", &*socket)], "NAME:NUMBER"),
    ] {
        let output = refused(64, variables).await;
        assert!(output.contains(said) && output.contains(variables.last().unwrap().0), "{output}");
    }
}
