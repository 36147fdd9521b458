//! The kernel grows the receive buffer of a connection that carries long requests. Clients of the
//! gateway keep such connections in their pools, and can later fill all buffers at once.

use std::io::Write;
use std::net::TcpStream;
use std::time::Duration;

use futures_util::future::join_all;
use metastore_tests::client::gateway::{Gateway, base64};
use metastore_tests::eventually::{eventually, throughout};
use metastore_tests::member::{Core, raise_file_limit};
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::run::{LIMIT, MEMORY_MAX, REFUSAL};
use super::target::{Peak, Socket, Target, list_sockets, own_address, socket_bytes};

const CLIENTS: u32 = 1_000;
/// The first size of each buffer, all of the kind `sockets`, and the overhead of segments.
const SOCKETS_MAX: u64 = 128 << 20;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gateway_clients_send_long_requests_at_once_again_and_again() {
    assert!(raise_file_limit() > 2 * u64::from(CLIENTS), "too few files may be open here");
    let target = Target::single_member().await;
    let body = json!({"key": base64("put"), "value": base64(vec![7; 1_000_000])}).to_string();
    let head = "POST /v3/kv/put HTTP/1.1\r\nHost: localhost\r\nContent-Length";
    let request = format!("{head}: {}\r\n\r\n{body}", body.len());
    let connect = async |number| Gateway::over(target.connect(own_address(number)).await);
    let put = async |(number, gateway): (u32, &mut Gateway<Socket>)| {
        gateway.stream.write_all(request.as_bytes()).await.unwrap();
        // Core may decode all other requests first, which takes long in a debug build.
        timeout(LIMIT, gateway.stream.fill_buf()).await.unwrap().unwrap();
        let response = gateway.response().await;
        assert!(response.status == 200 || response.body.contains(REFUSAL), "{response:?}");
        if response.header("connection") == Some("close") {
            *gateway = connect(number).await;
        }
        usize::from(response.status == 200)
    };
    let mut pool = join_all((0..CLIENTS).map(&connect)).await;
    for _round in 0..4 {
        let mut peak = Peak::default();
        let served: usize = tokio::select! {
            served = join_all((0..).zip(&mut pool).map(&put)) => served.iter().sum(),
            () = target.measure(&mut peak) => unreachable!(),
        };
        eprintln!("{} MiB with {} in sockets, {served} served", peak.all >> 20, peak.sockets >> 20);
        assert!(peak.all < MEMORY_MAX && peak.sockets < SOCKETS_MAX && served > 0);
    }
    drop(pool);
    target.until_budget_is_free().await;
}

/// A member that is busy with a crowd reads a connection as late as this paused one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_that_core_has_not_seen_takes_a_small_buffer() {
    const COUNT: u64 = 100;
    let core = Core::start().await;
    core.pause();
    let send = |_| {
        let mut stream = TcpStream::connect(core.address()).unwrap();
        stream.set_nonblocking(true).unwrap();
        assert!(stream.write(&vec![b'P'; 1 << 20]).unwrap() > 0);
        stream
    };
    let _streams: Vec<_> = (0..COUNT).map(send).collect();
    let kib_each = || (socket_bytes(core.port()) / COUNT) >> 10;
    eventually("the buffers fill", LIMIT, async || (kib_each() >= 16).then_some(())).await;
    // The kernel also counts the overhead of segments.
    let is_small = async || kib_each() < 40;
    throughout("each buffer stays at about 32 KiB", Duration::from_secs(1), is_small).await;
}

/// A distant client could otherwise send only 64 KiB in each round trip.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_window_of_a_grpc_client_outgrows_the_small_buffer() {
    let core = Core::start().await;
    let client = core.client();
    eventually("the window exceeds 128 KiB", LIMIT, async || {
        client.set("large", vec![7; 1_000_000]).await;
        let listed = list_sockets(core.port(), "--info");
        let mut limits = listed.split(' ').filter_map(|field| field.strip_prefix("rcv_ssthresh:"));
        limits.any(|bytes| bytes.parse::<u64>().unwrap() > 128 << 10).then_some(())
    })
    .await;
}
