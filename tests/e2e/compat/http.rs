//! HTTP/1.1 beside gRPC on the client port.

use std::time::Duration;

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::http::{Response, get, request};
use metastore_tests::client::requests::{watch, watch_create};
use metastore_tests::client::watching::Watching;
use metastore_tests::client::{Client, TIMEOUT};
use metastore_tests::data::Values;
use metastore_tests::eventually::eventually;
use metastore_tests::store::Store;
use pb::AlarmType::{Corrupt, Nospace};
use pb::alarm_request::AlarmAction::{Activate, Deactivate};
use pb::watch_client::WatchClient;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};
use tonic::Request;

async fn fetch(store: &Store, path: &str) -> Response {
    get(&store.address, path).await.unwrap()
}

async fn check(store: &Store, cases: &[(&str, u16, &str)]) {
    for (path, status, body) in cases {
        let response = fetch(store, path).await;
        // etcd ends the text of a failure with a line feed, and that of a success without one.
        let body = (*status, body.trim_end());
        assert_eq!((response.status, response.body.trim_end()), body, "{path}");
    }
}

async fn raise(client: &Client, alarm: pb::AlarmType) {
    client.alarms(Activate, alarm).await;
}

#[tokio::test]
async fn grpc_needs_http_2() {
    let store = Store::start().await;
    let mut stream = TcpStream::connect(&store.address).await.unwrap();
    let head = "POST /etcdserverpb.Watch/Watch HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\
                Content-Type: application/grpc\r\nContent-Length: 0\r\n\r\n";
    stream.write_all(head.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 404 "), "{response}");
}

#[tokio::test]
async fn a_healthy_member_says_so() {
    let store = Store::start().await;
    let healthy = "{\"health\":\"true\",\"reason\":\"\"}";
    check(
        &store,
        &[
            ("/health", 200, healthy),
            ("/health?serializable=true", 200, healthy),
            ("/livez", 200, "ok\n"),
            ("/readyz", 200, "ok\n"),
            ("/livez/serializable_read", 200, "ok\n"),
            ("/readyz/data_corruption", 200, "ok\n"),
            ("/readyz/serializable_read", 200, "ok\n"),
            ("/readyz/linearizable_read", 200, "ok\n"),
            ("/readyz/non_learner", 200, "ok\n"),
            ("/livez?verbose", 200, "[+]serializable_read ok\nok\n"),
            ("/livez?verbose=true", 200, "[+]serializable_read ok\nok\n"),
            ("/livez?exclude=serializable_read", 200, "ok\n"),
        ],
    )
    .await;
}

/// All checks of etcd are there. metastore has one more, `draining`.
#[tokio::test]
async fn readiness_lists_its_checks() {
    let store = Store::start().await;
    let response = fetch(&store, "/readyz?verbose").await;
    assert_eq!(response.status, 200);
    let lines: Vec<_> = response.body.lines().collect();
    assert_eq!(lines.last(), Some(&"ok"));
    for check in ["data_corruption", "linearizable_read", "non_learner", "serializable_read"] {
        let line = format!("[+]{check} ok");
        assert!(lines.contains(&line.as_str()), "{line} is not in {lines:?}");
    }
    assert_eq!(fetch(&store, "/readyz/nothing").await.status, 404);
}

#[tokio::test]
async fn an_alarm_is_unhealthy_and_ready() {
    let store = Store::start().await;
    raise(&store.client, Nospace).await;
    check(
        &store,
        &[
            ("/health", 503, "{\"health\":\"false\",\"reason\":\"ALARM NOSPACE\"}"),
            ("/health?exclude=NOSPACE", 200, "{\"health\":\"true\",\"reason\":\"\"}"),
            ("/livez", 200, "ok\n"),
            ("/readyz", 200, "ok\n"),
        ],
    )
    .await;
    store.client.alarms(Deactivate, Nospace).await;
    assert_eq!(fetch(&store, "/health").await.status, 200);
}

#[tokio::test]
async fn a_corrupt_member_is_not_ready() {
    let store = Store::start().await;
    raise(&store.client, Corrupt).await;
    let unhealthy = "{\"health\":\"false\",\"reason\":\"ALARM CORRUPT\"}";
    check(&store, &[("/health", 503, unhealthy)]).await;
    let readyz = fetch(&store, "/readyz").await;
    assert_eq!(readyz.status, 503);
    assert!(readyz.body.contains("[-]data_corruption failed: "), "{}", readyz.body);
    store.client.alarms(Deactivate, Corrupt).await;
    check(&store, &[("/readyz", 200, "ok\n")]).await;
}

#[tokio::test]
async fn only_get_is_allowed_on_health() {
    let store = Store::start().await;
    let response = request(&store.address, "POST", "/health", "").await.unwrap();
    assert_eq!(response.status, 405);
    assert_eq!(fetch(&store, "/nothing").await.status, 404);
    assert_eq!(fetch(&store, "/v3/kv/range").await.status, 501);
}

#[tokio::test]
async fn the_version_is_reported() {
    let store = Store::start().await;
    let response = fetch(&store, "/version").await;
    let version: Value = serde_json::from_str(&response.body).unwrap();
    let status = store.client.status(Default::default()).await.unwrap();
    assert_eq!(version["etcdserver"], status.version.as_str());
    let cluster = version["etcdcluster"].as_str().unwrap();
    assert!(cluster.ends_with(".0") && status.version.starts_with(cluster.trim_end_matches('0')));
    assert!(version["storage"].is_string(), "{version}");
    if store.core.is_some() {
        assert!(version["metastore"].is_string(), "our own version: {version}");
    }
}

#[tokio::test]
async fn metrics_have_the_names_that_dashboards_use() {
    let store = Store::start().await;
    store.client.set("a", "1").await;
    store.client.value("a").await;
    let metrics = fetch(&store, "/metrics").await;
    assert_eq!(metrics.status, 200);
    let missing: Vec<_> = METRICS.iter().filter(|name| !has_metric(&metrics.body, name)).collect();
    assert!(missing.is_empty(), "missing: {missing:#?}");
}

fn has_metric(text: &str, name: &str) -> bool {
    text.lines()
        .any(|line| line.strip_prefix(name).is_some_and(|rest| rest.starts_with([' ', '{'])))
}

/// The metrics that etcd's dashboard and alerts read from a single member.
const METRICS: &[&str] = &[
    "etcd_server_has_leader",
    "etcd_server_is_leader",
    "etcd_server_leader_changes_seen_total",
    "etcd_server_proposals_failed_total",
    "etcd_server_proposals_pending",
    "etcd_server_proposals_committed_total",
    "etcd_server_proposals_applied_total",
    "etcd_server_quota_backend_bytes",
    "etcd_server_is_learner",
    "etcd_server_slow_apply_total",
    "etcd_server_slow_read_indexes_total",
    "etcd_server_read_indexes_failed_total",
    "etcd_server_request_duration_seconds_bucket",
    "etcd_server_client_requests_total",
    "etcd_cluster_version",
    "etcd_server_version",
    "etcd_server_id",
    "etcd_disk_wal_fsync_duration_seconds_bucket",
    "etcd_disk_backend_commit_duration_seconds_bucket",
    "etcd_mvcc_db_total_size_in_bytes",
    "etcd_mvcc_db_total_size_in_use_in_bytes",
    "etcd_mvcc_put_total",
    "etcd_mvcc_range_total",
    "etcd_mvcc_txn_total",
    "etcd_mvcc_delete_total",
    "etcd_debugging_mvcc_current_revision",
    "etcd_debugging_mvcc_compact_revision",
    "etcd_debugging_mvcc_keys_total",
    "etcd_debugging_mvcc_watcher_total",
    "etcd_debugging_mvcc_watch_stream_total",
    "etcd_debugging_mvcc_slow_watcher_total",
    "etcd_debugging_lease_granted_total",
    "etcd_network_client_grpc_received_bytes_total",
    "etcd_network_client_grpc_sent_bytes_total",
    "grpc_server_started_total",
    "grpc_server_handled_total",
    "grpc_server_msg_received_total",
    "grpc_server_msg_sent_total",
    "os_fd_used",
    "os_fd_limit",
    "process_resident_memory_bytes",
    "process_open_fds",
];

#[tokio::test]
async fn grpc_methods_are_counted() {
    let store = Store::start().await;
    store.client.set("a", "1").await;
    let metrics = fetch(&store, "/metrics").await.body;
    let started = "grpc_server_started_total{grpc_method=\"Put\",grpc_service=\"etcdserverpb.KV\",\
                   grpc_type=\"unary\"}";
    assert!(metrics.lines().any(|line| line.starts_with(started)), "{started}");
    let handled = "grpc_server_handled_total{grpc_code=\"OK\",grpc_method=\"Put\",\
                   grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"}";
    assert!(metrics.lines().any(|line| line.starts_with(handled)), "{handled}");
}

/// The counter's value for an RPC; 0 if it has none.
async fn counted(store: &Store, counter: &str, labels: &str) -> u64 {
    let metrics = fetch(store, "/metrics").await.body;
    let name = format!("{counter}{{{labels}");
    let line = metrics.lines().find(|line| line.starts_with(&name));
    line.map_or(0, |line| line.rsplit(' ').next().unwrap().parse().unwrap())
}

#[tokio::test]
async fn a_stream_is_handled_when_it_ends() {
    let store = Store::start().await;
    let labels = "grpc_code=\"Canceled\",grpc_method=\"Watch\",grpc_service=\"etcdserverpb.Watch\"";
    let before = counted(&store, "grpc_server_handled_total", labels).await;
    let streams = [
        Watching::one(&store.client, watch("a")).await,
        Watching::one(&store.client, watch("b")).await,
    ];
    assert_eq!(counted(&store, "grpc_server_handled_total", labels).await, before);
    drop(streams);
    eventually("both are handled", TIMEOUT, async || {
        let handled = counted(&store, "grpc_server_handled_total", labels).await;
        (handled == before + 2).then_some(())
    })
    .await;
}

/// The client cancels the stream at the deadline that it has told the server.
#[tokio::test]
async fn a_call_that_ends_at_its_deadline_is_handled_as_such() {
    const CALL_TIMEOUT: Duration = Duration::from_secs(2);
    let store = Store::start().await;
    let labels = "grpc_code=\"DeadlineExceeded\",grpc_method=\"Watch\"";
    let before = counted(&store, "grpc_server_handled_total", labels).await;
    let mut request = Request::new(tokio_stream::iter([watch_create(watch("a"))]));
    request.set_timeout(CALL_TIMEOUT);
    let mut client = WatchClient::new(store.client.channel());
    let mut stream = client.watch(request).await.unwrap().into_inner();
    let deadline = Instant::now() + CALL_TIMEOUT;
    while let Ok(Ok(Some(_response))) = timeout_at(deadline, stream.message()).await {}
    drop(stream);
    eventually("the call is handled", TIMEOUT, async || {
        let handled = counted(&store, "grpc_server_handled_total", labels).await;
        (handled == before + 1).then_some(())
    })
    .await;
}

/// Many hashes at once take a while, also on a fast server. The client gives up when all have
/// begun.
#[tokio::test]
async fn calls_that_their_client_gave_up_are_handled() {
    const CALLS: u64 = 20;
    let store = Store::start().await;
    Values::of(100).fill(&store.client, "k", 0..5_000, |_| 0).await;
    let labels = "grpc_method=\"HashKV\",grpc_service=\"etcdserverpb.Maintenance\"";
    let started = async || counted(&store, "grpc_server_started_total", labels).await;
    let handled = async || {
        let mut handled = 0;
        for code in ["OK", "Canceled"] {
            let labels = format!("grpc_code=\"{code}\",{labels}");
            handled += counted(&store, "grpc_server_handled_total", &labels).await;
        }
        handled
    };
    let before = (started().await, handled().await);
    let mut calls = JoinSet::new();
    for _ in 0..CALLS {
        let client = store.client.clone();
        calls.spawn(async move { client.hash_kv(pb::HashKvRequest::default()).await });
    }
    eventually("all have begun", TIMEOUT, async || {
        (started().await == before.0 + CALLS).then_some(())
    })
    .await;
    drop(calls);
    eventually("all are handled", TIMEOUT, async || {
        (handled().await == before.1 + CALLS).then_some(())
    })
    .await;
}
