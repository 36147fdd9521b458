//! Fairness when one client floods the store, with and without a rate limit.

use std::net::Ipv4Addr;
use std::time::Duration;

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::http;
use metastore_tests::client::requests::put;
use metastore_tests::member::Core;
use tokio::task::JoinSet;
use tokio::time::interval;

use crate::crowd::{Ended, client, repeat};

/// More than the queue to consensus takes.
const GREEDY: usize = 20_000;
const MODEST: u8 = 50;
const TIME: Duration = Duration::from_secs(4);
/// More than core keeps rates for, and how many of them ask at once.
const ADDRESSES: u32 = 20_000;
const AT_ONCE: u32 = 32;
/// What core may remember of them.
const MEMORY: f64 = 64e6;

/// Puts of modest clients.
async fn modest_puts(core: &Core) -> Ended {
    let modest: Vec<_> = (2..2 + MODEST).map(|last| client(core, last)).collect();
    let puts = repeat(usize::from(MODEST), TIME, |number| {
        let modest = modest[number % modest.len()].clone();
        async move { modest.put(put(format!("modest/{number}"), "1")).await }
    });
    puts.await
}

/// Puts of a greedy client with `in_flight` puts at once, and of modest clients beside it.
async fn compete(core: &Core, in_flight: usize) -> (Ended, Ended) {
    let greedy = client(core, 1);
    let puts = repeat(in_flight, TIME, |number| {
        let greedy = greedy.clone();
        async move { greedy.put(put(format!("greedy/{number}"), "1")).await }
    });
    tokio::join!(puts, modest_puts(core))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_with_endless_writes_locks_no_other_out() {
    let core = Core::start().await;
    let probes = repeat(1, TIME, |_| {
        let address = core.address();
        async move {
            assert_eq!(http::get(&address, "/livez").await?.status, 200);
            Ok(())
        }
    });
    let ((puts, others), _probes) = tokio::join!(compete(&core, GREEDY), probes);
    assert!(puts.well > 0, "{puts:?}");
    assert!(others.refused == 0 && others.well > 0, "{others:?} beside {puts:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_with_endless_revocations_locks_no_other_out_and_is_not_refused() {
    let core = Core::start().await;
    let greedy = client(&core, 1);
    let revocations = repeat(GREEDY, TIME, |_| {
        let greedy = greedy.clone();
        async move {
            let revoked = greedy.revoke(pb::LeaseRevokeRequest { id: 7 }).await.map(drop);
            // There is no such lease. A slow machine does not come to each call in time.
            let expected = ["requested lease not found", "request timed out"];
            revoked.or_else(|status| {
                let is_expected = expected.iter().any(|text| status.message().ends_with(text));
                if is_expected { Ok(()) } else { Err(status) }
            })
        }
    });
    let (revocations, others) = tokio::join!(revocations, modest_puts(&core));
    assert!(revocations.refused == 0 && revocations.well > 0, "{revocations:?}");
    assert!(others.refused == 0 && others.well > 0, "{others:?} beside {revocations:?}");
}

/// Only a busy store shows how many calls it serves in a second.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_burst_after_quiet_seconds_is_not_refused() {
    for wait in ["1s", "0"] {
        let core = Core::start_with(&[("METASTORE_RATE_LIMIT_WAIT", wait)]).await;
        let client = client(&core, 1);
        let mut times = interval(Duration::from_millis(700));
        for _ in 0..4 {
            times.tick().await;
            client.set("quiet", "1").await;
        }
        // They need three times the permits that a client may have at once.
        let ended = repeat(20, Duration::from_millis(300), |number| {
            let client = client.clone();
            async move { client.put(put(format!("burst/{number}"), "x".repeat(1 << 20))).await }
        });
        let ended = ended.await;
        assert!(ended.refused == 0 && ended.well >= 20, "{ended:?}, with a wait of {wait}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_with_thousands_of_addresses_takes_little_memory_and_locks_no_other_out() {
    let core = Core::start_with(&[("METASTORE_RATE_LIMITS", "client:all=1000")]).await;
    let address = core.address();
    let resident = async || core.metric::<f64>("process_resident_memory_bytes").await.unwrap();
    let known = client(&core, 1);
    known.set("k", "1").await;
    let before = resident().await;
    let lanes = (0..AT_ONCE).map(|lane| {
        let address = address.clone();
        async move {
            for number in (lane..ADDRESSES).step_by(AT_ONCE as usize) {
                let own = Ipv4Addr::from_bits(Ipv4Addr::new(127, 1, 0, 0).to_bits() + number);
                assert_eq!(http::get_from(own, &address, "/version").await.unwrap().status, 200);
            }
        }
    });
    lanes.collect::<JoinSet<_>>().join_all().await;
    let grown = resident().await - before;
    assert!(grown < MEMORY, "{grown} bytes");
    known.set("k", "2").await;
    client(&core, 2).set("k", "3").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_over_a_limit_for_all_clients_locks_no_other_out() {
    // 500 puts may wait: a second. The greedy client has four times as many.
    let core = Core::start_with(&[("METASTORE_RATE_LIMITS", "Put=500/500")]).await;
    // Until the limit has seen a second client, the first may fill the whole wait. How often the
    // others are refused meanwhile depends only on how fast they try again.
    compete(&core, 2000).await;
    let (puts, others) = compete(&core, 2000).await;
    assert!(puts.refused > 0 && puts.well > 0, "{puts:?}");
    assert!(others.refused * 10 < others.well, "{others:?} beside {puts:?}");
}
