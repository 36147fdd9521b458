//! Callers without a user, while auth is on: whatever they hold counts against a small budget, and
//! users are still served and can log in.
//!
//! Each test starts its own core, and reaches it only through loopback addresses.

use std::any::Any;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::TIMEOUT;
use metastore_tests::client::gateway::Gateway;
use metastore_tests::client::raw::{Raw, RawCall, begun, framed};
use metastore_tests::client::requests::{put, watch, watch_create};
use metastore_tests::member::{Core, raise_file_limit};
use metastore_tests::rounds::seconds;
use prost::Message;
use serde_json::json;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tonic::Code;

use crate::arriving::half_sent;
use crate::gzip::{GZIP, compressed};

const PUT: &str = "/etcdserverpb.KV/Put";
const WATCH: &str = "/etcdserverpb.Watch/Watch";
const HEALTH_WATCH: &str = "/grpc.health.v1.Health/Watch";
const LOGIN: &str = "/etcdserverpb.Auth/Authenticate";
const STREAMS: [&str; 3] = [WATCH, "/etcdserverpb.Lease/LeaseKeepAlive", HEALTH_WATCH];
const SETTINGS: &[(&str, &str)] = &[("METASTORE_BCRYPT_COST", "4")];
const USER_ADDRESS: Ipv4Addr = Ipv4Addr::LOCALHOST;
/// The budget of one client is 32 MiB. The allocator keeps some of what was freed.
const COST_MAX: u64 = 80 << 20;

async fn with_auth(mut core: Core) -> Core {
    raise_file_limit();
    core.ready().await;
    let mut gateway = Gateway::connect(&core.address()).await;
    gateway.call("/v3/auth/user/add", json!({"name": "root", "password": "right"})).await;
    gateway.call("/v3/auth/role/add", json!({"name": "root"})).await;
    gateway.call("/v3/auth/user/grant", json!({"user": "root", "role": "root"})).await;
    gateway.call("/v3/auth/enable", "").await;
    core
}

fn login(name: &str, password: &str) -> pb::AuthenticateRequest {
    pb::AuthenticateRequest { name: name.to_owned(), password: password.to_owned() }
}

/// A user with a connection of its own.
struct User {
    raw: Raw,
    token: String,
}

impl User {
    /// Connects, logs in, and makes a put.
    async fn arrive(core: &Core) -> Self {
        let arriving = async {
            let raw = Raw::connect(&core.address()).await.unwrap();
            let mut call = raw.call(LOGIN).await.unwrap();
            call.send_last(framed(login("root", "right").encode_to_vec())).unwrap();
            let response = call.responses().await.unwrap().next().await.unwrap();
            Self { raw, token: pb::AuthenticateResponse::decode(response).unwrap().token }
        };
        let user = timeout(TIMEOUT, arriving).await.expect("a user can log in");
        user.put().await;
        user
    }

    async fn call(&self, path: &str) -> RawCall {
        self.raw.call_with(path, &[("token", self.token.as_str())]).await.unwrap()
    }

    async fn put(&self) {
        let mut call = self.call(PUT).await;
        call.send_last(framed(put("a", "1").encode_to_vec())).unwrap();
        let status = timeout(TIMEOUT, call.status()).await.expect("a user's put is answered");
        assert_eq!(status.code(), Code::Ok, "{status}");
    }
}

/// What a caller without a user tries to hold.
#[derive(Debug, Clone, Copy)]
enum Load {
    EmptyStreams,
    Metadata,
    Logins,
    UnreadResponses,
    UnfinishedHeaders,
    GatewayStreams,
}

/// Open sockets and calls.
type Held = Box<dyn Any + Send>;

impl Load {
    /// A tenth of what takes more than [`COST_MAX`] without a budget. Core may refuse any of it.
    async fn send(self, from: Ipv4Addr, address: &str) -> Held {
        let long = "m".repeat(200_000);
        let wrong =
            |number: usize| login(&format!("u{}", number % 8), &number.to_string()).encode_to_vec();
        let sending = async {
            match self {
                Self::EmptyStreams => {
                    let stream = |number: usize| (STREAMS[number % 3], Vec::new());
                    calls(from, address, 3_000, &[], stream).await
                }
                Self::Metadata => {
                    let metadata = [("token", "invalid"), ("baggage", long.as_str())];
                    calls(from, address, 60, &metadata, |_| (WATCH, Vec::new())).await
                }
                Self::Logins => {
                    calls(from, address, 3_000, &[], |number| (LOGIN, wrong(number))).await
                }
                Self::UnreadResponses => {
                    let plain = [("content-type", "text/plain")];
                    calls(from, address, 250, &plain, |_| ("/metrics", Vec::new())).await
                }
                Self::UnfinishedHeaders => sockets(from, address, 50, &unfinished_headers()).await,
                Self::GatewayStreams => {
                    let head = format!(
                        "POST /v3/watch HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\
                         Grpc-Metadata-Baggage: {}\r\n\r\n",
                        &long[..60_000]
                    );
                    sockets(from, address, 250, head.as_bytes()).await
                }
            }
        };
        timeout(3 * TIMEOUT, sending).await.expect("core reads or closes each connection")
    }
}

/// Opens calls on one connection, and reads no response. Returns when core has seen them.
async fn calls(
    from: Ipv4Addr,
    address: &str,
    count: usize,
    metadata: &[(&str, &str)],
    request: impl Fn(usize) -> (&'static str, Vec<u8>),
) -> Held {
    let mut open = Vec::new();
    let Ok(raw) = Raw::over(socket(from, address).await, address, 0).await else {
        return Box::new(());
    };
    for (path, message) in (0..count).map(request) {
        let Ok(mut call) = raw.call_with(path, metadata).await else { break };
        if path == HEALTH_WATCH || !message.is_empty() {
            call.send_last(framed(message)).ok();
        }
        open.push(call);
    }
    if let Ok(last) = raw.call("/unknown").await {
        last.status().await;
    }
    Box::new((raw, open))
}

async fn socket(from: Ipv4Addr, address: &str) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind((from, 0).into()).unwrap();
    let stream = socket.connect(address.parse().unwrap()).await.unwrap();
    // A long run would otherwise use up the ports.
    stream.set_zero_linger().unwrap();
    stream
}

async fn sockets(from: Ipv4Addr, address: &str, count: usize, bytes: &[u8]) -> Held {
    let mut open = Vec::new();
    for _ in 0..count {
        let mut stream = socket(from, address).await;
        stream.write_all(bytes).await.ok();
        open.push(stream);
    }
    Box::new(open)
}

/// The start of HTTP/2, and 240 KiB of a header block without its last frame.
fn unfinished_headers() -> Vec<u8> {
    let mut bytes = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0".to_vec();
    for number in 0..15 {
        bytes.extend([0, 0x40, 0, if number == 0 { 1 } else { 9 }, 0, 0, 0, 0, 1]);
        bytes.extend([0x82; 0x4000]);
    }
    bytes
}

async fn assert_costs_little(load: Load, from: Ipv4Addr) {
    let core = with_auth(Core::launch(SETTINGS)).await;
    let user = User::arrive(&core).await;
    let mut held = Vec::new();
    let before = core.peak_bytes();
    for _ in 0..10 {
        held.push(load.send(from, &core.address()).await);
        user.put().await;
    }
    User::arrive(&core).await;
    let cost = (core.peak_bytes() - before) >> 20;
    eprintln!("{load:?} cost {cost} MiB");
    assert!(cost << 20 < COST_MAX, "{load:?} cost {cost} MiB");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_streams_cost_little() {
    assert_costs_little(Load::EmptyStreams, USER_ADDRESS).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metadata_with_an_invalid_token_costs_little() {
    assert_costs_little(Load::Metadata, USER_ADDRESS).await;
}

/// From another address: the logins of one address share a queue for their hashes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_logins_cost_little() {
    assert_costs_little(Load::Logins, Ipv4Addr::new(127, 0, 0, 2)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_responses_cost_little() {
    assert_costs_little(Load::UnreadResponses, USER_ADDRESS).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unfinished_headers_cost_little() {
    assert_costs_little(Load::UnfinishedHeaders, USER_ADDRESS).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streams_of_the_gateway_cost_little() {
    assert_costs_little(Load::GatewayStreams, USER_ADDRESS).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_connections_leave_open_files_for_users() {
    const FILES: usize = 800;
    raise_file_limit();
    let core = with_auth(Core::launch_limited(FILES, SETTINGS)).await;
    let user = User::arrive(&core).await;
    let _idle = sockets(USER_ADDRESS, &core.address(), FILES, b"").await;
    User::arrive(&core).await;
    user.put().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unfinished_bodies_displace_no_request_of_a_user() {
    let core = with_auth(Core::launch(SETTINGS)).await;
    let user = User::arrive(&core).await;
    let message = put("a", vec![7; 200]).encode_to_vec();
    let mut slow = user.call(PUT).await;
    slow.send(begun(message.len(), [])).unwrap();
    let mut held = Vec::new();
    let mut rest = message.chunks(1);
    for _ in 0..10 {
        let raw = Raw::connect(&core.address()).await.unwrap();
        held.extend(half_sent(&raw, 6).await.unwrap_or_default());
        // Time for the bodies to arrive.
        sleep(Duration::from_millis(100)).await;
        user.put().await;
        slow.send(rest.next().unwrap().to_vec().into()).unwrap();
    }
    // The oldest request is refused when a budget is full.
    held.remove(0).status().await;
    slow.send_last(rest.flatten().copied().collect()).unwrap();
    let status = slow.status().await;
    assert_eq!(status.code(), Code::Ok, "{status}");
}

/// Each request gets a refusal that the client does not read, and a gzip message expands a
/// thousandfold.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_messages_of_a_stream_and_their_expansion_are_charged() {
    let core = with_auth(Core::launch(SETTINGS)).await;
    let raw = Raw::connect(&core.address()).await.unwrap();
    let mut bomb = raw.call_with(LOGIN, GZIP).await.unwrap();
    bomb.send_last(compressed(&login("root", &"x".repeat(1 << 20)))).unwrap();
    let mut stream = raw.call(WATCH).await.unwrap();
    let create = framed(watch_create(watch(vec![7; 100_000])).encode_to_vec());
    (0..100).for_each(|_| stream.send(create.clone()).unwrap());
    for call in [bomb, stream] {
        let refused = timeout(TIMEOUT, call.status()).await.expect("the call is refused");
        assert_eq!(refused.code(), Code::ResourceExhausted, "{refused}");
        assert!(refused.message().contains("without a valid user"), "{refused}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_may_open_many_streams_but_not_without_a_bound() {
    let core = with_auth(Core::launch_with_memory(512, SETTINGS)).await;
    let user = User::arrive(&core).await;
    let mut calls = Vec::new();
    for _ in 0..10_000 {
        calls.push(user.call(WATCH).await);
    }
    let mut open = Vec::new();
    for call in calls {
        open.push(call.responses().await.unwrap());
    }
    let long = "m".repeat(200_000);
    let metadata = [("token", user.token.as_str()), ("baggage", long.as_str())];
    let refused = loop {
        assert!(open.len() < 10_480, "the streams hold more than 140 MiB");
        match user.raw.call_with(WATCH, &metadata).await.unwrap().responses().await {
            Ok(responses) => open.push(responses),
            Err(refused) => break refused,
        }
    };
    assert_eq!(refused.code(), Code::ResourceExhausted, "{refused}");
    user.put().await;
}

/// Runs for `METASTORE_TESTS_SECONDS`. `make abuse` runs it for ten minutes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_is_served_in_512_mib_under_lasting_load_without_a_user() {
    use Load::{
        EmptyStreams, GatewayStreams, Logins, Metadata, UnfinishedHeaders, UnreadResponses,
    };
    let seconds = seconds(5);
    let core = with_auth(Core::launch(SETTINGS)).await;
    let user = User::arrive(&core).await;
    let mut loads = JoinSet::new();
    let all = [EmptyStreams, Metadata, Logins, UnreadResponses, UnfinishedHeaders, GatewayStreams];
    for (number, load) in (1..).zip(all) {
        let from = Ipv4Addr::new(127, 0, 0, number);
        let address = core.address();
        loads.spawn(async move {
            // Together these are far more than 512 MiB without a budget.
            let mut held = std::collections::VecDeque::new();
            loop {
                held.push_front(load.send(from, &address).await);
                held.truncate(20);
                sleep(Duration::from_millis(50)).await;
            }
        });
    }
    let began = Instant::now();
    let mut puts = 0;
    while began.elapsed().as_secs() < seconds || puts < 20 {
        user.put().await;
        puts += 1;
        if puts % 10 == 1 {
            User::arrive(&core).await;
        }
        assert!(core.peak_bytes() < 512 << 20, "core has used {} bytes", core.peak_bytes());
        assert!(loads.try_join_next().is_none(), "a load has ended");
        sleep(Duration::from_millis(10)).await;
    }
    eprintln!(
        "{puts} puts in {:.0?}, memory at most {} MiB",
        began.elapsed(),
        core.peak_bytes() >> 20
    );
}
