//! The probes of a member agree with what a client gets from it.

use std::time::Duration;

use futures_util::future::join_all;
use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::requests::{
    Operation, branches, key, missing, put, txn, watch, watch_create,
};
use metastore_tests::client::{CallResult, Client, assert_refused, http, numbered};
use metastore_tests::cluster::{LIMIT, Members, launch_by};
use metastore_tests::eventually::{eventually, pause};
use metastore_tests::member::{Core, Sidecar, UnreadLog};
use metastore_tests::operator::{logged, make_leader};
use metastore_tests::relay::Network;
use metastore_tests::rounds::rounds;
use pb::watch_client::WatchClient;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};
use tonic::{Code, Streaming};

use crate::harness::world::World;

/// The manual's bound for a member to become unready.
const WITHIN: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy)]
enum Fault {
    Network(Network),
    /// The member logs that it has lost another one, and nothing reads its standard error.
    LeaderKilled,
}

/// The fault of member 0, the leader before it, and the reason for which member 0 is not ready.
const TABLE: [(Fault, usize, Option<&str>); 5] = [
    (Fault::Network(Network::NO_EGRESS), 1, Some("no linearizable read has completed")),
    (Fault::Network(Network::DEAF), 1, Some("no leader")),
    (Fault::Network(Network::CUT), 0, Some("no leader")),
    (Fault::Network(Network::NO_EGRESS), 0, Some("no linearizable read has completed")),
    (Fault::LeaderKilled, 1, None),
];

async fn start(log: &UnreadLog) -> World {
    let prelude = log.redirection();
    let settings = [("METASTORE_LOG_OUTPUTS", "stderr,stdout"), ("METASTORE_SERVING_THREADS", "2")];
    World::start_by(3, &settings, |list, index, more| {
        launch_by(|variables| Core::launch_after(&prelude, variables), list, index, more)
    })
    .await
}

async fn ready_sidecars(members: &Members) -> Vec<Sidecar> {
    let sidecars = join_all(members.cores.iter().map(|core| Sidecar::start(core, &[]))).await;
    until_ready(&sidecars).await;
    sidecars
}

async fn is_ready(sidecar: &Sidecar) -> bool {
    sidecar.probe("/readiness").await.status == 200
}

async fn until_ready(sidecars: &[Sidecar]) {
    for sidecar in sidecars {
        eventually("it is ready", LIMIT, async || is_ready(sidecar).await.then_some(())).await;
    }
}

/// Whether a new client gets a linearizable read.
async fn serves(core: &Core) -> bool {
    matches!(timeout(Duration::from_secs(3), core.client().range(key("a"))).await, Ok(Ok(_)))
}

async fn watch_with_leader(client: &Client) -> CallResult<Streaming<pb::WatchResponse>> {
    let request = client.led_request(tokio_stream::once(watch_create(watch("silent"))));
    let mut events = WatchClient::new(client.channel()).watch(request).await?.into_inner();
    assert!(events.message().await?.unwrap().created);
    Ok(events)
}

async fn assert_unready(core: &Core, sidecar: &Sidecar, reason: &str, deadline: Instant) {
    let left = deadline - Instant::now();
    eventually("it is unready", left, async || (!is_ready(sidecar).await).then_some(())).await;
    for (path, status) in [("/readyz", 503), ("/health", 503), ("/report.json", 200)] {
        eventually(&format!("{path} says: {reason}"), LIMIT, async || {
            let response = sidecar.probe(path).await;
            let has_reason = response.body.to_lowercase().contains(reason);
            (response.status == status && has_reason).then_some(())
        })
        .await;
    }
    logged(core, reason).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_is_ready_if_and_only_if_a_client_is_served() {
    let log = UnreadLog::full();
    let World { mut members, relays, .. } = start(&log).await;
    let sidecars = ready_sidecars(&members).await;
    for (fault, leader, reason) in TABLE {
        eprintln!("{fault:?}, while member {leader} leads");
        until_ready(&sidecars).await;
        make_leader(&members, leader).await;
        let client = members.client(0);
        let mut events = watch_with_leader(&client).await.unwrap();
        match fault {
            Fault::Network(network) => relays.set(0, network),
            Fault::LeaderKilled => members.cores[leader].kill(),
        }
        let core = &members.cores[0];
        let deadline = Instant::now() + WITHIN;
        if let Some(reason) = reason {
            assert_unready(core, &sidecars[0], reason, deadline).await;
        }
        while reason.is_none() && Instant::now() < deadline {
            assert!(is_ready(&sidecars[0]).await || is_ready(&sidecars[2]).await);
            pause().await;
        }
        if let Fault::Network(_) = fault {
            let ended = timeout_at(deadline, events.message()).await.expect("the watch ends");
            assert_refused(ended, Code::Unavailable, "etcdserver: no leader");
            let again = watch_with_leader(&client).await;
            assert_refused(again, Code::Unavailable, "etcdserver: no leader");
            assert_eq!(http::get(&core.address(), "/readyz").await.unwrap().status, 503);
        }
        assert_eq!([is_ready(&sidecars[0]).await, serves(core).await], [reason.is_none(); 2]);
        assert_eq!(sidecars[0].probe("/liveness").await.status, 200);
        until_ready(&sidecars[2..]).await;
        assert!(serves(&members.cores[2]).await);
        relays.set(0, Network::WHOLE);
    }
}

/// Sends the request from many tasks to each member, for `METASTORE_TESTS_ROUNDS` seconds.
async fn stay_ready_under(members: &Members, request: pb::TxnRequest) {
    let sidecars = ready_sidecars(members).await;
    let mut load = JoinSet::new();
    for client in (0..3).flat_map(|index| vec![members.client(index); 300]) {
        let request = request.clone();
        load.spawn(async move {
            loop {
                if client.txn(request.clone()).await.is_err() {
                    pause().await;
                }
            }
        });
    }
    let until = Instant::now() + Duration::from_secs(rounds(12) as u64);
    while Instant::now() < until {
        for sidecar in &sidecars {
            let probe = sidecar.probe("/readiness").await;
            assert_eq!(probe.status, 200, "{}", probe.body);
        }
        pause().await;
    }
}

/// Every member must compare all keys for each transaction, so reads time out everywhere.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn overload_makes_no_member_unready() {
    let members = Members::start(3, &[]).await;
    let client = members.client(0);
    for batch in 0..400 {
        let puts = (0..100).map(|number| put(numbered("k", 100 * batch + number), "").op());
        client.txn(txn(puts)).await.unwrap();
    }
    let result = pb::compare::CompareResult::NotEqual.into();
    let all_exist = pb::Compare { range_end: "l".into(), result, ..missing("k") };
    stay_ready_under(
        &members,
        branches([(); 100].map(|()| all_exist.clone()), [put("a", "1").op()], []),
    )
    .await;
}
