//! Sizes, rates and memory.

use futures_util::stream::{FuturesUnordered, StreamExt};
use metastore_tests::client::gateway::{Gateway, base64};
use metastore_tests::client::numbered;
use metastore_tests::client::requests::delete_everything;
use metastore_tests::cluster::LIMIT;
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;
use serde_json::{Value, json};
use tokio::io::AsyncBufReadExt;
use tokio::net::TcpStream;

use crate::websocket::Socket;

const MIB: usize = 1 << 20;

fn put(len: usize) -> String {
    format!(r#"{{"key":"YQ==","value":"{}"}}"#, "dnZ2".repeat(len / 3))
}

#[tokio::test]
async fn a_long_request_is_refused_before_all_of_it_has_arrived() {
    let core = Core::start().await;
    let mut gateway = Gateway::connect(&core.address()).await;
    for (len, status) in [(1_500_000, 200), (1_600_000, 400), (2 * MIB + 30, 429), (9 * MIB, 429)] {
        assert_eq!(gateway.post("/v3/kv/put", put(len)).await.status, status, "{len}");
    }
    gateway.begin("/v3/kv/put").await;
    gateway.send_chunk(put(3 * MIB).trim_end_matches(['"', '}'])).await;
    assert_eq!(gateway.response().await.json()["code"], 8);
    let mut socket = Socket::open(&core, "/v3/kv/put").await;
    socket.send(put(3 * MIB)).await;
    assert_eq!(socket.json().await["code"], 8);
}

#[tokio::test]
async fn the_limit_is_for_each_message_of_a_stream() {
    let core = Core::start().await;
    let message = format!(r#"{{"ID":1,"unknown":"{}"}}"#, "x".repeat(MIB));
    let mut gateway = Gateway::connect(&core.address()).await;
    let answers = gateway.post("/v3/lease/keepalive", message.repeat(5)).await;
    assert_eq!(answers.body.matches("{\"result\":").count(), 5, "{answers:?}");
}

#[tokio::test]
async fn a_body_of_many_small_objects_takes_little_memory() {
    let core = Core::start().await;
    let mut gateway = Gateway::connect(&core.address()).await;
    let before = core.peak_bytes();
    let txn = format!(r#"{{"success":[{}{{}}]}}"#, "{},".repeat(900_000));
    let refused = gateway.post("/v3/kv/txn", txn).await.json();
    assert_eq!(refused["message"], "etcdserver: too many operations in txn request");
    assert!(core.peak_bytes() < before + 50 * MIB as u64);
}

/// Together they need more memory than one client gets for requests.
#[tokio::test]
async fn unfinished_bodies_and_websocket_messages_share_one_budget() {
    let core = Core::start().await;
    let unfinished = put(2_000_000).replace("\"}", "");
    let mut sockets = Vec::new();
    for _ in 0..15 {
        sockets.push(Socket::open(&core, "/v3/watch").await);
        sockets.last_mut().unwrap().send(&unfinished).await;
    }
    let mut bodies = Vec::new();
    for _ in 0..15 {
        bodies.push(Gateway::connect(&core.address()).await);
        let gateway = bodies.last_mut().unwrap();
        gateway.begin("/v3/kv/put").await;
        gateway.send_chunk(&unfinished).await;
    }
    // On a slow machine the oldest has been silent for too long before the memory is used up.
    let mut refusals: FuturesUnordered<_> = sockets.iter_mut().map(Socket::json).collect();
    let error = &refusals.next().await.unwrap()["error"];
    let text = error["message"].as_str().unwrap();
    assert!(text.contains("need its memory") || text.contains("for 10 s"), "{error}");
    Gateway::connect(&core.address()).await.call("/v3/kv/put", put(MIB)).await;
}

#[tokio::test]
async fn a_rate_limit_holds_and_says_when_to_try_again() {
    let limits = [("METASTORE_RATE_LIMITS", "write=1/1"), ("METASTORE_RATE_LIMIT_WAIT", "0")];
    let core = Core::start_with(&limits).await;
    let mut gateway = Gateway::connect(&core.address()).await;
    let refused = eventually("a refusal", LIMIT, async || {
        Some(gateway.post("/v3/kv/put", put(3)).await).filter(|it| it.status != 200)
    })
    .await;
    assert_eq!(refused.status, 429);
    assert!(refused.header("retry-after").is_some(), "{refused:?}");
}

/// Their JSON is more than the memory for the responses of one client, so they take turns.
#[tokio::test]
async fn many_watchers_of_one_client_each_get_a_long_event_in_one_chunk() {
    let core = Core::start().await;
    let mut watchers = Vec::new();
    for _ in 0..30 {
        watchers.push(Gateway::connect(&core.address()).await);
        watchers.last_mut().unwrap().watch(json!({"key": "YQ=="})).await;
    }
    core.client().set("a", "v".repeat(MIB)).await;
    let mut chunks: FuturesUnordered<_> = watchers.iter_mut().map(Gateway::chunk).collect();
    while let Some(chunk) = chunks.next().await {
        assert!(chunk.is_some_and(|it| it.len() > MIB && it.ends_with('\n')));
    }
}

/// Four clients ask for 85 MiB of JSON each, and as much is in the event of one watcher.
#[tokio::test]
async fn long_answers_for_slow_clients_are_not_held_whole() {
    const KEYS: usize = 64;
    let core = Core::start_with(&[("METASTORE_BLOCK_CACHE_BYTES", "8MiB")]).await;
    let client = core.client();
    let value = "v".repeat(MIB);
    for number in 0..KEYS {
        client.set(numbered("k", number), &value).await;
    }
    let all = json!({"key": base64("k"), "range_end": base64("l"), "prev_kv": true});
    let mut watch = Gateway::connect(&core.address()).await;
    watch.watch(all.clone()).await;
    let before = core.peak_bytes();
    let mut readers = Vec::new();
    for last in 2..6 {
        let mut reader = Gateway::connect_from([127, 0, 0, last].into(), &core.address()).await;
        reader.send("POST", "/v3/kv/range", &all).await;
        assert_eq!(reader.head().await.status, 200);
        readers.push(reader);
    }
    readers.truncate(1);
    let mut body = String::new();
    while let Some(chunk) = readers[0].chunk().await {
        assert!(chunk.len() < MIB);
        body += &chunk;
    }
    let grown = core.peak_bytes() - before;
    assert!(grown < 150 * MIB as u64, "the memory has grown by {grown} bytes");
    let range: Value = serde_json::from_str(&body).unwrap();
    assert_eq!(range["count"], KEYS.to_string());
    assert!(range["kvs"][KEYS - 1]["value"] == base64(&value));

    client.delete(delete_everything()).await.unwrap();
    let mut line = String::new();
    while !line.ends_with('\n') {
        let chunk = watch.chunk().await.unwrap();
        assert!(chunk.len() < MIB);
        line += &chunk;
    }
    assert_eq!(line.matches(r#"{"type":"DELETE","#).count(), KEYS);
}

/// Their JSON is 240 MB, and the client takes none of it.
#[tokio::test]
async fn unread_answers_over_http2_are_charged_to_their_client() {
    const CALLS: u64 = 3000;
    const RECEIVED: &str = concat!(
        "grpc_server_msg_received_total",
        r#"{grpc_method="Range",grpc_service="etcdserverpb.KV",grpc_type="unary"}"#
    );
    let core = Core::start().await;
    core.client().set("a", "v".repeat(60_000)).await;
    let stream = TcpStream::connect(core.address()).await.unwrap();
    // By default, h2 closes a connection that has a few hundred unread frames of one byte.
    let connecting =
        h2::client::Builder::new().initial_window_size(1).data_frame_budget(MIB).handshake(stream);
    let (mut sender, connection) = connecting.await.unwrap();
    let connection = tokio::spawn(connection);
    let before = core.rss_bytes();
    let mut calls = Vec::new();
    for _ in 0..CALLS {
        sender = sender.ready().await.unwrap();
        let request = http::Request::post("http://localhost/v3/kv/range").body(()).unwrap();
        let (response, mut body) = sender.send_request(request, false).unwrap();
        body.send_data(bytes::Bytes::from(r#"{"key":"YQ=="}"#), true).unwrap();
        calls.push(response);
    }
    eventually("all calls have arrived", 3 * LIMIT, async || {
        core.metric::<u64>(RECEIVED).await.filter(|count| *count >= CALLS)
    })
    .await;
    let grown = core.rss_bytes().saturating_sub(before);
    assert!(grown < 160 * MIB as u64, "the memory has grown by {grown} bytes");
    assert!(!connection.is_finished());
    let mut other = Gateway::connect_from([127, 0, 0, 2].into(), &core.address()).await;
    assert_eq!(other.call("/v3/kv/range", json!({"key": "YQ=="})).await["count"], "1");
}

#[tokio::test]
async fn an_error_before_the_end_of_a_body_says_whether_the_connection_ends() {
    let core = Core::start().await;
    for path in ["/v3/nope", "/v3/kv/put", "/version"] {
        for len in [10, 13_000, 40_000, 1_000_000] {
            let mut gateway = Gateway::connect(&core.address()).await;
            let response = gateway.post(path, "x".repeat(len)).await;
            assert!(response.status >= 400, "{response:?}");
            if response.header("connection") != Some("close") {
                gateway.call("/v3/kv/range", json!({"key": base64("a")})).await;
            }
        }
    }
}

/// The kernel grows each buffer by a different amount, but at least to 128 KiB.
#[tokio::test]
async fn idle_connections_keep_only_part_of_the_memory_for_receive_buffers() {
    let mut core = Core::launch_with_memory(320, &[]);
    core.ready().await;
    let mut idle = Vec::new();
    let put = json!({"key": base64("a"), "value": base64(vec![7; 400_000]), "prev_kv": true});
    loop {
        let mut gateway = Gateway::connect(&core.address()).await;
        gateway.send("POST", "/v3/kv/put", &put).await;
        // Bytes that core does not read must not cost the response.
        gateway.stream.fill_buf().await.unwrap();
        gateway.send("POST", "/v3/kv/range", " ".repeat(20_000)).await;
        let response = gateway.response().await;
        assert!(response.json()["header"].is_object());
        if response.header("connection") == Some("close") {
            break;
        }
        idle.push(gateway);
        assert!(idle.len() <= 64, "the buffers exceed half of their 16 MiB");
    }
    let incoming = core.metric::<u64>(r#"metastore_client_memory_bytes{kind="incoming"}"#).await;
    assert!(incoming.unwrap() < 4 << 20, "the buffers narrow the windows of gRPC");
}

/// The budget of 64 MiB would cover 64 KiB for fewer than 800 such connections.
#[tokio::test]
async fn refused_requests_whose_bodies_are_still_due_keep_no_new_client_out() {
    let mut core = Core::launch_with_memory(256, &[]);
    core.ready().await;
    let mut lingering = Vec::new();
    for _ in 0..850 {
        let mut gateway = Gateway::connect(&core.address()).await;
        gateway.begin("/v3/nope").await;
        assert_eq!(gateway.response().await.status, 404);
        lingering.push(gateway);
    }
    Gateway::connect(&core.address()).await.watch(json!({"key": base64("a")})).await;
}
