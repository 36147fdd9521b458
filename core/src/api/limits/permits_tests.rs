//! Tests of `permits.rs`.

use std::net::Ipv4Addr;

use tokio::task::JoinHandle;

use super::*;
use crate::api::limits::Clients;

const SECOND: Duration = Duration::from_secs(1);

fn client(clients: &Clients, last: u8) -> Arc<Client> {
    let address = (Ipv4Addr::new(10, 0, 0, last), 1).into();
    Arc::clone(&clients.connect(address, drop).client)
}

#[tokio::test(start_paused = true)]
async fn a_client_that_comes_later_gets_a_permit() {
    let clients = Clients::default();
    let permits = Arc::new(Permits::default());
    let [greedy, modest] = [1, 2].map(|last| client(&clients, last));
    let mut held = Vec::new();
    while let Some(permit) = permits.try_take(&greedy, 0) {
        held.push(permit);
    }
    assert_eq!(held.len(), CLIENT_MAX);
    assert!(permits.try_take(&modest, 1 << 20).is_some());
    let waiting = permits.wait_or_refuse(&greedy, 0, SECOND);
    let freed = async { drop(held.pop()) };
    assert!(tokio::join!(waiting, freed).0.is_ok(), "a permit has become free");
    drop(held);
    assert!(permits.try_take(&greedy, 1 << 30).is_some(), "nothing else is in the queue");
}

#[tokio::test(start_paused = true)]
async fn free_permits_go_to_the_clients_round_robin() {
    let clients = Clients::default();
    let permits = Arc::new(Permits::default());
    let full = permits.take_unchecked(&client(&clients, 9), Lane::Small, PERMITS);
    let [one, other] = [1, 2].map(|last| client(&clients, last));
    let served = Arc::new(Mutex::new(Vec::new()));
    let calls = [&one, &one, &one, &other].map(|client| {
        let permits = Arc::clone(&permits);
        let client = Arc::clone(client);
        let served = Arc::clone(&served);
        tokio::spawn(async move {
            let permit = permits.wait_or_refuse(&client, 0, SECOND).await.unwrap();
            served.lock().push(client.name.to_string());
            permit
        })
    });
    tokio::time::sleep(SECOND / 2).await;
    drop(full);
    for call in calls {
        drop(call.await.unwrap());
    }
    assert_eq!(served.lock()[..2], ["10.0.0.1", "10.0.0.2"]);
    assert_eq!(permits.taken(Lane::Small), 0);
}

#[tokio::test(start_paused = true)]
async fn a_large_command_gets_its_permits_beside_many_small_ones() {
    let clients = Clients::default();
    let permits = Arc::new(Permits::default());
    let [busy, large] = [1, 2].map(|last| client(&clients, last));
    let mut held: VecDeque<_> = (0..100).filter_map(|_| permits.try_take(&busy, 0)).collect();
    let waiting = {
        let permits = Arc::clone(&permits);
        tokio::spawn(async move {
            permits.wait_or_refuse(&large, BYTES_MAX as usize, SECOND).await.is_ok()
        })
    };
    // The queue is never empty while the busy client gets a permit for each that it gives back.
    while !waiting.is_finished() {
        tokio::time::sleep(SECOND / 1000).await;
        held.extend(permits.try_take(&busy, 0));
        held.pop_front();
    }
    assert!(waiting.await.unwrap());
    assert!(permits.try_take(&busy, 0).is_some(), "nothing is kept any more");
}

#[tokio::test(start_paused = true)]
async fn a_client_is_not_refused_because_others_have_long_wait_lists() {
    let clients = Clients::default();
    let permits = Arc::new(Permits::default());
    let [greedy, modest, other] = [1, 2, 3].map(|last| client(&clients, last));
    permits.lanes.of(Lane::Small).throughput.store(1, Relaxed);
    let full = permits.take_unchecked(&other, Lane::Small, PERMITS);
    let wait = |client: &Arc<Client>, max_wait| {
        let permits = Arc::clone(&permits);
        let client = Arc::clone(client);
        tokio::spawn(async move { permits.wait_or_refuse(&client, 0, max_wait).await.is_ok() })
    };
    let waiting: Vec<_> = (0..100).map(|_| wait(&greedy, 200 * SECOND)).collect();
    tokio::time::sleep(SECOND).await;
    let call = wait(&modest, 2 * SECOND);
    tokio::time::sleep(SECOND).await;
    drop(full);
    assert!(call.await.unwrap());
    for call in waiting {
        assert!(call.await.unwrap());
    }
}

#[tokio::test(start_paused = true)]
async fn urgent_calls_keep_to_the_permits_of_their_client() {
    let clients = Clients::default();
    let permits = Arc::new(Permits::default());
    let [greedy, modest] = [1, 2].map(|last| client(&clients, last));
    let held: Vec<_> = std::iter::from_fn(|| permits.try_take_out_of_turn(&greedy, 0)).collect();
    assert_eq!(held.len(), CLIENT_MAX);
    assert!(permits.wait_in_list(&greedy, 0, Priority::Urgent, SECOND).await.is_none());
    assert_eq!(greedy.refused.load(Relaxed), 0);
    assert!(permits.try_take(&modest, 0).is_some());
}

#[tokio::test(start_paused = true)]
async fn an_urgent_call_goes_before_the_waiting_writes_of_its_client() {
    let clients = Clients::default();
    let permits = Arc::new(Permits::default());
    let client = client(&clients, 1);
    let mut held: Vec<_> = std::iter::from_fn(|| permits.try_take(&client, 0)).collect();
    let wait = |priority| {
        let permits = Arc::clone(&permits);
        let client = Arc::clone(&client);
        tokio::spawn(async move {
            permits.wait_in_list(&client, 0, priority, 10 * SECOND).await.expect("a permit")
        })
    };
    let writes: Vec<_> = (0..100).map(|_| wait(Priority::Normal)).collect();
    // The clock is paused, so all of them are queued before it advances.
    tokio::time::sleep(SECOND).await;
    let urgent = wait(Priority::Urgent);
    tokio::time::sleep(SECOND).await;
    held.pop();
    let _permit = urgent.await.unwrap();
    assert!(!writes.iter().any(JoinHandle::is_finished));
}

#[tokio::test(start_paused = true)]
async fn calls_that_give_up_behind_a_waiting_one_are_removed() {
    let clients = Clients::default();
    let permits = Arc::new(Permits::default());
    let client = client(&clients, 1);
    let _full = permits.take_unchecked(&client, Lane::Small, PERMITS);
    let hasty = async {
        for _ in 0..100 {
            assert!(permits.wait_in_list(&client, 0, Priority::Normal, SECOND).await.is_none());
        }
    };
    tokio::select! {
        biased;
        _ = permits.wait_in_list(&client, 0, Priority::Normal, 1000 * SECOND) => panic!("it is full"),
        () = hasty => {}
    }
    assert!(permits.waiting(Lane::Small) < 10);
}

#[tokio::test(start_paused = true)]
async fn a_call_that_gives_up_leaves_nothing_behind() {
    let clients = Clients::default();
    let permits = Arc::new(Permits::default());
    let client = client(&clients, 1);
    let full = permits.take_unchecked(&client, Lane::Small, PERMITS);
    let late = permits.wait_or_refuse(&client, 0, SECOND).await;
    assert_eq!(late.unwrap_err(), TooMany { again_after: SECOND });
    drop(full);
    assert_eq!(permits.taken(Lane::Small), 0);
    assert!(permits.try_take(&client, 0).is_some());
}

#[tokio::test(start_paused = true)]
async fn a_call_that_would_wait_too_long_is_refused_at_once() {
    let clients = Clients::default();
    let permits = Arc::new(Permits::default());
    let client = client(&clients, 1);
    permits.lanes.of(Lane::Small).throughput.store(1, Relaxed);
    let full = permits.take_unchecked(&client, Lane::Small, PERMITS);
    let waits = || {
        let permits = Arc::clone(&permits);
        let client = Arc::clone(&client);
        tokio::spawn(async move { permits.wait_or_refuse(&client, 0, 3 * SECOND).await.is_ok() })
    };
    let waiting = [waits(), waits()];
    tokio::time::sleep(SECOND / 2).await;
    let refused = permits.wait_or_refuse(&client, 0, SECOND).await.unwrap_err();
    assert_eq!(refused.again_after, SECOND, "two calls wait, and one is served in a second");
    drop(full);
    for call in waiting {
        assert!(call.await.unwrap());
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_second_in_which_calls_wait_measures_the_throughput_of_the_store() {
    let clients = Clients::default();
    let permits = Arc::new(Permits::default());
    let client = client(&clients, 1);
    let throughput = || {
        permits.measure_throughput();
        permits.lanes.of(Lane::Small).throughput.load(Relaxed)
    };
    drop(permits.try_take(&client, 0));
    assert_eq!(throughput(), 0, "a quiet second");
    let mut held: Vec<_> = std::iter::from_fn(|| permits.try_take(&client, 0)).collect();
    let waiting: Vec<_> = (0..100)
        .map(|_| {
            let permits = Arc::clone(&permits);
            let client = Arc::clone(&client);
            tokio::spawn(
                async move { permits.wait_or_refuse(&client, 0, 9 * SECOND).await.is_ok() },
            )
        })
        .collect();
    tokio::time::sleep(SECOND).await;
    assert_eq!(throughput(), 0, "the second in which the burst began");
    held.truncate(held.len() - 3);
    assert!(throughput() >= 3, "calls waited the whole second");
    drop(held);
    for call in waiting {
        assert!(call.await.unwrap());
    }
}

#[test]
fn one_slow_second_lowers_the_throughput_by_a_quarter() {
    let permits = Permits::default();
    let counts = permits.lanes.of(Lane::Large);
    let after = |served| {
        counts.served.store(served, Relaxed);
        permits.measure_throughput();
        counts.throughput.load(Relaxed)
    };
    assert_eq!([1000, 10, 900].map(after), [1000, 750, 900]);
}

const POD: usize = 10_000;

/// A call of `client` that waits, and returns its permit.
async fn queued(permits: &Arc<Permits>, client: &Arc<Client>, bytes: usize) -> JoinHandle<Permit> {
    let permits = Arc::clone(permits);
    let client = Arc::clone(client);
    let call =
        tokio::spawn(async move { permits.wait_or_refuse(&client, bytes, SECOND).await.unwrap() });
    tokio::task::yield_now().await;
    call
}

#[tokio::test(start_paused = true)]
async fn small_writes_overtake_the_large_ones_of_their_client() {
    let clients = Clients::default();
    let permits = Arc::new(Permits::default());
    let client = client(&clients, 1);
    let mut held: Vec<_> = std::iter::from_fn(|| permits.try_take(&client, POD)).collect();
    let large = queued(&permits, &client, POD).await;
    let at_once: Vec<_> = std::iter::from_fn(|| permits.try_take(&client, 700)).collect();
    assert_eq!(at_once.len(), LANE_MIN);
    let small = queued(&permits, &client, 700).await;
    held.truncate(held.len() - LANE_MIN / 2 - 1);
    let _permit = small.await.unwrap();
    assert!(!large.is_finished());
}

#[tokio::test(start_paused = true)]
async fn small_writes_do_not_starve_the_large_ones_of_their_client() {
    let clients = Clients::default();
    let permits = Arc::new(Permits::default());
    let client = client(&clients, 1);
    let _held: Vec<_> = std::iter::from_fn(|| permits.try_take(&client, 700)).collect();
    let _small = queued(&permits, &client, 700).await;
    let first = permits.try_take(&client, 1 << 20).expect("large writes hold nothing");
    let second = queued(&permits, &client, 1 << 20).await;
    assert!(!second.is_finished());
    drop(first);
    second.await.unwrap();
}

#[test]
fn large_writes_get_fewer_permits_beside_small_ones_unless_members_are_distant() {
    let clients = Clients::default();
    let permits = Arc::new(Permits::default());
    let [one, other] = [1, 2].map(|last| client(&clients, last));
    let most = || {
        let _held: Vec<_> = std::iter::from_fn(|| permits.try_take(&one, POD)).collect();
        permits.taken(Lane::Large)
    };
    assert_eq!(most(), CLIENT_MAX);
    let _small = permits.try_take(&other, 700).unwrap();
    assert_eq!(most(), LARGE_BESIDE_SMALL);
    assert!(permits.try_take(&one, 3 << 20).is_some(), "a single write may be larger");
    permits.adapt_to_latency(Duration::from_millis(48), Duration::ZERO, true, 1);
    assert_eq!(most(), CLIENT_MAX);
}

#[tokio::test(start_paused = true)]
async fn clients_take_turns_for_the_permits_that_large_writes_get_beside_small_ones() {
    let clients = Clients::default();
    let permits = Arc::new(Permits::default());
    let [greedy, modest] = [1, 2].map(|last| client(&clients, last));
    let _small = permits.try_take(&modest, 700).unwrap();
    let mut held: Vec<_> = std::iter::from_fn(|| permits.try_take(&greedy, POD)).collect();
    let first = queued(&permits, &greedy, POD).await;
    let second = queued(&permits, &greedy, POD).await;
    let later = queued(&permits, &modest, 50 * POD).await;
    let _small_too = queued(&permits, &greedy, 700).await.await.unwrap();
    held.truncate(held.len() - 2);
    let _permits = (first.await.unwrap(), later.await.unwrap());
    assert!(!second.is_finished());
}

#[test]
fn a_large_member_with_distant_peers_has_more_permits() {
    let clients = Clients::default();
    let permits = Arc::new(Permits::default());
    let client = client(&clients, 1);
    let most = |scale_max| {
        permits.adapt_to_latency(Duration::from_millis(48), Duration::ZERO, true, scale_max);
        std::iter::from_fn(|| permits.try_take(&client, 0)).collect::<Vec<_>>().len()
    };
    assert_eq!([most(8), most(1)], [8 * CLIENT_MAX, CLIENT_MAX]);
}

#[test]
fn the_limit_of_large_writes_follows_only_syncs_that_they_have_not_slowed_down() {
    let clients = Clients::default();
    let permits = Arc::new(Permits::default());
    let [one, other] = [1, 2].map(|last| client(&clients, last));
    let _small = permits.try_take(&other, 700).unwrap();
    let mut held = Vec::new();
    let mut most_after = |sync_ms| {
        permits.adapt_to_latency(Duration::ZERO, Duration::from_millis(sync_ms), true, 1);
        held.extend(std::iter::from_fn(|| permits.try_take(&one, POD)));
        permits.taken(Lane::Large)
    };
    // 2 MB take 20 ms, and 5 MB take 50 ms.
    let [fast, busy, slow, busier, slower] = [2, 20, 40, 60, 200].map(&mut most_after);
    assert_eq!([fast, busy], [LARGE_BESIDE_SMALL; 2]);
    assert!(busy < slow && slow == busier && busier < slower, "{slow} {busier} {slower}");
}
