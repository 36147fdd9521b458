//! Calls over websockets, with the client of another implementation of the frames.

use futures_util::{SinkExt, StreamExt};
use metastore_tests::client::gateway::base64;
use metastore_tests::cluster::LIMIT;
use metastore_tests::member::Core;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::{WebSocketStream, client_async};

use crate::streams::until_streams;

pub(crate) struct Socket(WebSocketStream<TcpStream>);

impl Socket {
    pub(crate) async fn open(core: &Core, path: &str) -> Self {
        let stream = TcpStream::connect(core.address()).await.unwrap();
        Self(client_async(format!("ws://localhost{path}"), stream).await.unwrap().0)
    }

    pub(crate) async fn send(&mut self, text: impl ToString) {
        self.0.send(Message::text(text.to_string())).await.unwrap();
    }

    async fn next(&mut self) -> Message {
        timeout(LIMIT, self.0.next()).await.unwrap().unwrap().unwrap()
    }

    pub(crate) async fn json(&mut self) -> Value {
        let Message::Text(text) = self.next().await else { panic!("not a text message") };
        assert!(text.ends_with('}'));
        serde_json::from_str(&text).unwrap()
    }
}

#[tokio::test]
async fn a_watch_works_in_both_directions_and_ends_with_its_socket() {
    let core = Core::start().await;
    let mut socket = Socket::open(&core, "/v3/watch").await;
    socket.send(r#"{"create_request":{"key":"#).await;
    socket.0.send(Message::Ping("p".into())).await.unwrap();
    assert_eq!(socket.next().await, Message::Pong("p".into()));
    socket.0.send(Message::binary(r#""YQ==","watch_id":7}}"#)).await.unwrap();
    assert_eq!(socket.json().await["result"]["watch_id"], "7");
    let long = "v".repeat(1 << 20);
    core.client().set("a", &long).await;
    assert!(socket.json().await["result"]["events"][0]["kv"]["value"] == base64(long));
    socket.send(json!({"cancel_request": {"watch_id": 7}})).await;
    assert_eq!(socket.json().await["result"]["canceled"], true);
    socket.0.close(None).await.unwrap();
    assert!(socket.next().await.is_close());
    until_streams(&core, 0).await;
}

#[tokio::test]
async fn a_unary_call_and_an_unknown_path_get_one_answer() {
    let core = Core::start().await;
    let mut socket = Socket::open(&core, "/v3/kv/put").await;
    socket.send(json!({"key": "YQ=="})).await;
    assert_eq!(socket.json().await["header"]["revision"], "2");
    assert!(socket.next().await.is_close());
    assert_eq!(Socket::open(&core, "/v3/nothing").await.json().await["code"], 5);
}

#[tokio::test]
async fn a_stop_ends_a_websocket_with_unavailable() {
    let mut core = Core::start().await;
    let mut socket = Socket::open(&core, "/v3/lease/keepalive").await;
    socket.send(json!({"ID": 1})).await;
    assert_eq!(socket.json().await["result"]["ID"], "1");
    assert!(core.stop().await.success());
    assert_eq!(socket.json().await["error"]["code"], 14);
}
