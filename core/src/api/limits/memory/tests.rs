//! The rules of the budget, without load.

use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use tokio::time::{Instant, sleep};

use super::queue::Queue;
use super::*;

const MIB: usize = 1 << 20;
/// The budget of a member with 512 MiB, and its limit for responses while nothing else is held.
const TOTAL: usize = 320 * MIB;
const RESPONSES: usize = 48 * MIB;
const MESSAGES: [MemoryKind; 6] = [
    MemoryKind::OutputBuffers,
    MemoryKind::EarlyRequestBytes,
    MemoryKind::Http1ReceiveBuffers,
    MemoryKind::Requests,
    MemoryKind::Responses,
    MemoryKind::Events,
];

fn client() -> Arc<Holdings> {
    Arc::default()
}

/// Grows the share until it is refused.
fn filled(mut share: Share) -> Share {
    while share.grow(MIB / 16) {}
    share
}

#[test]
fn all_kinds_together_stay_within_the_budget() {
    for connections in [0, 100 * MIB, 280 * MIB] {
        let budget = Budget::new(TOTAL);
        let _open =
            budget.common_share(MemoryKind::Connections).try_with_bytes(connections).unwrap();
        let _long = MESSAGES.map(|kind| filled(budget.common_share(kind)));
        let _small = MESSAGES.map(|kind| filled(budget.common_share(kind).for_message(1)));
        let _calls =
            [MemoryKind::Streams, MemoryKind::Calls].map(|kind| filled(budget.common_share(kind)));
        assert!(!budget.is_overdrawn(), "{budget:?}");
    }
}

#[test]
fn long_lived_holders_leave_memory_for_calls_and_each_kind_of_message() {
    let budget = Budget::new(TOTAL);
    let streams = filled(budget.common_share(MemoryKind::Streams));
    assert_eq!(streams.bytes(), 280 * MIB);
    assert!(!budget.common_share(MemoryKind::Connections).grow(1));
    let calls = filled(budget.common_share(MemoryKind::Calls));
    assert_eq!(calls.bytes(), 20 * MIB);
    let messages = MESSAGES.map(|kind| filled(budget.common_share(kind)));
    assert!(messages.iter().all(|share| share.bytes() > MIB));
    assert!(calls.empty_like().grow_essential(CALL_BYTES));
    assert!(!calls.empty_like().grow_essential(21 * MIB));
}

#[test]
fn on_a_large_machine_the_cap_of_events_grows_with_the_streams() {
    for (streams, events) in [(0, 64 * MIB), (50 * MIB, 164 * MIB)] {
        let open = Budget::new(4096 * MIB)
            .common_share(MemoryKind::Streams)
            .try_with_bytes(streams)
            .unwrap();
        assert_eq!(filled(open.of_kind(MemoryKind::Events)).bytes(), events);
    }
}

#[test]
fn a_client_gets_half_and_leaves_memory_for_others() {
    let budget = Budget::new(TOTAL);
    for (kind, limit) in [(MemoryKind::Responses, RESPONSES), (MemoryKind::Streams, 280 * MIB)] {
        let shares = [(); 2].map(|()| filled(budget.share(kind, &client())));
        assert_eq!(shares.each_ref().map(Share::bytes), [limit / 2, limit / 4]);
    }
    assert_eq!(MemoryKind::ALL.map(|kind| budget.used(kind)), [0; MemoryKind::ALL.len()]);
}

#[test]
fn a_message_beyond_the_limit_is_admitted_and_leaves_the_reserve_for_small_ones() {
    let huge = Budget::new(TOTAL)
        .share(MemoryKind::Responses, &client())
        .try_with_bytes(2 * RESPONSES)
        .unwrap();
    assert!(!huge.for_message(SMALL_MESSAGE_BYTES + 1).grow(1));
    assert_eq!(filled(huge.for_message(SMALL_MESSAGE_BYTES)).bytes(), RESPONSES / 8);
}

#[test]
fn shared_bytes_count_once_until_their_last_slice_is_dropped() {
    let budget = Budget::new(TOTAL);
    let mut slices = vec![
        budget
            .common_share(MemoryKind::Events)
            .try_with_bytes(100)
            .unwrap()
            .attach([0; 100])
            .slice(..1);
        9
    ];
    while !slices.is_empty() {
        assert_eq!(budget.used(MemoryKind::Events), 100);
        slices.pop();
    }
    assert_eq!(budget.used(MemoryKind::Events), 0);
}

#[test]
fn a_continuing_call_comes_first_and_then_the_oldest_and_the_newest_alternate() {
    let mut queue = Queue::default();
    (1..=5).for_each(|number| _ = queue.push(Turn::Begins, number));
    queue.push(Turn::Continues, 6);
    let order: Vec<_> = std::iter::from_fn(|| queue.pop(|number| *number != 2)).collect();
    assert_eq!(order, [6, 1, 5, 3, 4]);
}

#[tokio::test(start_paused = true)]
async fn freed_memory_goes_to_a_waiting_call_and_a_cancelled_one_keeps_none() {
    let budget = Budget::new(TOTAL);
    let mut all = filled(budget.common_share(MemoryKind::Responses));
    let mut waits = [(); 3].map(|()| Box::pin(all.empty_like().wait_for(MIB, Turn::Begins)));
    assert!(waits.iter_mut().all(|wait| wait.now_or_never().is_none()));
    all.resize(RESPONSES - MIB);
    assert!(!all.grow(1), "the call that has freed it does not take it again");
    let [granted, last, waiting] = waits;
    drop((waiting, granted));
    assert_eq!(last.await.unwrap().bytes(), MIB);
    assert_eq!(
        (budget.used(MemoryKind::Responses), budget.waiting(MemoryKind::Responses)),
        (all.bytes(), 0)
    );
}

#[tokio::test(start_paused = true)]
async fn a_wait_ends_after_two_minutes_and_needs_only_the_memory_that_blocks_it() {
    let budget = Budget::new(TOTAL);
    let greedy = client();
    let other = client();
    let held = filled(budget.share(MemoryKind::Responses, &greedy));
    assert!(!budget.needs_memory_of(&greedy, true), "no call waits");
    let began = Instant::now();
    let (granted, needed) = tokio::join!(held.empty_like().wait_for(MIB, Turn::Begins), async {
        sleep(Duration::from_secs(30)).await;
        [&greedy, &other].map(|client| budget.needs_memory_of(client, true))
    });
    assert!(granted.is_none());
    assert_eq!((began.elapsed().as_secs(), needed), (120, [true, false]));
}

#[tokio::test(start_paused = true)]
async fn a_watch_waits_for_memory_without_a_timeout() {
    let held = filled(Budget::new(TOTAL).common_share(MemoryKind::Events));
    let wait = held.empty_like().for_watch().wait_for(MIB, Turn::Begins);
    let (granted, ()) = tokio::join!(wait, async {
        sleep(Duration::from_secs(3600)).await;
        drop(held);
    });
    assert_eq!(granted.unwrap().bytes(), MIB);
}

#[tokio::test(start_paused = true)]
async fn only_a_client_with_a_watch_is_reset_for_events() {
    let budget = Budget::new(TOTAL);
    let held = filled(budget.common_share(MemoryKind::Events));
    assert!(held.empty_like().wait_for(MIB, Turn::Begins).now_or_never().is_none());
    let needed = [true, false].map(|has_watch| budget.needs_memory_of(&client(), has_watch));
    assert_eq!(needed, [true, false]);
}

#[tokio::test(start_paused = true)]
async fn a_delay_of_core_does_not_count_as_a_stall_of_its_client() {
    for (delay, expected) in [(0, 5), (20, 24)] {
        let mut timer = StallTimer::default();
        let began = Instant::now();
        let mut stall = poll_fn(|cx| timer.poll(cx, |stalled| stalled >= STALL_TIMEOUT));
        assert!((&mut stall).now_or_never().is_none());
        sleep(Duration::from_secs(delay)).await;
        stall.await;
        assert_eq!(began.elapsed().as_secs(), expected);
    }
}

#[test]
fn connections_beyond_a_quarter_of_the_budget_depend_on_free_memory() {
    let budget = Budget::new(TOTAL);
    let mut connections =
        budget.common_share(MemoryKind::Connections).try_with_bytes(80 * MIB).unwrap();
    assert_eq!(budget.overcommit(|| 0), Overcommit::None);
    assert!(connections.grow(1));
    assert_eq!(budget.overcommit(|| 0), Overcommit::Excess(1));
    assert!(connections.grow(80 * MIB));
    assert_eq!(
        [129, 128, 120, 113].map(|free| budget.overcommit(|| free * MIB)),
        [Overcommit::Fits, Overcommit::Full, Overcommit::Full, Overcommit::Excess(128)]
    );
}
