//! Streams that make no progress while others wait for memory, and that must not be reset.

use std::time::Duration;

use futures_util::future::join_all;
use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::TIMEOUT;
use metastore_tests::client::raw::{Raw, RawCall, framed};
use metastore_tests::client::requests::{key, watch, watch_create};
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;
use prost::Message;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep_until};

const RANGE: &str = "/etcdserverpb.KV/Range";
const VALUE_BYTES: usize = 100_000;
const REVISIONS: usize = 10;

async fn member() -> Core {
    let mut core = Core::launch_with_memory(512, &[]);
    core.ready().await;
    for _ in 0..REVISIONS {
        core.client().set("a", vec![7; VALUE_BYTES]).await;
    }
    core
}

/// Makes calls wait for the memory of responses, until the result is dropped.
async fn exhaust_memory(core: &Core) -> Vec<RawCall> {
    let greedy = Raw::connect(&core.address()).await.unwrap();
    let mut unread = Vec::new();
    for _ in 0..2_000 {
        let mut call = greedy.call(RANGE).await.unwrap();
        call.send_last(framed(key("a").encode_to_vec())).unwrap();
        unread.push(call);
    }
    unread
}

#[tokio::test]
async fn responses_that_wait_for_their_turn_on_a_slow_connection_all_arrive() {
    let core = member().await;
    let socket = TcpStream::connect(core.address()).await.unwrap();
    socket.set_nodelay(true).unwrap();
    // Unlike `Raw`, this client has a narrow window for the whole connection.
    let handshake = h2::client::Builder::new()
        .initial_window_size(4 << 20)
        .data_frame_budget(1 << 20)
        .handshake(socket);
    let (sender, connection) = handshake.await.unwrap();
    tokio::spawn(connection);
    let began = Instant::now();
    let get = async |_number| {
        let head =
            http::Request::post(core.url() + RANGE).header("content-type", "application/grpc");
        let mut sender = sender.clone().ready().await?;
        let (response, mut request) = sender.send_request(head.body(()).unwrap(), false)?;
        request.send_data(framed(key("a").encode_to_vec()), true)?;
        let mut body = response.await?.into_body();
        let mut len = 0;
        while let Some(bytes) = body.data().await.transpose()? {
            // The window opens once a second. Many short updates would give each stream a turn.
            if let seconds @ ..10 = began.elapsed().as_secs() {
                sleep_until(began + Duration::from_secs(seconds + 1)).await;
            }
            len += bytes.len();
            body.flow_control().release_capacity(bytes.len())?;
        }
        Ok::<_, h2::Error>(len)
    };
    // The responses exceed the client's share, so its later calls wait for the memory of the first.
    let waiting = r#"metastore_client_memory_waiting{kind="responses"}"#;
    let is_short = async || core.metric::<usize>(waiting).await.filter(|calls| *calls > 0);
    let (lens, _calls) =
        tokio::join!(join_all((0..400).map(get)), eventually("calls wait", TIMEOUT, is_short));
    for len in lens {
        assert!(len.unwrap() > VALUE_BYTES);
    }
}

#[tokio::test]
async fn a_watch_of_node_js_that_catches_up_outlasts_the_usual_timeout() {
    let core = member().await;
    let resume = async |agent| {
        let raw = Raw::connect(&core.address()).await.unwrap();
        let metadata = [("user-agent", agent)];
        let mut call = raw.call_with("/etcdserverpb.Watch/Watch", &metadata).await.unwrap();
        let create = watch_create(pb::WatchCreateRequest { start_revision: 1, ..watch("a") });
        call.send(framed(create.encode_to_vec())).unwrap();
        let mut responses = call.responses().await.unwrap();
        assert!(pb::WatchResponse::decode(responses.next().await.unwrap()).unwrap().created);
        responses
    };
    let mut node = resume("grpc-node-js/1.14.0").await;
    let _go = resume("grpc-go/1.80.0").await;
    let _unread = exhaust_memory(&core).await;
    let watchers = async || core.metric::<usize>("etcd_debugging_mvcc_watcher_total").await;
    eventually("one watch is reset", TIMEOUT, async || watchers().await.filter(|count| *count < 2))
        .await;
    let mut events = 0;
    while events < REVISIONS {
        events += pb::WatchResponse::decode(node.next().await.unwrap()).unwrap().events.len();
    }
}
