//! Permits for the slots of the proposal queue, shared fairly among clients.
//!
//! A client gets another permit only while it holds fewer permits than are free, and at most 1,000
//! of the 5,000. So a client that comes later gets a permit at once, and its write is not behind
//! thousands of others. Calls that get no permit join their client's wait list. Free permits go to
//! the clients round-robin.
//!
//! Revocations of leases, compactions and alarms are urgent. They obey their client's limit of
//! permits too, but they go to the front of its wait list, and are not refused because that is
//! long.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::admission::{TooMany, Waiting};
use super::clients::Client;
use crate::replica::inbox::{BYTES_MAX, INPUTS_MAX};

/// One for each command that fits into the proposal queue.
const PERMITS: usize = INPUTS_MAX;
/// The most permits of one client. More writes in one group commit would not raise the throughput.
const CLIENT_MAX: usize = PERMITS / 5;
/// A large command takes one more permit for each part of this size. So all commands together never
/// exceed the bytes of the queue.
const PERMIT_BYTES: usize = BYTES_MAX as usize / PERMITS;
/// The most wait lists that are checked when a permit becomes free.
const LISTS_CHECKED_MAX: usize = 8;

/// The permits that are taken, and the calls that wait for one.
#[derive(Debug, Default)]
pub struct Permits {
    taken: AtomicUsize,
    /// Calls in all wait lists.
    waiting: AtomicUsize,
    /// Freed permits are reserved for the first waiting call. Otherwise small commands, which need
    /// a single permit each, would starve a large command.
    is_kept: AtomicBool,
    /// Calls that got a permit in this second.
    served: AtomicUsize,
    /// A call got its permit without waiting in this second, so the store could have served more.
    had_space: AtomicBool,
    /// The calls that the store serves in a second; 0: not known.
    throughput: AtomicUsize,
    lists: Mutex<VecDeque<WaitList>>,
}

/// The calls of one client that wait for a permit.
#[derive(Debug)]
struct WaitList {
    client: Arc<Client>,
    /// Urgent calls are served before `others`.
    urgent: Calls,
    others: Calls,
}

/// Calls in their order, with the number of permits that each needs.
type Calls = VecDeque<(usize, oneshot::Sender<Permit>)>;

impl WaitList {
    fn new(client: &Arc<Client>) -> Self {
        Self { client: Arc::clone(client), urgent: Calls::new(), others: Calls::new() }
    }

    fn len(&self) -> usize {
        self.urgent.len() + self.others.len()
    }

    /// The queue that is served next: `urgent`, or `others` if no urgent call waits.
    fn first(&mut self) -> &mut Calls {
        if self.urgent.is_empty() { &mut self.others } else { &mut self.urgent }
    }

    /// Removes abandoned calls from the front of the list, or from the whole list if more than half
    /// of its calls are abandoned. Returns the number removed.
    fn skip_gone(&mut self) -> usize {
        let before = self.len();
        let are_most = before > 2 * self.client.waiting_for_permit.load(Ordering::Relaxed);
        for calls in [&mut self.urgent, &mut self.others] {
            if are_most {
                calls.retain(|(_, call)| !call.is_closed());
            } else {
                let gone = calls.iter().take_while(|(_, call)| call.is_closed()).count();
                calls.drain(..gone);
            }
        }
        before - self.len()
    }
}

/// The permits of one command. They are free again when this is dropped.
#[derive(Debug)]
pub struct Permit {
    permits: Arc<Permits>,
    client: Arc<Client>,
    count: usize,
}

impl Permits {
    /// Takes a permit for a command that has this number of bytes, if the client may have one now.
    /// A call does not overtake the waiting calls of its client.
    pub fn take(self: &Arc<Self>, client: &Arc<Client>, bytes: usize) -> Option<Permit> {
        let is_next = client.waiting_for_permit.load(Ordering::Relaxed) == 0;
        is_next.then(|| self.take_urgent(client, bytes)).flatten()
    }

    /// Like [`Self::take`], but an urgent call may overtake the waiting calls of its client.
    pub fn take_urgent(self: &Arc<Self>, client: &Arc<Client>, bytes: usize) -> Option<Permit> {
        if self.is_kept.load(Ordering::Relaxed) {
            return None;
        }
        let permit = self.try_take(client, count(bytes))?;
        if self.waiting.load(Ordering::Relaxed) == 0 {
            self.had_space.store(true, Ordering::Relaxed);
        }
        Some(permit)
    }

    /// Waits for a permit. A call that would wait too long is refused at once.
    pub async fn wait(
        self: &Arc<Self>,
        client: &Arc<Client>,
        bytes: usize,
        max_wait: Duration,
    ) -> Result<Permit, TooMany> {
        let expected = self.expected(client);
        if expected > max_wait {
            client.refused.fetch_add(1, Ordering::Relaxed);
            return Err(TooMany { again_after: expected - max_wait });
        }
        self.acquire(client, bytes, false, max_wait).await.ok_or_else(|| {
            client.refused.fetch_add(1, Ordering::Relaxed);
            TooMany { again_after: max_wait }
        })
    }

    /// Waits for a permit, and returns `None` if there is none within this time.
    pub async fn acquire(
        self: &Arc<Self>,
        client: &Arc<Client>,
        bytes: usize,
        is_urgent: bool,
        max_wait: Duration,
    ) -> Option<Permit> {
        let (sender, permit) = oneshot::channel();
        let _waiting = Waiting::for_permit(client);
        self.add(client, is_urgent, (count(bytes), sender));
        // A permit may have become free before the call was queued.
        self.grant_to_waiting();
        timeout(max_wait, permit).await.ok().and_then(Result::ok)
    }

    /// Measures how many calls the store serves per second. After a second with spare capacity, the
    /// throughput counts as unknown. To be called each second.
    pub fn count_second(&self) {
        let served = self.served.swap(0, Ordering::Relaxed);
        let had_space = self.had_space.swap(false, Ordering::Relaxed);
        self.throughput.store(if had_space { 0 } else { served }, Ordering::Relaxed);
    }

    /// How long a call will probably wait. A call that gives up after a second of waiting has only
    /// cost time, so it is better refused at once.
    fn expected(&self, client: &Client) -> Duration {
        // In each round, one call of each client gets its permit. The call needs a round for
        // each waiting call of its client, and one for itself.
        let rounds = 1 + client.waiting_for_permit.load(Ordering::Relaxed);
        let calls_ahead = rounds * self.lists.lock().len();
        let waiting = self.waiting.load(Ordering::Relaxed).min(calls_ahead) as f64;
        match self.throughput.load(Ordering::Relaxed) {
            // The throughput is not known, or the disk has stalled.
            0 => Duration::ZERO,
            throughput => Duration::from_secs_f64(waiting / throughput as f64),
        }
    }

    fn hold(self: &Arc<Self>, client: &Arc<Client>, count: usize) -> Permit {
        self.taken.fetch_add(count, Ordering::Relaxed);
        client.permits.fetch_add(count, Ordering::Relaxed);
        Permit { permits: Arc::clone(self), client: Arc::clone(client), count }
    }

    fn try_take(self: &Arc<Self>, client: &Arc<Client>, count: usize) -> Option<Permit> {
        let permit = self.hold(client, count);
        let (taken, held) =
            (self.taken.load(Ordering::Relaxed), client.permits.load(Ordering::Relaxed));
        // A command may be so large that it fits only into an empty queue.
        let fits = held <= PERMITS.saturating_sub(taken).min(CLIENT_MAX) || taken == count;
        if fits {
            self.served.fetch_add(1, Ordering::Relaxed);
            return Some(permit);
        }
        permit.undo();
        None
    }

    fn add(&self, client: &Arc<Client>, is_urgent: bool, call: (usize, oneshot::Sender<Permit>)) {
        let mut lists = self.lists.lock();
        self.waiting.fetch_add(1, Ordering::Relaxed);
        let known = lists.iter().position(|list| Arc::ptr_eq(&list.client, client));
        let at = known.unwrap_or_else(|| {
            lists.push_back(WaitList::new(client));
            lists.len() - 1
        });
        if let Some(list) = lists.get_mut(at) {
            self.waiting.fetch_sub(list.skip_gone(), Ordering::Relaxed);
            let calls = if is_urgent { &mut list.urgent } else { &mut list.others };
            calls.push_back(call);
        }
    }

    /// Gives permits to calls that wait, one client after the other.
    fn grant_to_waiting(self: &Arc<Self>) {
        if self.waiting.load(Ordering::Relaxed) == 0 {
            return;
        }
        let mut unwanted = Vec::new();
        let mut lists = self.lists.lock();
        let mut is_kept = false;
        for _ in 0..LISTS_CHECKED_MAX {
            let Some(mut list) = lists.pop_front() else { break };
            self.waiting.fetch_sub(list.skip_gone(), Ordering::Relaxed);
            let Some(count) = list.first().front().map(|(count, _)| *count) else { continue };
            if let Some(permit) = self.try_take(&list.client, count) {
                if let Some((_, call)) = list.first().pop_front() {
                    self.waiting.fetch_sub(1, Ordering::Relaxed);
                    // The call may have given up a moment ago.
                    unwanted.extend(call.send(permit).err());
                }
            } else if list.client.permits.load(Ordering::Relaxed) == 0 {
                lists.push_front(list);
                is_kept = true;
                break;
            }
            if !list.first().is_empty() {
                lists.push_back(list);
            }
        }
        self.is_kept.store(is_kept, Ordering::Relaxed);
        drop(lists);
        // After the unlock: dropping a permit calls `grant_to_waiting`, which locks `lists`.
        drop(unwanted);
    }
}

fn count(bytes: usize) -> usize {
    1 + bytes / PERMIT_BYTES
}

impl Permit {
    /// Frees the permits without handing them to waiting calls.
    fn undo(mut self) {
        self.free();
    }

    fn free(&mut self) {
        let count = std::mem::take(&mut self.count);
        self.permits.taken.fetch_sub(count, Ordering::Relaxed);
        self.client.permits.fetch_sub(count, Ordering::Relaxed);
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        if self.count > 0 {
            self.free();
            self.permits.grant_to_waiting();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::api::limits::Clients;

    const SECOND: Duration = Duration::from_secs(1);

    fn client(clients: &Clients, last: u8) -> Arc<Client> {
        let address = (Ipv4Addr::new(10, 0, 0, last), 1).into();
        Arc::clone(&clients.connect(address, drop).client)
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_comes_later_gets_a_permit() {
        let (clients, permits) = (Clients::default(), Arc::new(Permits::default()));
        let [greedy, modest] = [1, 2].map(|last| client(&clients, last));
        let mut held = Vec::new();
        while let Some(permit) = permits.take(&greedy, 0) {
            held.push(permit);
        }
        assert_eq!(held.len(), CLIENT_MAX);
        assert!(permits.take(&modest, 1 << 20).is_some());
        let waiting = permits.wait(&greedy, 0, SECOND);
        let freed = async { drop(held.pop()) };
        assert!(tokio::join!(waiting, freed).0.is_ok(), "a permit has become free");
        drop(held);
        assert!(permits.take(&greedy, 1 << 30).is_some(), "nothing else is in the queue");
    }

    #[tokio::test(start_paused = true)]
    async fn free_permits_go_to_the_clients_round_robin() {
        let (clients, permits) = (Clients::default(), Arc::new(Permits::default()));
        let full = permits.hold(&client(&clients, 9), PERMITS);
        let [one, other] = [1, 2].map(|last| client(&clients, last));
        let served = Arc::new(Mutex::new(Vec::new()));
        let calls = [&one, &one, &one, &other].map(|client| {
            let (permits, client, served) =
                (Arc::clone(&permits), Arc::clone(client), Arc::clone(&served));
            tokio::spawn(async move {
                let permit = permits.wait(&client, 0, SECOND).await.unwrap();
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
        assert_eq!(permits.taken.load(Ordering::Relaxed), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_command_gets_its_permits_beside_many_small_ones() {
        let (clients, permits) = (Clients::default(), Arc::new(Permits::default()));
        let [busy, large] = [1, 2].map(|last| client(&clients, last));
        let mut held: VecDeque<_> = (0..100).filter_map(|_| permits.take(&busy, 0)).collect();
        let waiting = {
            let permits = Arc::clone(&permits);
            tokio::spawn(
                async move { permits.wait(&large, BYTES_MAX as usize, SECOND).await.is_ok() },
            )
        };
        // The queue is never empty while the busy client gets a permit for each that it gives back.
        while !waiting.is_finished() {
            tokio::time::sleep(SECOND / 1000).await;
            held.extend(permits.take(&busy, 0));
            held.pop_front();
        }
        assert!(waiting.await.unwrap());
        assert!(permits.take(&busy, 0).is_some(), "nothing is kept any more");
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_is_not_refused_because_others_have_long_wait_lists() {
        let (clients, permits) = (Clients::default(), Arc::new(Permits::default()));
        let [greedy, modest, other] = [1, 2, 3].map(|last| client(&clients, last));
        permits.throughput.store(1, Ordering::Relaxed);
        let full = permits.hold(&other, PERMITS);
        let wait = |client: &Arc<Client>, max_wait| {
            let (permits, client) = (Arc::clone(&permits), Arc::clone(client));
            tokio::spawn(async move { permits.wait(&client, 0, max_wait).await.is_ok() })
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
        let (clients, permits) = (Clients::default(), Arc::new(Permits::default()));
        let [greedy, modest] = [1, 2].map(|last| client(&clients, last));
        let held: Vec<_> = std::iter::from_fn(|| permits.take_urgent(&greedy, 0)).collect();
        assert_eq!(held.len(), CLIENT_MAX);
        assert!(permits.acquire(&greedy, 0, true, SECOND).await.is_none());
        assert_eq!(greedy.refused.load(Ordering::Relaxed), 0);
        assert!(permits.take(&modest, 0).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn an_urgent_call_goes_before_the_waiting_writes_of_its_client() {
        let (clients, permits) = (Clients::default(), Arc::new(Permits::default()));
        let client = client(&clients, 1);
        let mut held: Vec<_> = std::iter::from_fn(|| permits.take(&client, 0)).collect();
        let wait = |is_urgent| {
            let (permits, client) = (Arc::clone(&permits), Arc::clone(&client));
            tokio::spawn(async move {
                permits.acquire(&client, 0, is_urgent, 10 * SECOND).await.expect("a permit")
            })
        };
        let writes: Vec<_> = (0..100).map(|_| wait(false)).collect();
        // The clock is paused, so all of them are queued before it advances.
        tokio::time::sleep(SECOND).await;
        let urgent = wait(true);
        tokio::time::sleep(SECOND).await;
        held.pop();
        let _permit = urgent.await.unwrap();
        assert!(!writes.iter().any(tokio::task::JoinHandle::is_finished));
    }

    #[tokio::test(start_paused = true)]
    async fn calls_that_give_up_behind_a_waiting_one_are_removed() {
        let (clients, permits) = (Clients::default(), Arc::new(Permits::default()));
        let client = client(&clients, 1);
        let _full = permits.hold(&client, PERMITS);
        let hasty = async {
            for _ in 0..100 {
                assert!(permits.acquire(&client, 0, false, SECOND).await.is_none());
            }
        };
        tokio::select! {
            biased;
            _ = permits.acquire(&client, 0, false, 1000 * SECOND) => panic!("it is full"),
            () = hasty => {}
        }
        assert!(permits.waiting.load(Ordering::Relaxed) < 10);
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_that_gives_up_leaves_nothing_behind() {
        let (clients, permits) = (Clients::default(), Arc::new(Permits::default()));
        let client = client(&clients, 1);
        let full = permits.hold(&client, PERMITS);
        let late = permits.wait(&client, 0, SECOND).await;
        assert_eq!(late.unwrap_err(), TooMany { again_after: SECOND });
        drop(full);
        assert_eq!(permits.taken.load(Ordering::Relaxed), 0);
        assert!(permits.take(&client, 0).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_that_would_wait_too_long_is_refused_at_once() {
        let (clients, permits) = (Clients::default(), Arc::new(Permits::default()));
        let client = client(&clients, 1);
        permits.throughput.store(1, Ordering::Relaxed);
        let full = permits.hold(&client, PERMITS);
        let waits = || {
            let (permits, client) = (Arc::clone(&permits), Arc::clone(&client));
            tokio::spawn(async move { permits.wait(&client, 0, 3 * SECOND).await.is_ok() })
        };
        let waiting = [waits(), waits()];
        tokio::time::sleep(SECOND / 2).await;
        let refused = permits.wait(&client, 0, SECOND).await.unwrap_err();
        assert_eq!(refused.again_after, SECOND, "two calls wait, and one is served in a second");
        drop(full);
        for call in waiting {
            assert!(call.await.unwrap());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_second_in_which_calls_wait_measures_the_throughput_of_the_store() {
        let (clients, permits) = (Clients::default(), Arc::new(Permits::default()));
        let client = client(&clients, 1);
        let throughput = || {
            permits.count_second();
            permits.throughput.load(Ordering::Relaxed)
        };
        drop(permits.take(&client, 0));
        assert_eq!(throughput(), 0, "a quiet second");
        let mut held: Vec<_> = std::iter::from_fn(|| permits.take(&client, 0)).collect();
        let waiting: Vec<_> = (0..100)
            .map(|_| {
                let (permits, client) = (Arc::clone(&permits), Arc::clone(&client));
                tokio::spawn(async move { permits.wait(&client, 0, 9 * SECOND).await.is_ok() })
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
}
