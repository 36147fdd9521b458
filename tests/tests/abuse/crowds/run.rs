//! Runs each crowd beside a bystander, and measures the memory of core and its sockets.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use metastore_tests::client::requests::prefix;
use metastore_tests::client::{Client, TIMEOUT, http, numbered};
use metastore_tests::data::Values;
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, raise_file_limit};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep, timeout};

use super::client::{Caller, Connection, Reading};
use super::table::{Call, EVENT_BYTES, Goal, LIVE_EVENTS, Row, prepare};

const MEMORY_MAX: u64 = 450 << 20;
const GRPC_CLIENTS: usize = 3_000;
const GATEWAY_CLIENTS: usize = 1_000;
const READINGS: [Reading; 4] = [Reading::Fast, Reading::Slow, Reading::Never, Reading::Frozen];
/// Clients that do not read stay at least this long.
const STAY: Duration = Duration::from_secs(2);
const LIMIT: Duration = Duration::from_secs(180);
const REFUSAL: &str = "etcdserver: too many requests";

struct Crowd {
    name: String,
    /// The call of each client, whether it uses the gateway, and how it reads.
    clients: Vec<(Call, bool, Reading)>,
    has_one_address: bool,
}

fn crowds(rows: &[Row]) -> Vec<Crowd> {
    let mut crowds = Vec::new();
    for Row { name, calls } in rows {
        for (protocol, is_json, count) in
            [("gRPC", false, GRPC_CLIENTS), ("gateway", true, GATEWAY_CLIENTS)]
        {
            for reading in READINGS {
                let is_repeated = is_json && reading == Reading::Frozen
                    || matches!(calls[0].goal, Goal::Nothing) && reading != Reading::Never;
                if is_repeated || is_json && calls[0].json.is_none() {
                    continue;
                }
                let count = if reading == Reading::Slow { GATEWAY_CLIENTS } else { count };
                let calls = calls.iter().cycle().take(count);
                let clients = calls.map(|call| (call.clone(), is_json, reading)).collect();
                crowds.push(Crowd {
                    name: format!("{name}, {protocol}, {reading:?}"),
                    clients,
                    has_one_address: false,
                });
            }
        }
    }
    let mixed = (0..GRPC_CLIENTS)
        .map(|number| crowds[number % crowds.len()].clients[number / crowds.len()].clone());
    let mixed: Vec<_> = mixed.collect();
    for (name, has_one_address) in [("mixed", false), ("mixed, one address", true)] {
        crowds.push(Crowd { name: name.to_owned(), clients: mixed.clone(), has_one_address });
    }
    crowds
}

/// `METASTORE_TESTS_CROWDS=put, gRPC;mixed` selects the crowds whose names contain either text.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_crowd_is_served_in_512_mib() {
    assert!(raise_file_limit() > 2 * GRPC_CLIENTS as u64, "too few files may be open here");
    let selected = std::env::var("METASTORE_TESTS_CROWDS").unwrap_or_default();
    let mut core = Core::launch_with_memory(512, &[("METASTORE_QUOTA_BACKEND_BYTES", "16GiB")]);
    core.ready().await;
    let mut crowds = crowds(&prepare(&core.client()).await);
    crowds.retain(|crowd| selected.split(';').any(|text| crowd.name.contains(text)));
    assert!(!crowds.is_empty(), "no crowd is named {selected}");
    let mut failed = Vec::new();
    for crowd in crowds {
        let began = Instant::now();
        let (mut peak, mut slowest) = Default::default();
        let errors = tokio::select! {
            errors = timeout(LIMIT, run(&core, &crowd)) => errors.expect(&crowd.name),
            () = measure(&core, &mut peak) => unreachable!(),
            () = stand_by(&core, &mut slowest) => unreachable!(),
        };
        let Peak { all, sockets } = peak;
        eprintln!(
            "{}: {:.1?}, {} MiB with {} in sockets, bystander {slowest:.1?}, errors {errors:?}",
            crowd.name,
            began.elapsed(),
            all >> 20,
            sockets >> 20
        );
        let is_documented = errors.keys().all(|text| text.contains(REFUSAL));
        if all >= MEMORY_MAX
            || !is_documented
            || errors.values().sum::<usize>() == crowd.clients.len()
        {
            failed.push(crowd.name);
        }
        until_memory_is_returned(&core).await;
    }
    assert!(failed.is_empty(), "these crowds have failed: {failed:?}");
    assert!(core.peak_bytes() < MEMORY_MAX, "core has used {} MiB", core.peak_bytes() >> 20);
}

/// Returns how often the clients that read have got each error.
async fn run(core: &Core, crowd: &Crowd) -> BTreeMap<String, usize> {
    let server = &core.address();
    let connecting = (0..).zip(&crowd.clients).map(|(number, (_, is_json, reading))| {
        let from = if crowd.has_one_address {
            Ipv4Addr::LOCALHOST
        } else {
            Ipv4Addr::from_bits(0x7f01_0001 + number)
        };
        Connection::open(from, server, *is_json, *reading)
    });
    let connections: Vec<_> = stream::iter(connecting).buffered(100).collect().await;
    let watching = Arc::<AtomicUsize>::default();
    let [mut readers, mut others] = [JoinSet::new(), JoinSet::new()];
    let mut live_readers = None;
    for (mut connection, (call, _, reading)) in
        connections.into_iter().zip(crowd.clients.iter().cloned())
    {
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
        tasks.spawn(async move { (caller.run(&mut connection).await, connection) });
    }
    let client = core.client();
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
        *errors.entry(error.message().to_owned()).or_default() += 1;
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

#[derive(Default, PartialEq, Eq, PartialOrd, Ord, Clone, Copy)]
struct Peak {
    all: u64,
    sockets: u64,
}

async fn measure(core: &Core, peak: &mut Peak) {
    let port = core.port();
    loop {
        let sockets = spawn_blocking(move || socket_bytes(port)).await.unwrap();
        *peak = Peak { all: core.rss_bytes() + sockets, sockets }.max(*peak);
        sleep(Duration::from_millis(200)).await;
    }
}

/// The memory of the receive and send queues, which cgroup v2 charges to the container.
fn socket_bytes(port: u16) -> u64 {
    let listed =
        std::process::Command::new("ss").args(["-tmnH", &format!("sport = :{port}")]).output();
    let listed = String::from_utf8(listed.expect("iproute2 is installed").stdout).unwrap();
    let fields = listed.split('(').flat_map(|socket| socket.split(',').step_by(5).take(2));
    fields.filter_map(|field| field.strip_prefix(['r', 'w'])?.parse::<u64>().ok()).sum()
}

async fn until_memory_is_returned(core: &Core) {
    eventually("the crowd's memory is free again", TIMEOUT, async || {
        let metrics = http::get(&core.address(), "/metrics").await.unwrap().body;
        let kinds =
            metrics.lines().filter(|line| line.starts_with("metastore_client_memory_bytes"));
        let used: Vec<u64> =
            kinds.map(|line| line.split(' ').nth(1).unwrap().parse().unwrap()).collect();
        (!used.is_empty() && used.iter().sum::<u64>() < 100_000).then_some(())
    })
    .await;
}
