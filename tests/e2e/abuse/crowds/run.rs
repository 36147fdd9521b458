//! Runs each crowd beside a bystander, and checks what each client gets.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use metastore_tests::client::requests::prefix;
use metastore_tests::client::{Client, http, numbered};
use metastore_tests::data::Values;
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, raise_file_limit};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use super::client::{Caller, Connection, Protocol, Reading};
use super::table::{Call, EVENT_BYTES, Goal, LIVE_EVENTS, Row, prepare, refill};
use super::target::{Peak, Target, own_address};

pub(super) const MEMORY_MAX: u64 = 450 << 20;
const CLIENTS: usize = 3_000;
/// For the crowds that would take too long otherwise.
const FEWER_CLIENTS: usize = 1_000;
const READINGS: [Reading; 4] = [Reading::Fast, Reading::Slow, Reading::Never, Reading::Frozen];
/// Clients that do not read stay at least this long.
const STAY: Duration = Duration::from_secs(2);
pub(super) const LIMIT: Duration = Duration::from_secs(180);
pub(super) const REFUSAL: &str = "etcdserver: too many requests";

struct Crowd {
    name: String,
    clients: Vec<(Call, Protocol, Reading)>,
    has_one_address: bool,
}

/// Whether a crowd can make the call in this way, and would not repeat another crowd.
fn is_tried(call: &Call, protocol: Protocol, reading: Reading) -> bool {
    let is_json = call.json.is_some() && reading != Reading::Frozen;
    let is_possible = match protocol {
        Protocol::Grpc => true,
        Protocol::Gateway => is_json,
        Protocol::Websocket => is_json && ["Watch", "Put"].contains(&call.rpc.method),
    };
    is_possible && (reading == Reading::Never || !matches!(call.goal, Goal::Nothing))
}

fn crowds(rows: &[Row]) -> Vec<Crowd> {
    let mut kinds = Vec::new();
    for row in rows {
        for protocol in [Protocol::Grpc, Protocol::Gateway, Protocol::Websocket] {
            kinds.extend(READINGS.map(|reading| (row, protocol, reading)));
        }
    }
    kinds.retain(|(row, protocol, reading)| is_tried(&row.calls[0], *protocol, *reading));
    let crowd = |name, kinds: &[(&Row, Protocol, Reading)], count, has_one_address| {
        let clients = (0..count).map(|number: usize| {
            let (row, protocol, reading) = kinds[number % kinds.len()];
            (row.calls[number % row.calls.len()].clone(), protocol, reading)
        });
        Crowd { name, clients: clients.collect(), has_one_address }
    };
    let alike = kinds.iter().map(|kind @ (row, protocol, reading)| {
        let is_cheap = (*protocol == Protocol::Grpc
            || *protocol == Protocol::Gateway && row.name == "put")
            && *reading != Reading::Slow;
        let count = if is_cheap { CLIENTS } else { FEWER_CLIENTS };
        crowd(format!("{}, {protocol:?}, {reading:?}", row.name), &[*kind], count, false)
    });
    let mixed = [("mixed", false), ("mixed, one address", true)]
        .map(|(name, has_one_address)| crowd(name.to_owned(), &kinds, CLIENTS, has_one_address));
    alike.chain(mixed).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_crowd_is_served_in_512_mib() {
    run_all(&Target::single_member().await, "").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn crowds_are_served_by_a_follower_with_tls() {
    let selected = "resumed watch, Grpc, Frozen;put, Grpc, Fast;txn, Grpc, Never;mixed";
    run_all(&Target::follower_with_tls().await, selected).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn crowds_are_served_while_reads_miss_the_page_cache() {
    run_all(&Target::member_with_cache_misses().await, "Grpc, Fast;txn, Grpc;mixed").await;
}

/// Runs the crowds whose names contain one of the `selected` texts, which `METASTORE_TESTS_CROWDS`
/// overrides.
async fn run_all(target: &Target, selected: &str) {
    assert!(raise_file_limit() > 2 * CLIENTS as u64, "too few files may be open here");
    let selected = std::env::var("METASTORE_TESTS_CROWDS").unwrap_or(selected.to_owned());
    let core = &target.core;
    let mut crowds = crowds(&prepare(&core.client()).await);
    crowds.retain(|crowd| selected.split(';').any(|text| crowd.name.contains(text)));
    assert!(!crowds.is_empty(), "no crowd is named {selected}");
    let mut failed = Vec::new();
    for crowd in crowds {
        refill(&core.client(), crowd.clients.iter().map(|(call, ..)| call)).await;
        let began = Instant::now();
        let (mut peak, mut slowest) = Default::default();
        let errors = tokio::select! {
            errors = timeout(LIMIT, run(target, &crowd)) => errors.expect(&crowd.name),
            () = target.measure(&mut peak) => unreachable!(),
            () = stand_by(core, &mut slowest) => unreachable!(),
        };
        let Peak { all, sockets } = peak;
        eprintln!(
            "{}: {:.1?}, {} MiB with {} in sockets, bystander {slowest:.1?}, errors {errors:?}",
            crowd.name,
            began.elapsed(),
            all >> 20,
            sockets >> 20
        );
        let is_documented = errors.keys().all(|text| text == REFUSAL);
        if all >= MEMORY_MAX
            || !is_documented
            || errors.values().sum::<usize>() == crowd.clients.len()
        {
            failed.push(crowd.name);
        }
        target.until_budget_is_free().await;
    }
    assert!(failed.is_empty(), "these crowds have failed: {failed:?}");
    for peak in target.others.iter().chain([core]).map(Core::peak_bytes) {
        assert!(peak < MEMORY_MAX, "a member has used {} MiB", peak >> 20);
    }
}

/// Returns how often the clients that read have got each error.
async fn run(target: &Target, crowd: &Crowd) -> BTreeMap<String, usize> {
    let connecting = (0..).zip(&crowd.clients).map(async |(number, (_, protocol, reading))| {
        let from = if crowd.has_one_address { Ipv4Addr::LOCALHOST } else { own_address(number) };
        Connection::open(target.connect(from).await, *protocol, *reading).await
    });
    let connections: Vec<_> = stream::iter(connecting).buffered(100).collect().await;
    let watching = Arc::<AtomicUsize>::default();
    let mut readers = JoinSet::new();
    let mut others = JoinSet::new();
    let mut live_readers = None;
    for (mut connection, (call, protocol, reading)) in
        connections.into_iter().zip(crowd.clients.iter().cloned())
    {
        let method = call.rpc.method;
        let caller = Caller {
            call,
            reading,
            watching: Arc::clone(&watching),
            bytes: 0,
            revisions: Vec::new(),
        };
        if matches!(caller.call.goal, Goal::Live) {
            *live_readers.get_or_insert(0) += usize::from(caller.reads());
        }
        let tasks = if caller.reads() { &mut readers } else { &mut others };
        let describe = move |error: Status| match error.message() {
            text if text.contains(REFUSAL) => REFUSAL.to_owned(),
            text => format!("{method}, {protocol:?}, {reading:?}: {text}"),
        };
        tasks.spawn(
            async move { (caller.run(&mut connection).await.map_err(describe), connection) },
        );
    }
    let client = target.core.client();
    if let Some(count) = live_readers {
        sleep(STAY / 2).await;
        eventually("all watch", LIMIT, async || {
            (watching.load(Ordering::Relaxed) == count).then_some(())
        })
        .await;
        write_events(&client).await;
    }
    if !others.is_empty() {
        sleep(STAY).await;
        // Clients that do not read must not starve a long response either.
        assert_eq!(client.range(prefix("list/")).await.expect(&crowd.name).kvs.len(), 200);
    }
    let mut errors = BTreeMap::new();
    for error in readers.join_all().await.into_iter().filter_map(|(outcome, _)| outcome.err()) {
        *errors.entry(error).or_default() += 1;
    }
    errors
}

async fn write_events(client: &Client) {
    let value = Values::of(EVENT_BYTES).get(0);
    stream::iter(0..LIVE_EVENTS)
        .for_each_concurrent(10, async |number| {
            client.set(numbered("live/", number), &value).await;
        })
        .await;
}

/// Puts, renews and probes until it is dropped. None of these may fail.
async fn stand_by(core: &Core, slowest: &mut Duration) {
    let client = core.client();
    let lease = client.granted(30).await;
    loop {
        let began = Instant::now();
        client.set("bystander", "1").await;
        *slowest = began.elapsed().max(*slowest);
        assert_eq!(client.keep_alive(&[lease]).await.unwrap()[0].ttl, 30);
        let probe = http::get(&core.address(), "/readyz").await.unwrap();
        assert_eq!(probe.status, 200, "{probe:?}");
        sleep(Duration::from_millis(100)).await;
    }
}
