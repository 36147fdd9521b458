//! The kernel grows the receive buffer of a connection that carries long requests. Clients of the
//! gateway keep such connections in their pools, and can later fill all buffers at once.

use futures_util::future::join_all;
use metastore_tests::client::gateway::{Gateway, base64};
use metastore_tests::member::raise_file_limit;
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::run::{LIMIT, MEMORY_MAX, REFUSAL};
use super::target::{Peak, Socket, Target, own_address};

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
