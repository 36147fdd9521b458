//! What an operator writes in METASTORE_RATE_LIMITS, as clients notice it.

use std::time::Duration;

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::http;
use metastore_tests::client::requests::{Operation, key, put, txn, watch, watch_create};
use metastore_tests::client::watching::Watching;
use metastore_tests::cluster::{LIMIT, Members, launch, list};
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;
use tokio::time::Instant;
use tonic::Code;

use crate::crowd::{client, repeat};

const RULES: &str = "METASTORE_RATE_LIMITS";
const TRIAL: &str = "METASTORE_RATE_LIMITS_TRIAL";
const WAIT: &str = "METASTORE_RATE_LIMIT_WAIT";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_over_a_limit_wait_and_none_fails() {
    let core = Core::start_with(&[(RULES, "Put=200/100")]).await;
    let writer = client(&core, 1);
    let reader = client(&core, 2);
    let time = Duration::from_secs(3);
    let puts = repeat(50, time, |number| {
        let writer = writer.clone();
        async move { writer.put(put(number.to_string(), "1")).await }
    });
    let reads = repeat(1, time, |_| {
        let reader = reader.clone();
        async move { reader.range(key("0")).await }
    });
    let (puts, reads) = tokio::join!(puts, reads);
    assert_eq!(puts.refused, 0);
    // A busy machine serves fewer.
    assert!((101..=780).contains(&puts.well), "a burst of 100, and 200 a second: {puts:?}");
    assert_eq!(reads.refused, 0, "reads are not limited");
}

#[tokio::test]
async fn a_refused_call_is_told_when_to_try_again() {
    let core = Core::start_with(&[(RULES, "client:write=1/1,all=1/3"), (WAIT, "0")]).await;
    let [greedy, modest] = [1, 2].map(|last| client(&core, last));
    greedy.put(put("a", "1")).await.unwrap();
    let refused = greedy.put(put("a", "2")).await.unwrap_err();
    let expected = (Code::ResourceExhausted, "etcdserver: too many requests");
    assert_eq!((refused.code(), refused.message()), expected);
    let after = refused.metadata().get("grpc-retry-pushback-ms").unwrap().to_str().unwrap();
    assert!((1..=1000).contains(&after.parse::<u64>().unwrap()), "{after}");
    // What the rule for each client has refused has taken nothing of the one for all.
    modest.put(put("b", "1")).await.unwrap();
    modest.txn(txn([key("b").op()])).await.expect("a transaction that only reads is no write");
    let refused = http::get(&core.address(), "/metrics").await.unwrap();
    assert!(refused.status == 429 && refused.head.contains("retry-after: 1"), "{refused:?}");
    assert_eq!(http::get(&core.address(), "/health").await.unwrap().status, 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_is_limited_only_where_its_client_is_connected() {
    let list = list(3);
    let rule = [(RULES, "Put=1/1"), (WAIT, "0")];
    let start = |index: usize| launch(&list, index, if index == 0 { &rule } else { &[] });
    let cores = (0..3).map(start).collect();
    let mut members = Members { list, cores };
    members.ready().await;
    let [limited, free] = [0, 1].map(|index| members.client(index));
    let status = limited.status(pb::StatusRequest {}).await.unwrap();
    let request = pb::MoveLeaderRequest { target_id: status.header.unwrap().member_id };
    eventually("the member with the rule leads", LIMIT, async || {
        let leader = members.leader().await;
        if leader != 0 {
            // Another election may be faster.
            members.client(leader).move_leader(request).await.ok();
        }
        (leader == 0).then_some(())
    })
    .await;
    eventually("the leader limits its own clients", LIMIT, async || {
        let refused = limited.put(put("a", "1")).await.err()?;
        (refused.code() == Code::ResourceExhausted).then_some(())
    })
    .await;
    for _ in 0..20 {
        free.put(put("a", "2")).await.expect("the leader limits no client of a follower");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_limit_ends_a_lease_or_a_watch() {
    let core = Core::start_with(&[(RULES, "lease=1,write=1/20,watch=50/1")]).await;
    let client = client(&core, 1);
    let [kept, revoked] = [1, 2].map(|id| client.grant(pb::LeaseGrantRequest { ttl: 5, id }));
    let kept = kept.await.unwrap().id;
    let revoked = revoked.await.unwrap().id;
    let renewed = client.keep_alive(&vec![kept; 1000]).await.unwrap();
    assert!(renewed.iter().all(|response| response.ttl == 5), "keep-alives are never limited");
    client.revoke(pb::LeaseRevokeRequest { id: revoked }).await.unwrap();
    let since = Instant::now();
    let create = || watch_create(pb::WatchCreateRequest { key: "w".into(), ..Default::default() });
    let mut watching = Watching::open(&client, (0..100).map(|_| create())).await.unwrap();
    for _ in 0..100 {
        assert!(watching.next().await.created);
    }
    let took = since.elapsed();
    assert!(took >= Duration::from_millis(1_900), "100 watchers at 50 a second: {took:?}");
    client.put(put("w", "1")).await.unwrap();
    for _ in 0..100 {
        assert_eq!(watching.next().await.events.len(), 1);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_watchers_of_one_stream_do_not_delay_those_of_another() {
    let core = Core::start_with(&[(RULES, "watch=20/1")]).await;
    let [crowd, modest] = [1, 2].map(|last| client(&core, last));
    let create = || pb::WatchCreateRequest { key: "w".into(), ..Default::default() };
    let creates = (0..1000).map(|_| watch_create(create()));
    let mut crowd = Watching::open(&crowd, creates).await.unwrap();
    for _ in 0..2 {
        assert!(crowd.next().await.created);
    }
    // Behind the crowd it would wait 50 s, and time out.
    Watching::one(&modest, create()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_watchers_that_wait_hold_up_no_other_request_of_their_stream() {
    const LAST: i64 = 20_000;
    let core = Core::start_with(&[(RULES, "watch=1/1")]).await;
    let create = |watch_id| pb::WatchCreateRequest { watch_id, ..watch("w") };
    let client = client(&core, 1);
    let mut watching = Watching::one(&client, create(1)).await;
    for watch_id in 2..=LAST {
        watching.create(create(watch_id)).await;
    }
    watching.ask_progress().await;
    watching.cancel(LAST).await;
    let since = Instant::now();
    let mut has_progress = false;
    let mut is_cancelled = false;
    while !(has_progress && is_cancelled) {
        let response = watching.next().await;
        has_progress |= response.watch_id == -1 && !response.created;
        is_cancelled |= response.watch_id == LAST && response.canceled;
        // Behind the new watchers they would wait for hours.
        assert!(since.elapsed() < LIMIT, "progress {has_progress}, cancel {is_cancelled}");
    }
}

#[tokio::test]
async fn a_refused_client_is_named_in_the_log_although_it_connects_for_each_call() {
    let core = Core::start_with(&[(RULES, "Put=1/1"), (WAIT, "0")]).await;
    eventually("the log names the client", Duration::from_secs(15), async || {
        client(&core, 7).put(put("a", "1")).await.ok();
        let log = core.output();
        let is_named = |line: &str| line.contains("were refused") && line.contains("127.0.0.7");
        log.lines().any(is_named).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_trial_counts_what_the_same_limit_refuses() {
    let rule = "Put=10/5";
    let mut counted = Vec::new();
    for name in [RULES, TRIAL] {
        let core = Core::start_with(&[(name, rule), (WAIT, "0")]).await;
        let writer = client(&core, 1);
        let puts = repeat(1, Duration::from_secs(2), |_| {
            let writer = writer.clone();
            async move {
                // About the same load in both runs, whatever a response takes.
                tokio::time::sleep(Duration::from_millis(20)).await;
                writer.put(put("a", "1")).await
            }
        });
        let puts = puts.await;
        let metrics = http::get(&core.address(), "/metrics").await.unwrap().body;
        let label = format!("outcome=\"refused\",rule=\"{rule}\",trial=\"{}\"", name == TRIAL);
        let line = metrics.lines().find(|line| line.contains(&label)).expect("the rule's metric");
        let refused: usize = line.rsplit(' ').next().unwrap().parse().unwrap();
        if name == RULES {
            assert_eq!(refused, puts.refused);
        } else {
            assert_eq!(puts.refused, 0, "a trial refuses nothing");
        }
        counted.push((refused, puts.well + puts.refused));
    }
    // A busy machine makes fewer calls. Those that the limit lets through are as many.
    let [(real, calls), (tried, tried_calls)] = counted[..] else { panic!("two runs") };
    let difference = (calls - real).abs_diff(tried_calls - tried);
    assert!(real > 0 && difference <= 4, "{counted:?}");
}
