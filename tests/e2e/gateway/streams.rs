//! Streams over HTTP/1.1: chunks, both directions at once, and how they end.

use metastore_tests::client::gateway::{Gateway, base64};
use metastore_tests::client::requests::delete_everything;
use metastore_tests::cluster::LIMIT;
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;

/// Waits until core has this many watch streams.
pub(crate) async fn until_streams(core: &Core, count: u64) {
    let streams = async || core.metric("etcd_debugging_mvcc_watch_stream_total").await;
    eventually("the watch streams", LIMIT, async || (streams().await == Some(count)).then_some(()))
        .await;
}

/// A connection begins on a thread that gets no events.
#[tokio::test]
async fn a_watch_after_another_request_has_one_message_in_each_chunk() {
    let core = Core::start().await;
    let client = core.client();
    let mut gateway = Gateway::connect(&core.address()).await;
    assert_eq!(gateway.request("GET", "/version", "").await.status, 200);
    gateway.watch(json!({"key": base64("a"), "prev_kv": true})).await;
    let lens = [1; 50].into_iter().chain([100_000, 1_400_000, 1_400_000, 1]);
    let values: Vec<String> = lens.map(|len| "v".repeat(len)).collect();
    for value in &values {
        client.set("a", value).await;
    }
    let mut events: Vec<Value> = Vec::new();
    while events.len() < values.len() {
        events.extend_from_slice(gateway.message().await["result"]["events"].as_array().unwrap());
    }
    for (event, value) in events.iter().zip(&values) {
        assert!(event["kv"]["value"] == base64(value) && event.get("type").is_none());
    }
    client.delete(delete_everything()).await.unwrap();
    assert_eq!(gateway.message().await["result"]["events"][0]["type"], "DELETE");
}

#[tokio::test]
async fn each_keep_alive_is_answered_as_it_comes_and_the_end_of_the_body_ends_the_stream() {
    let core = Core::start().await;
    let lease = core.client().granted(600).await;
    let mut gateway = Gateway::connect(&core.address()).await;
    gateway.begin("/v3/lease/keepalive").await;
    gateway.send_chunk(format!(r#"{{"ID":{lease}}} {{"I"#)).await;
    assert_eq!(gateway.head().await.status, 200);
    assert_eq!(gateway.message().await["result"]["TTL"], "600");
    gateway.send_chunk(r#"D":99}{"ID":98}"#).await;
    for id in ["99", "98"] {
        let gone = gateway.message().await;
        assert!(gone["result"]["ID"] == id && gone["result"].get("TTL").is_none(), "{gone}");
    }
    gateway.send_chunk("").await;
    assert_eq!(gateway.chunk().await, None);
    assert_eq!(gateway.request("GET", "/health", "").await.status, 200);
}

#[tokio::test]
async fn an_error_is_the_last_line_and_sets_the_status_if_it_is_the_first() {
    let core = Core::start().await;
    let mut gateway = Gateway::connect(&core.address()).await;
    for (path, body, status, lines) in [
        ("/v3/watch", "", 400, 1),
        ("/v3/watch", r#"{"key":"YQ=="}"#, 400, 1),
        ("/v3/lease/keepalive", "{", 400, 1),
        ("/v3/lease/keepalive", r#"{"ID":1}{"ID":x}"#, 200, 2),
    ] {
        let response = gateway.post(path, body).await;
        assert_eq!((response.status, response.body.lines().count()), (status, lines), "{body}");
        let last: Value = serde_json::from_str(response.body.lines().last().unwrap()).unwrap();
        let error = &last["error"];
        assert!(error["code"] == 3 && error["grpc_code"] == 3, "{error}");
        assert!(error["http_code"] == 400 && error["http_status"] == "Bad Request", "{error}");
    }
}

#[tokio::test]
async fn stray_bytes_after_a_request_do_not_end_a_watch() {
    let core = Core::start().await;
    for stray in ["}", "}}\n", "'", ",]"] {
        let mut gateway = Gateway::connect(&core.address()).await;
        let body = format!(r#"{{"create_request":{{"key":"YQ=="}}}}{stray}"#);
        gateway.send("POST", "/v3/watch", body).await;
        assert_eq!(gateway.head().await.status, 200);
        assert_eq!(gateway.message().await["result"]["created"], true);
        core.client().set("a", "1").await;
        let message = gateway.message().await;
        assert_eq!(message["result"]["events"][0]["kv"]["value"], base64("1"), "{message}");
    }
}

#[tokio::test]
async fn closing_the_sending_half_cancels_a_watch() {
    let core = Core::start().await;
    let mut gateway = Gateway::connect(&core.address()).await;
    gateway.watch(json!({"key": "YQ=="})).await;
    until_streams(&core, 1).await;
    gateway.stream.shutdown().await.unwrap();
    until_streams(&core, 0).await;
}

#[tokio::test]
async fn a_stop_ends_all_streams_with_unavailable() {
    let mut core = Core::start().await;
    let mut watch = Gateway::connect(&core.address()).await;
    watch.watch(json!({"key": "YQ=="})).await;
    let mut keep_alive = Gateway::connect(&core.address()).await;
    keep_alive.begin("/v3/lease/keepalive").await;
    keep_alive.send_chunk(json!({"ID": 1})).await;
    keep_alive.head().await;
    keep_alive.message().await;
    assert!(core.stop().await.success());
    for mut stream in [watch, keep_alive] {
        let error = &stream.message().await["error"];
        assert!(error["code"] == 14 && error["message"] == "etcdserver: server stopped", "{error}");
        assert_eq!(stream.chunk().await, None);
    }
}
