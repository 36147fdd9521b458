//! Too many connections, and connections that speak the wrong protocol.

use std::io;
use std::net::SocketAddr;

use metastore_tests::client::TIMEOUT;
use metastore_tests::client::http;
use metastore_tests::client::requests::key;
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, Sidecar, raise_file_limit};
use metastore_tests::store::Store;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const CONNECTIONS: usize = 5_000;
/// Resident memory of core that `CONNECTIONS` connections may cost together.
const COST_MAX: u64 = 200 << 20;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn five_thousand_idle_connections_do_no_harm() {
    let limit = raise_file_limit();
    assert!(limit > CONNECTIONS as u64 + 500, "only {limit} files may be open here");
    let store = Store::start().await;
    let before = store.core.as_ref().map(|core| core.rss_bytes());
    let mut idle = Vec::new();
    for _ in 0..CONNECTIONS {
        let mut stream = TcpStream::connect(&store.address).await.unwrap();
        // Half of them begin as HTTP/2 does.
        if idle.len() % 2 == 0 {
            stream
                .write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0")
                .await
                .unwrap();
        }
        idle.push(stream);
    }
    store.client.set("a", "1").await;
    assert_eq!(http::get(&store.address, "/health").await.unwrap().status, 200);
    if let (Some(core), Some(before)) = (&store.core, before) {
        let cost = core.rss_bytes().saturating_sub(before);
        assert!(cost < COST_MAX, "{CONNECTIONS} connections cost {cost} bytes");
    }
    drop(idle);
    store.client.set("a", "2").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_leave_the_store_its_open_files() {
    const FILES: usize = 800;
    raise_file_limit();
    let mut core = Core::launch_limited(FILES, &[]);
    core.ready().await;
    let client = core.client();
    client.set("a", "1").await;
    let mut idle = Vec::new();
    for _ in 0..FILES {
        idle.push(TcpStream::connect(core.address()).await.unwrap());
    }
    // More than the store keeps in memory: it has to open files.
    for number in 0..70 {
        client.set(format!("k{number}"), vec![7; 1 << 20]).await;
    }
    assert_eq!(core.process().has_ended(), None);
    drop(idle);
    until_few_connections(&core).await;
    assert_eq!(core.client().value("a").await, "1", "a new client");
}

async fn until_few_connections(core: &Core) {
    eventually("the connections are closed", TIMEOUT, async || {
        let metrics = http::get(&core.address(), "/metrics").await.ok()?.body;
        let count = metrics.lines().find_map(|line| line.strip_prefix("metastore_connections "))?;
        (count.parse::<usize>().unwrap() < 10).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn at_its_limit_of_connections_a_member_refuses_and_warns_but_stays_ready() {
    raise_file_limit();
    for (mut core, reason) in [
        (Core::launch_limited(500, &[]), "the limit of open files"),
        (Core::launch_with_memory(320, &[]), "no memory for more clients"),
    ] {
        core.ready().await;
        let sidecar = Sidecar::start(&core, &[]).await;
        let address = core.address();
        let client = core.client();
        client.set("a", "1").await;
        let mut idle = Vec::new();
        for _ in 0..core.metric::<usize>("metastore_connections_max").await.unwrap() {
            idle.push(TcpStream::connect(&address).await.unwrap());
        }
        let mut late = TcpStream::connect(&address).await.unwrap();
        assert_eq!(tokio::time::timeout(TIMEOUT, late.read(&mut [0])).await.unwrap().unwrap(), 0);
        core.client().range(key("a")).await.unwrap_err();
        let refused = http::request(&address, "POST", "/v3/kv/range", "{}").await.unwrap();
        assert!(
            refused.status == 503 && refused.body.contains("limit of connections"),
            "{refused:?}"
        );
        let warns =
            async || sidecar.probe("/report.json").await.body.contains(reason).then_some(());
        eventually("the status has a warning", TIMEOUT, warns).await;
        // Silent connections and unfinished requests beyond the limit keep no probe out.
        for sent in ["", "POST /v3/kv/put"].repeat(50) {
            let mut stream = TcpStream::connect(&address).await.unwrap();
            stream.write_all(sent.as_bytes()).await.unwrap();
            idle.push(stream);
        }
        assert_eq!(sidecar.probe("/readiness").await.status, 200);
        assert_eq!(http::get(&address, "/readyz").await.unwrap().status, 200);
        client.set("a", "2").await;
        drop(idle);
        until_few_connections(&core).await;
        assert_eq!(core.client().value("a").await, "2");
    }
}

/// Core takes the burst at once, and faster than its workers close the evicted connections.
#[tokio::test]
async fn a_probe_at_the_end_of_a_burst_beyond_the_limit_is_served() {
    raise_file_limit();
    let mut core = Core::launch_limited(500, &[]);
    core.ready().await;
    let address = core.address();
    let send = async |bytes: &str| {
        let mut stream = TcpStream::connect(&address).await.unwrap();
        stream.write_all(bytes.as_bytes()).await.unwrap();
        stream
    };
    let mut idle = Vec::new();
    for _ in 0..core.metric::<usize>("metastore_connections_max").await.unwrap() {
        idle.push(send("").await);
    }
    for round in 0..100 {
        core.pause();
        let mut burst = Vec::new();
        for bytes in ["", "POST /v3/kv/put"].repeat(50) {
            burst.push(send(bytes).await);
        }
        let mut probe = send("GET /readyz HTTP/1.1\r\nHost: core\r\n\r\n").await;
        core.resume();
        let mut status = [0; 12];
        let read = tokio::time::timeout(TIMEOUT, probe.read_exact(&mut status)).await.unwrap();
        assert!(read.is_ok(), "round {round}: {read:?}");
        assert_eq!(&status, b"HTTP/1.1 200");
    }
}

/// The timer that `/proc/net/tcp` shows for the server's end of a connection.
fn timer(client: &TcpStream) -> Option<String> {
    let port = |address: io::Result<SocketAddr>| format!(":{:04X}", address.unwrap().port());
    let server = port(client.peer_addr());
    let client = port(client.local_addr());
    let connections = std::fs::read_to_string("/proc/net/tcp").unwrap();
    connections.lines().find_map(|line| {
        let fields: Vec<_> = line.split_whitespace().collect();
        let is_it = fields[1].ends_with(&server) && fields[2].ends_with(&client);
        is_it.then(|| fields[5][..2].to_owned())
    })
}

/// A client that loses its power or its network ends no connection. Probes of TCP find out.
#[tokio::test]
async fn a_silent_client_is_probed() {
    const PROBES: &str = "02";
    let store = Store::start().await;
    if !store.is_ours("a timer of the kernel, which is on the server's machine") {
        return;
    }
    let client = TcpStream::connect(&store.address).await.unwrap();
    eventually("there are probes", TIMEOUT, async || {
        timer(&client).filter(|timer| timer == PROBES)
    })
    .await;
}

#[tokio::test]
async fn garbage_ends_its_own_connection_only() {
    let store = Store::start().await;
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    let mut garbage: Vec<Vec<u8>> = vec![
        vec![0; 1_000],
        vec![0xff; 100_000],
        b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03".to_vec(),
        b"GET / HTTP/9.9\r\n\r\n".to_vec(),
        [&preface[..], &[0xff; 5_000]].concat(),
        [&preface[..], b"\xff\xff\xff\x00\x00\x00\x00\x00\x00"].concat(),
    ];
    garbage.extend((0..50).map(|_| (0..2_000).map(|_| rand::random()).collect()));
    for bytes in garbage {
        let mut stream = TcpStream::connect(&store.address).await.unwrap();
        // The server may hang up before it has everything.
        stream.write_all(&bytes).await.ok();
        stream.shutdown().await.ok();
        let mut response = Vec::new();
        stream.read_to_end(&mut response).await.ok();
    }
    store.client.set("a", "1").await;
}

#[tokio::test]
async fn http_1_on_a_grpc_path_is_refused() {
    let store = Store::start().await;
    for path in ["/etcdserverpb.KV/Put", "/etcdserverpb.Watch/Watch", "/nothing"] {
        let response = http::request(&store.address, "POST", path, "{}").await.unwrap();
        assert!((400..500).contains(&response.status), "{path}: {response:?}");
    }
    store.client.set("a", "1").await;
}

#[tokio::test]
async fn a_request_that_never_ends_delays_no_other_client() {
    let store = Store::start().await;
    let mut slow = Vec::new();
    for _ in 0..100 {
        let mut stream = TcpStream::connect(&store.address).await.unwrap();
        stream.write_all(b"POST /health HTTP/1.1\r\nContent-Length: 1000000\r\n").await.unwrap();
        slow.push(stream);
    }
    store.client.set("a", "1").await;
    assert_eq!(http::get(&store.address, "/readyz").await.unwrap().status, 200);
}
