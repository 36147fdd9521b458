//! Bursts on one connection: its other calls notice nothing.

use std::time::Duration;

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::CallResult;
use metastore_tests::client::raw::{Raw, Responses, framed};
use metastore_tests::client::requests::{
    key, put, watch, watch_cancel, watch_create, watch_progress,
};
use metastore_tests::member::Core;
use metastore_tests::store::Store;
use prost::Message;
use tonic::{Code, Request};

const WATCH: &str = "/etcdserverpb.Watch/Watch";
const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";

/// A watch on the same connection as the burst.
struct Neighbour(Responses);

impl Neighbour {
    async fn on(raw: &Raw) -> Self {
        let mut call = raw.call(WATCH).await.unwrap();
        call.send(framed(watch_create(watch("neighbour")).encode_to_vec())).unwrap();
        let mut responses = call.responses().await.unwrap();
        assert!(pb::WatchResponse::decode(responses.next().await.unwrap()).unwrap().created);
        Self(responses)
    }

    async fn still_hears(mut self, store: &Store) {
        store.client.set("neighbour", "1").await;
        let response = self.0.next().await.expect("the watch lives");
        assert_eq!(pb::WatchResponse::decode(response).unwrap().events.len(), 1);
    }
}

/// Sends each message in a frame of its own, on `streams` streams at once, and reads `responses`
/// messages on each.
async fn burst(
    raw: &Raw,
    path: &str,
    streams: usize,
    messages: &[Vec<u8>],
    responses: usize,
) -> CallResult<()> {
    let mut calls = tokio::task::JoinSet::new();
    for _ in 0..streams {
        let mut call = raw.call(path).await?;
        messages.iter().try_for_each(|message| call.send(framed(message)))?;
        calls.spawn(async move {
            let mut stream = call.responses().await?;
            for _ in 0..responses {
                stream.next().await?;
            }
            Ok(())
        });
    }
    calls.join_all().await.into_iter().collect()
}

/// Creates and cancels `watches` watches on one stream, all at once.
pub(crate) async fn cancelled_watches(raw: &Raw, watches: usize) -> CallResult<()> {
    let create = |id| watch_create(pb::WatchCreateRequest { watch_id: id, ..watch("a") });
    let requests = (1..=watches as i64).flat_map(|id| [create(id), watch_cancel(id)]);
    let messages: Vec<_> = requests.map(|request| request.encode_to_vec()).collect();
    burst(raw, WATCH, 1, &messages, 2 * watches).await
}

/// The HTTP/2 library closes a connection with too many unread small frames, and that limit must be
/// above what a stream's window admits.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keep_alives_may_come_all_at_once() {
    let store = Store::start().await;
    let id = store.client.granted(60).await;
    let message = pb::LeaseKeepAliveRequest { id }.encode_to_vec();
    let raw = Raw::connect(&store.address).await.unwrap();
    let neighbour = Neighbour::on(&raw).await;
    burst(&raw, KEEP_ALIVE, 1, &vec![message.clone(); 100_000], 100_000).await.unwrap();
    burst(&raw, KEEP_ALIVE, 100, &vec![message; 1_000], 1_000).await.unwrap();
    neighbour.still_hears(&store).await;
}

/// Go's client sends what is short first.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_heads_of_many_requests_may_come_before_their_bodies() {
    const RANGE: &str = "/etcdserverpb.KV/Range";
    let store = Store::start().await;
    let raw = Raw::connect(&store.address).await.unwrap();
    let mut calls = Vec::new();
    for _ in 0..20_000 {
        calls.push(raw.call(RANGE).await.unwrap());
    }
    let message = framed(key("a").encode_to_vec());
    for call in &mut calls {
        call.send_last(message.clone()).unwrap();
    }
    for call in calls {
        let status = call.status().await;
        assert_eq!(status.code(), Code::Ok, "{status}");
    }
}

/// Many small frames, as in `keep_alives_may_come_all_at_once`, must not close the connection.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watches_may_be_cancelled_all_at_once() {
    const WATCHES: usize = 30_000;
    let store = Store::start().await;
    let raw = Raw::connect(&store.address).await.unwrap();
    let neighbour = Neighbour::on(&raw).await;
    cancelled_watches(&raw, WATCHES).await.unwrap();
    neighbour.still_hears(&store).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn progress_may_be_asked_for_on_many_streams_at_once() {
    let store = Store::start().await;
    let raw = Raw::connect(&store.address).await.unwrap();
    let neighbour = Neighbour::on(&raw).await;
    let mut messages = vec![watch_progress().encode_to_vec(); 2_000];
    messages.push(watch_create(watch("a")).encode_to_vec());
    // Without a watch there is no progress notification.
    burst(&raw, WATCH, 100, &messages, 1).await.unwrap();
    neighbour.still_hears(&store).await;
}

/// What arrived while core stood still is there all at once.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn progress_may_be_asked_for_while_core_stands_still() {
    const STILL: Duration = Duration::from_secs(1);
    let store = Store::start().await;
    let Some(core) = store.own_core("a paused process") else { return };
    let raw = Raw::connect(&store.address).await.unwrap();
    let neighbour = Neighbour::on(&raw).await;
    let mut messages = vec![watch_progress().encode_to_vec(); 100_000];
    messages.push(watch_create(watch("a")).encode_to_vec());
    core.pause();
    let goes_on = async {
        tokio::time::sleep(STILL).await;
        core.resume();
    };
    let (asked, ()) = tokio::join!(burst(&raw, WATCH, 1, &messages, 1), goes_on);
    asked.unwrap();
    neighbour.still_hears(&store).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_that_are_too_large_harm_no_other_call_of_their_connection() {
    let store = Store::start().await;
    let raw = Raw::connect(&store.address).await.unwrap();
    let neighbour = Neighbour::on(&raw).await;
    // The prefix announces 3 MiB. The rest is several frames that arrive after the refusal.
    let large = framed(put("a", vec![0; 3 << 20]).encode_to_vec()).slice(..200_000);
    for _ in 0..4_000 {
        let mut call = raw.call("/etcdserverpb.KV/Put").await.unwrap();
        call.send(large.clone()).unwrap();
        let refused = call.status().await;
        assert_eq!(refused.code(), Code::ResourceExhausted, "{refused}");
    }
    neighbour.still_hears(&store).await;
}

#[tokio::test]
async fn metadata_may_be_as_large_as_tokens_are() {
    let store = Store::start().await;
    for len in [17_000, 60_000, 200_000] {
        let mut request = Request::new(key("a"));
        request.metadata_mut().insert("token", "t".repeat(len).parse().unwrap());
        store.client.kv().range(request).await.unwrap();
    }
}

#[tokio::test]
async fn a_long_put_does_not_overtake_the_short_one_before_it() {
    let core = Core::start().await;
    // They take the memory for wide windows, so a long request starts in its connection's task.
    let others: Vec<_> = (0..100).map(|_| core.client()).collect();
    for other in &others {
        other.get("a").await;
    }
    let raw = Raw::connect(&core.address()).await.unwrap();
    let mut calls = Vec::new();
    for len in [1, 6_000] {
        let mut call = raw.call("/etcdserverpb.KV/Put").await.unwrap();
        call.send_last(framed(put("a", vec![7; len]).encode_to_vec())).unwrap();
        calls.push(call);
    }
    for call in calls {
        assert_eq!(call.status().await.code(), Code::Ok);
    }
    assert_eq!(others[0].value("a").await.len(), 6_000);
}
