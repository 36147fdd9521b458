//! How events are divided into responses, and which revision their headers contain.

use futures_util::future::join_all;
use metastore_messages::etcdserverpb as pb;
use metastore_tests::checkers::watches::Headers;
use metastore_tests::client::raw::{Raw, Responses, framed};
use metastore_tests::client::requests::{watch_cancel, watch_create, watch_prefix};
use metastore_tests::client::watching::Watching;
use metastore_tests::client::{Client, numbered, revision};
use metastore_tests::cluster::Members;
use metastore_tests::data::Values;
use metastore_tests::etcd::site::Site;
use metastore_tests::member::Core;
use metastore_tests::relay::Relays;
use metastore_tests::store::Store;
use prost::Message;

use crate::watch_loads::{Together, read_history, revisions};

fn from(start_revision: i64, prefix: &str) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest { start_revision, ..watch_prefix(prefix) }
}

/// go-micro's registry and Casbin's watcher read only the first event of a response.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_that_is_up_to_date_gets_one_revision_in_each_response() {
    let store = Store::start().await;
    for (writers, value_bytes, rounds, watches) in
        [(5, 100, 40, 1), (5, 100, 40, 8), (40, 100, 10, 3), (5, 400_000, 5, 1), (5, 300_000, 5, 4)]
    {
        let together = Together { writers, value_bytes, rounds, watches };
        together.run(std::slice::from_ref(&store.client)).await;
    }
}

/// The large values fill the stream, and the small events must not overtake them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_burst_of_large_values_is_not_joined_because_of_another_watch() {
    const LARGE: usize = 8;
    const SMALL: usize = 6;
    let Store { client, .. } = &Store::start().await;
    let create = |prefix| pb::WatchCreateRequest { prev_kv: true, ..watch_prefix(prefix) };
    let creates = ["a/", "a/", "a/", "b/"].map(create).map(watch_create);
    let mut stream = Watching::open(client, creates).await.unwrap();
    for _ in 0..4 {
        assert!(stream.next().await.created);
    }
    let value = Values::of(700_000).get(0);
    for _ in 0..4 {
        let large = join_all((0..LARGE).map(|number| client.set(numbered("a", number), &value)));
        let small = async {
            for number in 0..SMALL {
                client.set(numbered("b", number), "1").await;
            }
        };
        // The stream is read only afterwards, so that it is full.
        tokio::join!(large, small);
        for _ in 0..3 * LARGE + SMALL {
            let response = stream.next().await;
            assert_eq!(revisions(&response), [revision(&response.header)]);
        }
    }
}

#[tokio::test]
async fn a_creation_or_cancellation_does_not_join_the_events_of_a_full_stream() {
    const REVISIONS: usize = 6;
    let core = Core::start().await;
    let value = Values::of(600_000).get(0);
    let next = async |stream: &mut Responses| {
        pb::WatchResponse::decode(stream.next().await.unwrap()).unwrap()
    };
    for request in [watch_create(watch_prefix("c/")), watch_cancel(1)] {
        let raw = Raw::connect(&core.address()).await.unwrap();
        let call = raw.call("/etcdserverpb.Watch/Watch").await.unwrap();
        let mut stream = call.responses().await.unwrap();
        for prefix in ["a/", "b/"] {
            stream.send(framed(watch_create(watch_prefix(prefix)).encode_to_vec())).unwrap();
            assert!(next(&mut stream).await.created);
        }
        for number in 0..REVISIONS {
            core.client().set(numbered("a", number), &value).await;
        }
        stream.send(framed(request.encode_to_vec())).unwrap();
        for _ in 0..REVISIONS {
            let response = next(&mut stream).await;
            assert_eq!(revisions(&response), [revision(&response.header)]);
        }
        let last = next(&mut stream).await;
        assert!(last.created || last.canceled, "{last:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_members_send_one_revision_in_each_response_also_to_a_distant_client() {
    let members = Members::start(3, &[]).await;
    let distant = Relays::distant(&[members.cores[2].url()]);
    let clients = [members.client(0), members.client(1), Client::new(&distant.urls[0])];
    for watches in [1, 4] {
        Together { writers: 5, value_bytes: 100, rounds: 20, watches }.run(&clients).await;
    }
}

/// The same writers and streams at both servers, and then the same history.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_and_core_divide_the_same_events_into_the_same_responses() {
    let Some(site) = Site::new() else { return };
    let etcd = site.etcd().await;
    let core = Core::start().await;
    let mut shapes = Vec::new();
    for client in [etcd.client(), core.client()] {
        let together = Together { writers: 10, value_bytes: 10_000, rounds: 30, watches: 4 };
        let live = together.run(&[client.clone(), client.clone()]).await;
        let creates = (0..3).map(|_| watch_create(from(1, "k/")));
        let mut stream = Watching::open(&client, creates).await.unwrap();
        shapes.push((live, read_history(&mut stream, 3, 300).await));
    }
    assert_eq!(shapes[0], shapes[1]);
}

#[tokio::test]
async fn a_watch_that_starts_in_the_future_gets_one_revision_in_each_response() {
    let Store { client, .. } = &Store::start().await;
    let start = client.revision().await + 10;
    let creates = [from(0, "k/"), from(start, "k/"), from(start + 5, "k/")].map(watch_create);
    let mut stream = Watching::open(client, creates).await.unwrap();
    for _ in 0..3 {
        assert!(stream.next().await.created);
    }
    join_all((0..30).map(|number| client.set(numbered("k", number), "1"))).await;
    let mut next = [start - 9, start, start + 5];
    while next != [start + 21; 3] {
        let response = stream.next().await;
        let next = &mut next[response.watch_id as usize];
        assert_eq!((revisions(&response), revision(&response.header)), (vec![*next], *next));
        *next += 1;
    }
}

/// Each creation reports the newest revision, which must not overtake the events of other watches.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_watches_do_not_change_the_responses_of_a_running_one() {
    const WRITERS: usize = 8;
    const PUTS: usize = 100;
    let Store { client, .. } = &Store::start().await;
    let mut stream = Watching::one(client, watch_prefix("k/")).await;
    let write = async |writer| {
        for _ in 0..PUTS {
            client.set(numbered("k", writer), "1").await;
        }
    };
    let read = async {
        let mut missing = WRITERS * PUTS;
        stream.create(watch_prefix("other/")).await;
        while missing > 0 {
            let response = stream.next().await;
            if response.created {
                stream.cancel(response.watch_id).await;
                stream.create(watch_prefix("other/")).await;
            } else if !response.canceled {
                assert_eq!(revisions(&response), [revision(&response.header)]);
                missing -= 1;
            }
        }
    };
    tokio::join!(join_all((0..WRITERS).map(write)), read);
}

/// TiCDC ignores a response whose header is not newer than the previous one.
#[tokio::test]
async fn a_history_that_fits_into_a_message_repeats_no_header() {
    const KEYS: usize = 300;
    let Store { client, .. } = &Store::start().await;
    let start = client.revision().await + 1;
    let values = Values::of(10_000);
    for number in 0..KEYS {
        for prefix in ["a", "b"] {
            client.set(numbered(prefix, number), values.get(number)).await;
        }
    }
    let in_fragments = pb::WatchCreateRequest { fragment: true, ..from(start, "b/") };
    let several = ["a/", "b/", "a/", "b/"].map(|prefix| from(start, prefix));
    for creates in [vec![from(start, "a/")], vec![in_fragments], several.to_vec()] {
        let count = creates.len();
        let mut stream =
            Watching::open(client, creates.into_iter().map(watch_create)).await.unwrap();
        let received = read_history(&mut stream, count, KEYS).await;
        assert!(received.values().all(|headers| headers.len() == 1), "{received:?}");
    }
}

/// Vitastor resumes several watches on one stream, and trusts the header of each response.
#[tokio::test]
async fn no_header_is_ahead_of_a_sparse_history_on_a_shared_stream() {
    let Store { client, .. } = &Store::start().await;
    let start = client.set("k/0", "1").await;
    Values::of(1).fill(client, "other", 0..5_000, |_| 0).await;
    let newest = client.set("k/1", "1").await;
    let creates = (0..3).map(|_| watch_create(from(start, "k/")));
    let mut stream = Watching::open(client, creates).await.unwrap();
    let received = read_history(&mut stream, 3, 2).await;
    assert!(received.values().all(|headers| headers == &[newest]), "{received:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watches_that_catch_up_beside_a_writer_repeat_no_header() {
    const KEYS: usize = 200;
    let Store { client, .. } = &Store::start().await;
    let start = client.revision().await + 1;
    let values = Values::of(8_000);
    let write = async |numbers: std::ops::Range<usize>| {
        for number in numbers {
            client.set(numbered("k", number), values.get(number)).await;
        }
    };
    write(0..KEYS).await;
    let creates = (0..3).map(|_| watch_create(from(start, "k/")));
    let mut stream = Watching::open(client, creates).await.unwrap();
    tokio::join!(write(KEYS..2 * KEYS), read_history(&mut stream, 3, 2 * KEYS));
}

#[tokio::test]
async fn joined_revisions_fit_into_the_default_limit_of_a_client() {
    const KEYS: usize = 100;
    let store = Store::start().await;
    if !store.is_ours("etcd joins 1,000 revisions of any size") {
        return;
    }
    let client = &store.client;
    let start = client.revision().await + 1;
    let values = Values::of(100_000);
    for number in 0..KEYS {
        client.set(numbered("k", number), values.get(number)).await;
    }
    let mut stream = Watching::one(client, from(start, "k/")).await;
    let mut headers = Headers::default();
    let mut counts = Vec::new();
    while counts.iter().sum::<usize>() < KEYS {
        let response = stream.next().await;
        headers.check(&response).unwrap();
        assert!(response.encoded_len() <= 4 << 20);
        counts.push(response.events.len());
    }
    assert_eq!(counts, [41, 41, 18]);
}
