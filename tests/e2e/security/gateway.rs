//! Who calls through the JSON gateway: tokens, certificates, and web pages.

use futures_util::{SinkExt, StreamExt};
use http::Request;
use metastore_tests::client::gateway::{Gateway, base64};
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_tungstenite::client_async;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::tungstenite::{Error, Message};

use crate::harness::dial::Dial;
use crate::harness::server::{Server, Settings, Site, setting};
use crate::harness::users::password;

const PUT: &str = "/v3/kv/put";
const FOREIGN: &str = "Origin: http://foreign.example";

async fn gateway(
    dial: &Dial,
    headers: &[&str],
) -> Gateway<impl AsyncRead + AsyncWrite + Unpin + use<>> {
    Gateway::over(dial.connect(&["http/1.1"]).await.unwrap()).with(headers)
}

async fn status_of_put(dial: &Dial, key: &str, headers: &[&str]) -> u16 {
    gateway(dial, headers).await.post(PUT, json!({"key": base64(key)})).await.status
}

/// The answer to a put over a websocket, or the status with which the socket was refused.
async fn put_by_websocket(dial: &Dial, name: &'static str, value: &str) -> Result<Value, u16> {
    let mut request = format!("ws://localhost{PUT}").into_client_request().unwrap();
    request.headers_mut().insert(name, value.parse().unwrap());
    let mut socket = match client_async(request, dial.connect(&["http/1.1"]).await.unwrap()).await {
        Err(Error::Http(response)) => return Err(response.status().as_u16()),
        opened => opened.unwrap().0,
    };
    socket.send(Message::text(json!({"key": base64("ann/a")}).to_string())).await.unwrap();
    Ok(serde_json::from_slice(&socket.next().await.unwrap().unwrap().into_data()).unwrap())
}

#[tokio::test]
async fn a_token_counts_in_authorization_and_in_the_protocol_of_a_websocket_but_in_no_cookie() {
    let (server, root) = Server::with_auth(&Settings::default()).await;
    root.tenant("ann").await;
    let dial = &server.dial;
    let login = json!({"name": "ann", "password": password("ann")});
    let login = gateway(dial, &[]).await.call("/v3/auth/authenticate", login).await;
    let token = login["token"].as_str().unwrap();
    for (header, key, status) in [
        ("Authorization: ", "ann/a", 200),
        ("Authorization: Bearer ", "ann/a", 200),
        ("Grpc-Metadata-Token: ", "ann/a", 200),
        ("Authorization: ", "other", 403),
        ("Authorization: Basic ", "ann/a", 401),
        ("Token: ", "ann/a", 400),
        ("Cookie: token=", "ann/a", 400),
    ] {
        assert_eq!(
            status_of_put(dial, key, &[&format!("{header}{token}")]).await,
            status,
            "{header}"
        );
    }
    let protocols = format!("Bearer, {token}");
    let done = put_by_websocket(dial, "sec-websocket-protocol", &protocols).await.unwrap();
    assert!(done["header"].is_object(), "{done}");
    let refused = put_by_websocket(dial, "cookie", &format!("token={token}")).await.unwrap();
    assert_eq!(refused["message"], "etcdserver: user name is empty");
}

#[tokio::test]
async fn json_is_served_over_http2_with_tls() {
    let site = Site::new();
    let server = site.start(&site.serving()).await;
    let stream = server.dial.connect(&["h2"]).await.unwrap();
    let (mut sender, connection) = h2::client::handshake(stream).await.unwrap();
    tokio::spawn(connection);
    let request = Request::post("https://localhost/v3/watch").body(()).unwrap();
    let (response, mut body) = sender.send_request(request, false).unwrap();
    body.send_data(r#"{"create_request":{"key":"YQ=="}}"#.into(), true).unwrap();
    let mut answers = response.await.unwrap().into_body();
    answers.data().await.unwrap().unwrap();
    server.caller().set("a", "1").await.unwrap();
    let event: Value = serde_json::from_slice(&answers.data().await.unwrap().unwrap()).unwrap();
    assert_eq!(event["result"]["events"][0]["kv"]["value"], "MQ==");
}

#[tokio::test]
async fn cve_2018_1098_a_page_of_a_foreign_origin_changes_nothing() {
    let server = Server::start(&setting("CORS", "http://ui.example:80")).await;
    let dial = &server.dial;
    for origin in [FOREIGN, "Origin: null", "Origin: http://ui.example.foreign.example"] {
        assert_eq!(status_of_put(dial, "a", &[origin, "Content-Type: text/plain"]).await, 403);
    }
    assert_eq!(put_by_websocket(dial, "origin", "http://foreign.example").await, Err(403));
    let asked = gateway(dial, &[FOREIGN]).await.request("OPTIONS", PUT, "").await;
    assert_eq!(asked.header("access-control-allow-origin"), None);
    let mut own = gateway(dial, &["Origin: http://ui.example"]).await;
    let done = own.post(PUT, json!({"key": "YQ=="})).await;
    assert_eq!(done.json()["header"]["revision"], "2");
    assert_eq!(done.header("access-control-allow-origin"), Some("http://ui.example"));
    assert_eq!(status_of_put(dial, "a", &[]).await, 200, "a program sends no origin");
}

#[tokio::test]
async fn cve_2018_1099_a_foreign_host_is_refused_unless_it_comes_with_tls() {
    let whitelist = setting("HOST_WHITELIST", "127.0.0.1,localhost,::1,db.example");
    let server = Server::start(&whitelist).await;
    for (host, status) in [
        ("Host: foreign.example", 421),
        ("Host: db.example.foreign.example:2379", 421),
        ("Host:", 421),
        ("Host: db.example:2379", 200),
        ("Host: [::1]:2379", 200),
    ] {
        assert_eq!(status_of_put(&server.dial, "a", &[host]).await, status, "{host}");
    }
    let mut foreign = gateway(&server.dial, &["Host: foreign.example"]).await;
    assert_eq!(foreign.request("GET", "/metrics", "").await.status, 421);
    let site = Site::new();
    let server = site.start(&site.serving().and(&whitelist)).await;
    assert_eq!(status_of_put(&server.dial, "a", &["Host: foreign.example"]).await, 200);
}

/// The gateway has no certificate of its own, so a caller has the rights that it has with gRPC.
#[tokio::test]
async fn cve_2018_16886_the_gateway_gives_a_certificate_no_rights_but_its_own() {
    let site = Site::new();
    let server = site.start(&site.demanding().and(&setting("CORS", "*"))).await;
    server.caller().enable_auth().await.tenant("ann").await;
    let ann = server.dial.with_tls(site.client("ann"));
    assert_eq!(status_of_put(&ann, "ann/a", &[]).await, 200);
    assert_eq!(status_of_put(&ann, "other", &[]).await, 403);
    // A browser shows the certificate for any page.
    assert_eq!(status_of_put(&ann, "ann/a", &[FOREIGN]).await, 400);
    assert_eq!(put_by_websocket(&ann, "origin", "null").await.unwrap()["code"], 3);
}
