//! More writes than the store can take: the large ones wait, and the small ones pass.

use metastore_tests::client::{Client, numbered};
use metastore_tests::cluster::{LIMIT, Members};
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;
use metastore_tests::volume::Volume;
use tokio::task::JoinSet;

/// One client has permits for 62 such writes.
const LARGE: usize = 100;
const LARGE_BYTES: usize = 105_000;
const RECEIVED: &str = concat!(
    r#"grpc_server_msg_received_total{grpc_method="Put","#,
    r#"grpc_service="etcdserverpb.KV",grpc_type="unary"}"#
);
const SMALL: usize = 12;
const SMALL_BYTES: usize = 700;

/// Nothing is committed while the follower stands still, so the backlog needs no load.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn small_writes_overtake_a_backlog_of_large_ones_on_their_connection() {
    // On a busy machine the other member appears distant, and spare memory would then give the
    // client more permits.
    let memory = rustix::system::sysinfo();
    let all_memory = (memory.totalram * u64::from(memory.mem_unit)).to_string();
    let settings = [
        ("METASTORE_BLOCK_CACHE_BYTES", all_memory.as_str()),
        ("METASTORE_ELECTION_TIMEOUT", "3s"),
        ("METASTORE_RATE_LIMIT_WAIT", "30s"),
    ];
    let members = Members::start(2, &settings).await;
    let at = members.leader().await;
    let leader = &members.cores[at];
    let follower = &members.cores[1 - at];
    let client = members.client(at);
    client.set("first", "1").await;
    follower.pause();
    let large = send(leader, &client, "large", LARGE, LARGE_BYTES).await;
    let small = send(leader, &client, "small", SMALL, SMALL_BYTES).await;
    follower.resume();
    let overtaken = overtaken(large, small).await;
    assert!(overtaken > LARGE / 4, "the small writes have overtaken {overtaken} large ones");
}

/// Beside a small write, large ones have permits for 19 such writes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn few_large_writes_enter_the_queue_while_it_contains_a_small_one() {
    let Some(volume) = Volume::new(512, "a disk that hangs") else { return };
    let settings = [("METASTORE_RATE_LIMIT_WAIT", "30s")];
    let mut core = Core::launch_on(&volume.path().join("data"), &settings);
    core.ready().await;
    let client = core.client();
    let frozen = volume.freeze();
    let first = send(&core, &client, "first", 1, SMALL_BYTES).await;
    let large = send(&core, &client, "large", LARGE, LARGE_BYTES).await;
    let small = send(&core, &client, "small", SMALL, SMALL_BYTES).await;
    drop(frozen);
    first.join_all().await;
    assert_eq!(overtaken(large, small).await, LARGE - 19);
}

/// Starts `count` puts, and returns when `core` has received them. Each yields its revision.
async fn send(
    core: &Core,
    client: &Client,
    name: &'static str,
    count: usize,
    bytes: usize,
) -> JoinSet<i64> {
    let before = core.metric::<usize>(RECEIVED).await.unwrap_or(0);
    let mut calls = JoinSet::new();
    for number in 0..count {
        let client = client.clone();
        calls.spawn(async move { client.set(numbered(name, number), vec![7; bytes]).await });
    }
    let have_arrived = async || (core.metric(RECEIVED).await == Some(before + count)).then_some(());
    eventually("the writes have arrived", LIMIT, have_arrived).await;
    calls
}

/// The number of large writes that were applied after all small ones.
async fn overtaken(large: JoinSet<i64>, small: JoinSet<i64>) -> usize {
    let last_small = small.join_all().await.into_iter().max().unwrap();
    large.join_all().await.into_iter().filter(|large| *large > last_small).count()
}
