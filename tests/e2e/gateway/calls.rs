//! Unary calls, paths and headers.

use metastore_tests::client::gateway::{Gateway, base64};
use metastore_tests::member::Core;
use serde_json::json;

#[tokio::test]
async fn answers_have_the_names_and_the_order_of_the_proto_files_and_no_zero_values() {
    let core = Core::start().await;
    let mut gateway = Gateway::connect(&core.address()).await;
    gateway.call("/v3/kv/put", json!({"key": "YQ==", "value": "MQ"})).await;
    let range = gateway.post("/v3beta/kv/range?a=b", r#"{"key":"YQ==","rangeEnd":"Yg=="} x"#).await;
    assert_eq!(range.header("content-type"), Some("application/json"));
    let (header, rest) = range.body.split_once('}').unwrap();
    assert!(header.starts_with(r#"{"header":{"cluster_id":""#), "{header}");
    let kv =
        r#"{"key":"YQ==","create_revision":"2","mod_revision":"2","version":"1","value":"MQ=="}"#;
    assert_eq!(rest, format!(r#","kvs":[{kv}],"count":"1"}}"#));
    let txn = json!({
        "compare": [{"key": "YQ==", "target": "VERSION", "result": "GREATER", "version": 0}],
        "success": [{"request_put": {"key": "Yg=="}}, {"requestTxn": {}}],
    });
    let expected = json!([
        {"response_put": {"header": {"revision": "3"}}},
        {"response_txn": {"header": {}, "succeeded": true}},
    ]);
    assert_eq!(gateway.call("/v3/kv/txn", txn).await["responses"], expected);
    let lease = gateway.call("/v3/lease/grant", r#"{"ID":9007199254740993,"TTL":"6e1"}"#).await;
    assert_eq!((&lease["ID"], &lease["TTL"]), (&json!("9007199254740993"), &json!("60")));
    assert_eq!(gateway.call("/v3/kv/lease/leases", "").await["leases"][0]["ID"], lease["ID"]);
}

#[tokio::test]
async fn errors_have_the_status_of_their_code_and_the_connection_goes_on() {
    let core = Core::start().await;
    let mut gateway = Gateway::connect(&core.address()).await;
    let misspelled = r#"{"compare":[{"key":"YQ==","result":"not_equal"}]}"#;
    let deep = r#"{"success":[{"request_txn":"#.repeat(1000) + "{}" + &"}]}".repeat(1000);
    for (method, path, body, status, code, text) in [
        ("POST", "/v3/lease/revoke", r#"{"ID":9}"#, 404, 5, "requested lease not found"),
        ("POST", "/v3/kv/range", "", 400, 3, "key is not provided"),
        ("POST", "/v3/kv/range/", "", 404, 5, "Not Found"),
        ("GET", "/v3/kv/range", "", 501, 12, "Method Not Allowed"),
        ("POST", "/v3/kv/put", r#"{"key":"YQ=="#, 400, 3, "the body ends inside an object"),
        ("POST", "/v3/kv/put", "[]", 400, 3, "a request is an object"),
        ("POST", "/v3/kv/put", r#"{"key":"a"}"#, 400, 3, "key takes a string in base64"),
        ("POST", "/v3/kv/txn", misspelled, 400, 3, "EQUAL, GREATER, LESS, NOT_EQUAL, or a number"),
        ("POST", "/v3/kv/txn", &deep, 400, 3, "recursion limit"),
    ] {
        let response = gateway.request(method, path, body).await;
        let error = response.json();
        assert_eq!((response.status, &error["code"]), (status, &json!(code)), "{response:?}");
        assert!(error["message"].as_str().unwrap().contains(text), "{error}");
        assert_eq!(error["error"], error["message"]);
    }
    assert_eq!(core.client().revision().await, 1);
    let redirect = gateway.post("/v3//kv/put?a", "").await;
    assert_eq!((redirect.status, redirect.header("location")), (307, Some("/v3/kv/put?a")));
}

#[tokio::test]
async fn calls_count_in_the_metrics_of_grpc() {
    let core = Core::start().await;
    let mut gateway = Gateway::connect(&core.address()).await;
    gateway.call("/v3/kv/put", json!({"key": "YQ=="})).await;
    gateway.post("/v3/kv/put", "{").await;
    let metrics = gateway.request("GET", "/metrics", "").await.body;
    for code in ["\"OK\"", "\"InvalidArgument\""] {
        let parts = ["grpc_server_handled_total", "\"Put\"", code];
        let line = metrics.lines().find(|line| parts.iter().all(|part| line.contains(part)));
        assert!(line.is_some_and(|it| it.ends_with(" 1")), "{code}: {line:?}");
    }
}

#[tokio::test]
async fn a_call_ends_at_its_timeout() {
    let core = Core::start().await;
    let client = core.client();
    let mut gateway = Gateway::connect(&core.address()).await;
    let first = client.granted(600).await;
    let second = client.granted(600).await;
    let lock = |lease| json!({"name": base64("l"), "lease": lease});
    gateway.call("/v3/lock/lock", lock(first)).await;
    let mut gateway = gateway.with(&["Grpc-Timeout: 50m"]);
    assert_eq!(gateway.post("/v3/lock/lock", lock(second)).await.status, 504);
    let refused = gateway.with(&["Grpc-Timeout: x"]).post("/v3/lock/lock", lock(second)).await;
    assert_eq!(
        (refused.status, &refused.json()["message"]),
        (400, &json!("invalid grpc-timeout: x"))
    );
}

#[tokio::test]
async fn the_gateway_can_be_turned_off() {
    let core = Core::start_with(&[("METASTORE_ENABLE_GRPC_GATEWAY", "false")]).await;
    let mut gateway = Gateway::connect(&core.address()).await;
    let response = gateway.post("/v3/kv/put", json!({"key": "YQ=="})).await;
    assert_eq!((response.status, response.body.as_str()), (404, "404 page not found\n"));
}

#[tokio::test]
async fn an_asterisk_allows_every_origin() {
    let core = Core::start_with(&[("METASTORE_CORS", "*")]).await;
    let mut gateway = Gateway::connect(&core.address()).await.with(&["Origin: http://a.example"]);
    for (method, path, status) in
        [("OPTIONS", "/any", 200), ("GET", "/any", 404), ("POST", "/v3/maintenance/status", 200)]
    {
        let response = gateway.request(method, path, "").await;
        let origin = response.header("access-control-allow-origin");
        assert_eq!((response.status, origin), (status, Some("*")), "{path}");
    }
}

#[tokio::test]
async fn debug_vars_has_the_state_of_raft_and_no_command_line() {
    let core = Core::start().await;
    let mut gateway = Gateway::connect(&core.address()).await;
    let variables = gateway.request("GET", "/debug/vars", "").await.json();
    assert_eq!(variables["raft.status"]["raftState"], "StateLeader");
    assert_eq!(variables["raft.status"]["lead"], variables["raft.status"]["id"]);
    assert!(variables["file_descriptor_limit"].is_u64() && variables.get("cmdline").is_none());
    assert_eq!(gateway.post("/debug/vars", "").await.status, 405);
}

#[tokio::test]
async fn an_unknown_name_of_an_enum_is_accepted_only_if_it_means_zero() {
    let core = Core::start().await;
    core.client().set("a", "1").await;
    let mut gateway = Gateway::connect(&core.address()).await;
    let compare = |result| json!({"compare": [{"key": "YQ==", "result": result, "version": 1}]});
    for result in ["", "equal"] {
        assert_eq!(gateway.call("/v3/kv/txn", compare(result)).await["succeeded"], true);
    }
    let range = json!({"key": "YQ==", "sort_order": "none", "sort_target": ""});
    assert_eq!(gateway.call("/v3/kv/range", range).await["count"], "1");
    for result in ["not_equal", "none"] {
        assert_eq!(gateway.post("/v3/kv/txn", compare(result)).await.status, 400, "{result}");
    }
    let filtered = json!({"create_request": {"key": "YQ==", "filters": [""]}});
    assert_eq!(gateway.post("/v3/watch", filtered).await.status, 400);
}
