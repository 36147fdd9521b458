use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::routing::get;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::net::TcpStream;

use super::*;
use crate::server::listen;

/// Without protection, a request would wait for the [`HEAD_TIMEOUT`] of a silent client.
const SOON: Duration = HEAD_TIMEOUT.saturating_sub(Duration::from_secs(2));

fn hello() -> Router {
    Router::new().route("/", get(|| async { "hello" }))
}

fn request(path: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nHost: x\r\n\r\n")
}

async fn start(connections_max: usize) -> SocketAddr {
    let settings = metastore_settings::read_with([], []).unwrap().0.listen;
    let listener = Arc::new(listen::bind("127.0.0.1:0".parse().unwrap(), &settings).unwrap());
    let address = listener.local_addr().unwrap();
    tokio::spawn(serve(listener, hello(), connections_max));
    address
}

/// The response to one request, up to the end of the connection.
async fn ask(address: SocketAddr) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(request("/").as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

#[tokio::test]
async fn a_connection_ends_with_its_response() {
    let response = ask(start(1).await).await;
    assert!(response.starts_with("HTTP/1.1 200") && response.ends_with("hello"), "{response}");
    assert!(response.contains("connection: close"), "{response}");
}

#[tokio::test(start_paused = true)]
async fn a_request_head_has_a_time_limit() {
    let mut stream = TcpStream::connect(start(1).await).await.unwrap();
    stream.write_all(b"GET / HT").await.unwrap();
    let closed = timeout(2 * HEAD_TIMEOUT, stream.read_to_end(&mut Vec::new())).await;
    assert!(closed.is_ok(), "the server closes the connection");
}

#[tokio::test]
async fn a_request_head_has_a_size_limit() {
    for (bytes, expected) in [(HEAD_MAX - 100, "200"), (HEAD_MAX, "431"), (1 << 20, "431")] {
        let mut stream = Server::new(1, hello()).connect(1 << 20).await;
        let head = format!("GET / HTTP/1.1\r\nX: {}\r\n\r\n", "x".repeat(bytes));
        // The server may close the connection before it has read all of it.
        stream.write_all(head.as_bytes()).await.ok();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        assert_eq!(response.split(' ').nth(1), Some(expected), "{bytes} bytes: {response}");
    }
}

/// Connects again whenever the server closes the connection.
async fn stay_connected(mut stream: TcpStream, address: SocketAddr) {
    loop {
        stream.read_to_end(&mut Vec::new()).await.ok();
        stream = TcpStream::connect(address).await.unwrap();
    }
}

#[tokio::test]
async fn silent_connections_keep_no_request_waiting() {
    let address = start(CONNECTIONS_MAX).await;
    for text in [&b""[..], b"GET / HT"].into_iter().cycle().take(CONNECTIONS_MAX) {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(text).await.unwrap();
        tokio::spawn(stay_connected(stream, address));
    }
    for _ in 0..20 {
        let response = timeout(SOON, ask(address)).await.expect("a response before the timeout");
        assert!(response.ends_with("hello"), "{response}");
    }
}

#[tokio::test]
async fn each_of_500_simultaneous_clients_is_answered_over_16_connections() {
    let address = start(16).await;
    // The server does not run before all of them have sent their requests.
    let streams: Vec<_> = (0..500)
        .map(|_| {
            let mut stream = std::net::TcpStream::connect(address).unwrap();
            io::Write::write_all(&mut stream, request("/").as_bytes()).unwrap();
            stream.set_nonblocking(true).unwrap();
            stream
        })
        .collect();
    for stream in streams {
        let mut response = String::new();
        TcpStream::from_std(stream).unwrap().read_to_string(&mut response).await.unwrap();
        assert!(response.ends_with("hello"), "{response}");
    }
}

/// Connections in memory: what a client writes arrives at once.
struct Server {
    connections: Connections,
    permits: Arc<Semaphore>,
    router: Router,
}

impl Server {
    fn new(connections_max: usize, router: Router) -> Self {
        let connections = Connections { open: Vec::new(), max: connections_max };
        Self { connections, permits: Arc::new(Semaphore::new(YIELD_AFTER)), router }
    }

    /// `buffer`: the bytes of a response that the connection takes before the client reads.
    async fn connect(&mut self, buffer: usize) -> DuplexStream {
        let (near, far) = duplex(buffer);
        self.connections.make_space().await;
        let client = SocketAddr::from(([127, 0, 0, 1], 1));
        self.connections.add(far, client, &self.router, &self.permits);
        near
    }
}

#[tokio::test(start_paused = true)]
async fn clients_that_read_nothing_keep_no_request_waiting() {
    const MAX: usize = 16;
    let router = hello().route("/large", get(async || vec![b'x'; 1 << 20]));
    let mut server = Server::new(MAX, router);
    let begun = Instant::now();
    let mut crowd = Vec::new();
    for _ in 0..2 * MAX {
        let mut slow = server.connect(1 << 10).await;
        slow.write_all(request("/large").as_bytes()).await.unwrap();
        crowd.push(slow);
        for _ in 0..10 {
            yield_now().await;
        }
    }
    let mut probe = server.connect(1 << 10).await;
    probe.write_all(request("/").as_bytes()).await.unwrap();
    let mut response = String::new();
    probe.read_to_string(&mut response).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    assert!(begun.elapsed() < 3 * RESPONSE_TIME, "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_request_that_has_arrived_is_answered_although_the_sidecar_stalls() {
    for steps_before in 0..4 {
        let mut server = Server::new(1, hello());
        let mut probe = server.connect(1 << 10).await;
        probe.write_all(request("/").as_bytes()).await.unwrap();
        for _ in 0..steps_before {
            yield_now().await;
        }
        stall(2 * RESPONSE_TIME).await;
        let _next = server.connect(1 << 10).await;
        let mut response = String::new();
        probe.read_to_string(&mut response).await.unwrap();
        assert!(response.ends_with("hello"), "after {steps_before} steps: {response}");
    }
}

/// Lets time pass in which no task runs.
async fn stall(span: Duration) {
    tokio::select! {
        biased;
        () = tokio::time::advance(span) => {}
        () = std::future::ready(()) => {}
    }
}

#[tokio::test]
async fn other_tasks_run_after_16_responses() {
    const CROWD: usize = 200;
    static ANSWERED: AtomicUsize = AtomicUsize::new(0);
    let count = async || _ = ANSWERED.fetch_add(1, Ordering::Relaxed);
    let mut server = Server::new(CROWD, Router::new().route("/", get(count)));
    let mut crowd = Vec::new();
    for _ in 0..CROWD {
        let mut client = server.connect(1 << 10).await;
        client.write_all(request("/").as_bytes()).await.unwrap();
        crowd.push(client);
    }
    let mut before = 0;
    while before < CROWD {
        yield_now().await;
        let answered = ANSWERED.load(Ordering::Relaxed);
        assert!(
            answered - before <= YIELD_AFTER,
            "{} responses without a yield",
            answered - before
        );
        before = answered;
    }
}
