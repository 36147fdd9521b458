//! Clients that try to delay the probes of others.

use std::time::Duration;

use metastore_tests::client::http;
use metastore_tests::member::Sidecar;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::LIMIT;

/// The sidecar has as many connections at most.
const CROWD: usize = 512;
/// Without protection, a probe would wait until a silent connection times out after 10 s.
const BEFORE_SILENCE_TIMES_OUT: Duration = Duration::from_secs(8);

/// Sends no request, and connects again whenever the sidecar closes the connection.
async fn stay_connected(mut stream: TcpStream, address: String) {
    loop {
        stream.read_to_end(&mut Vec::new()).await.ok();
        match TcpStream::connect(&address).await {
            Ok(again) => stream = again,
            Err(_) => return,
        }
    }
}

#[tokio::test]
async fn silent_connections_keep_no_probe_waiting() {
    let dir = tempfile::Builder::new().prefix("ms-").tempdir().unwrap();
    let sidecar = Sidecar::start_on(dir.path(), &[]).await;
    let address = sidecar.address();
    for at in 0..CROWD {
        let mut stream = TcpStream::connect(&address).await.unwrap();
        if at % 2 == 0 {
            stream.write_all(b"GET /livez HT").await.unwrap();
        }
        tokio::spawn(stay_connected(stream, address.clone()));
    }
    for _ in 0..20 {
        let started = Instant::now();
        let response = http::get(&address, "/sidecar/livez").await.unwrap();
        assert_eq!(response.status, 200);
        assert!(started.elapsed() < BEFORE_SILENCE_TIMES_OUT, "{:?}", started.elapsed());
    }
}

/// Asks for pages and reads none of them. Each client has an address of its own: the sidecar
/// refuses too many pages to one.
async fn read_nothing(address: &str, client: usize) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    let own = [127, 1, client / 250, client % 250 + 1].map(|part| u8::try_from(part).unwrap());
    socket.bind((own, 0).into()).unwrap();
    socket.set_recv_buffer_size(4 << 10).unwrap();
    let mut stream = socket.connect(address.parse().unwrap()).await.unwrap();
    let request = "GET /?format=html HTTP/1.1\r\nHost: x\r\n\r\n";
    stream.write_all(request.repeat(100).as_bytes()).await.unwrap();
    stream
}

/// A quarter more than the sidecar's connections.
#[tokio::test]
async fn clients_that_read_nothing_keep_no_probe_waiting() {
    let dir = tempfile::Builder::new().prefix("ms-").tempdir().unwrap();
    let sidecar = Sidecar::start_on(dir.path(), &[]).await;
    let address = sidecar.address();
    let mut crowd = Vec::new();
    for client in 0..CROWD + CROWD / 4 {
        crowd.push(read_nothing(&address, client).await);
    }
    for _ in 0..5 {
        let started = Instant::now();
        let response = http::get(&address, "/sidecar/livez").await.unwrap();
        assert_eq!(response.status, 200);
        // Without protection it would wait until a connection reaches its age limit of 60 s.
        assert!(started.elapsed() < LIMIT, "{:?}", started.elapsed());
    }
}

#[tokio::test]
async fn only_a_client_that_asks_for_too_many_pages_is_refused() {
    let dir = tempfile::Builder::new().prefix("ms-").tempdir().unwrap();
    let sidecar = Sidecar::start_on(dir.path(), &[]).await;
    let status = |last, path: &'static str| {
        let address = sidecar.address();
        async move { http::get_from([127, 0, 0, last].into(), &address, path).await.unwrap().status }
    };
    // A client may have 200 at once, and 50 in each second.
    let responses = (0..CROWD).map(|_| status(2, "/")).collect::<JoinSet<_>>().join_all().await;
    assert!(responses.contains(&200) && responses.contains(&429), "{responses:?}");
    assert_eq!(status(2, "/sidecar/livez").await, 200, "probes are never limited");
    assert_eq!(status(3, "/").await, 200, "another client");
}
