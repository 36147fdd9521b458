//! Permits for the slots of the proposal queue, shared fairly among clients, and between small and
//! large writes.
//!
//! A client gets another permit only while it holds fewer permits than are free, and at most a
//! fifth of all. So a client that comes later gets a permit at once, and its write is not behind
//! thousands of others. Calls that get no permit join their client's wait list. Free permits go to
//! the clients round-robin.
//!
//! Small and large writes wait in separate lanes. The small ones are served first. Each lane gets a
//! few permits in any case, so neither starves. While small writes are in the proposal queue, large
//! writes get only a small part of the permits.
//!
//! Revocations of leases, compactions and alarms are urgent. They obey their client's limit of
//! permits too, but they go to the front of its wait list, and are not refused in advance when
//! that list is long.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicUsize, fence};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::admission::{TooMany, Waiting};
use super::capacity::{
    LANE_MIN, LARGE_BESIDE_SMALL, large_beside_small, scale, sync_without_bytes,
};
use super::clients::Client;
use super::lanes::{ByLane, Lane};
use crate::replica::inbox::{BYTES_MAX, INPUTS_MAX};

/// The base number of permits: one for each command that fits into the proposal queue of a member
/// with little memory.
const PERMITS: usize = INPUTS_MAX;
/// The most permits of one client, before scaling for distant members. More writes in one group
/// commit would not raise the throughput.
const CLIENT_MAX: usize = PERMITS / 5;
/// A large command takes one more permit for each part of this size. So all commands together never
/// exceed the bytes of the queue.
const PERMIT_BYTES: usize = BYTES_MAX as usize / PERMITS;
/// The most wait lists of a lane that are checked when a permit becomes free.
const LISTS_CHECKED_MAX: usize = 8;

/// The permits that are taken, and the calls that wait for one.
#[derive(Debug)]
pub struct Permits {
    /// Multiplies [`PERMITS`] and [`CLIENT_MAX`].
    scale: AtomicUsize,
    /// The limit on the permits of large writes while small writes hold permits too. It is
    /// [`LARGE_BESIDE_SMALL`], multiplied for distant members and slow disks. Raising it takes no
    /// further memory, because the total still applies.
    large_beside_small: AtomicUsize,
    /// The estimate of the part of a sync's duration that does not depend on its bytes.
    sync_estimate: Mutex<Duration>,
    lanes: ByLane<Counts>,
    /// While this is set, freed permits are reserved for the first waiting call. Otherwise small
    /// commands, which need a single permit each, would starve a large command.
    is_reserved: AtomicBool,
    lists: Mutex<ByLane<VecDeque<WaitList>>>,
}

/// The counters of one lane.
#[derive(Debug, Default)]
struct Counts {
    taken: AtomicUsize,
    /// Calls in all wait lists.
    waiting: AtomicUsize,
    /// Calls that got a permit in this second.
    served: AtomicUsize,
    /// A call got its permit without waiting in this second, so the store could have served more.
    had_space: AtomicBool,
    /// The calls that the store serves in a second; 0: not known.
    throughput: AtomicUsize,
}

/// The calls of one client that wait in a lane.
#[derive(Debug)]
struct WaitList {
    client: Arc<Client>,
    /// Urgent calls are served before `others`.
    urgent: Calls,
    others: Calls,
}

#[derive(Debug)]
struct WaitingCall {
    /// The number of permits that the call needs.
    count: usize,
    sender: oneshot::Sender<Permit>,
}

/// Urgent calls go to the front of their client's wait list.
#[derive(Debug, Clone, Copy)]
pub enum Priority {
    Urgent,
    Normal,
}

type Calls = VecDeque<WaitingCall>;

/// Who may have the permits that become free next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NextPermits {
    Unreserved,
    /// They are kept for the first waiting call of a lane.
    Reserved,
}

impl WaitList {
    fn new(client: &Arc<Client>) -> Self {
        Self { client: Arc::clone(client), urgent: Calls::new(), others: Calls::new() }
    }

    fn len(&self) -> usize {
        self.urgent.len() + self.others.len()
    }

    /// The queue that is served next: `urgent`, or `others` if no urgent call waits.
    fn next_queue(&mut self) -> &mut Calls {
        if self.urgent.is_empty() { &mut self.others } else { &mut self.urgent }
    }

    /// Removes abandoned calls from the front of the list, or from the whole list if more than half
    /// of its calls are abandoned. Returns the number removed.
    fn remove_abandoned(&mut self, lane: Lane) -> usize {
        let before = self.len();
        let are_most_gone = before > 2 * self.client.waiting_for_permit.of(lane).load(Relaxed);
        for calls in [&mut self.urgent, &mut self.others] {
            if are_most_gone {
                calls.retain(|call| !call.sender.is_closed());
            } else {
                let gone = calls.iter().take_while(|call| call.sender.is_closed()).count();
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
    lane: Lane,
    count: usize,
}

impl Default for Permits {
    fn default() -> Self {
        Self {
            scale: AtomicUsize::new(1),
            large_beside_small: AtomicUsize::new(LARGE_BESIDE_SMALL),
            sync_estimate: Mutex::default(),
            lanes: ByLane::default(),
            is_reserved: AtomicBool::new(false),
            lists: Mutex::default(),
        }
    }
}

impl Permits {
    /// Takes a permit for a command that has this number of bytes, if the client may have one now.
    /// A call does not overtake the waiting calls of its client in its lane.
    pub fn take(self: &Arc<Self>, client: &Arc<Client>, bytes: usize) -> Option<Permit> {
        if client.waiting_for_permit.of(Lane::of(bytes)).load(Relaxed) > 0 {
            return None;
        }
        self.take_urgent(client, bytes)
    }

    /// Like [`Self::take`], but an urgent call may overtake the waiting calls of its client.
    pub fn take_urgent(self: &Arc<Self>, client: &Arc<Client>, bytes: usize) -> Option<Permit> {
        let lane = Lane::of(bytes);
        if self.is_reserved.load(Relaxed) {
            return None;
        }
        let permit = self.try_take(client, lane, permits_for(bytes))?;
        let counts = self.lanes.of(lane);
        if counts.waiting.load(Relaxed) == 0 {
            counts.had_space.store(true, Relaxed);
        }
        Some(permit)
    }

    /// Waits up to `max_wait` for a permit. The call is refused at once if the expected wait is
    /// longer.
    pub async fn wait(
        self: &Arc<Self>,
        client: &Arc<Client>,
        bytes: usize,
        max_wait: Duration,
    ) -> Result<Permit, TooMany> {
        let expected = self.expected_wait(client, Lane::of(bytes));
        if expected > max_wait {
            client.refused.fetch_add(1, Relaxed);
            return Err(TooMany { again_after: expected - max_wait });
        }
        let Some(permit) = self.acquire(client, bytes, Priority::Normal, max_wait).await else {
            client.refused.fetch_add(1, Relaxed);
            return Err(TooMany { again_after: max_wait });
        };
        Ok(permit)
    }

    /// Joins the client's wait list, however long it is. Returns `None` if the call gets no permit
    /// within `max_wait`.
    pub async fn acquire(
        self: &Arc<Self>,
        client: &Arc<Client>,
        bytes: usize,
        priority: Priority,
        max_wait: Duration,
    ) -> Option<Permit> {
        let lane = Lane::of(bytes);
        let (sender, receiver) = oneshot::channel();
        let _waiting = Waiting::for_permit(client, lane);
        self.enqueue(client, lane, priority, WaitingCall { count: permits_for(bytes), sender });
        // A permit may have become free before the call was queued.
        self.grant_to_waiting();
        timeout(max_wait, receiver).await.ok().and_then(Result::ok)
    }

    /// Sets the number of permits for other members that are up to `round_trip` away, and for
    /// commits whose newest sync took `sync`. The proposal queue has space for `scale_max` times
    /// the usual number.
    pub fn follow_latency(
        &self,
        round_trip: Duration,
        sync: Duration,
        is_leader: bool,
        scale_max: usize,
    ) {
        self.scale.store(scale(round_trip, is_leader, scale_max), Relaxed);
        // This factor is not capped at `scale_max`, because it takes no further memory.
        let distance_scale = scale(round_trip, is_leader, PERMITS);
        let mut estimate = self.sync_estimate.lock();
        *estimate = sync_without_bytes(*estimate, sync, self.taken(Lane::Large) * PERMIT_BYTES);
        self.large_beside_small.store(large_beside_small(distance_scale, *estimate), Relaxed);
    }

    /// Measures how many calls the store serves per second. After a second with spare capacity, the
    /// throughput counts as unknown. To be called each second.
    pub fn count_second(&self) {
        for counts in Lane::ALL.map(|lane| self.lanes.of(lane)) {
            let served = counts.served.swap(0, Relaxed);
            let had_space = counts.had_space.swap(false, Relaxed);
            // One second with a slow sync says little about the next, so while the lane stays full,
            // the estimate falls by at most a quarter in each second.
            let peak = served.max(counts.throughput.load(Relaxed) / 4 * 3);
            counts.throughput.store(if had_space { 0 } else { peak }, Relaxed);
        }
    }

    /// The calls that wait in a lane.
    fn waiting(&self, lane: Lane) -> usize {
        self.lanes.of(lane).waiting.load(Relaxed)
    }

    /// Estimates how long a new call would wait. The estimate lets a call be refused at once,
    /// instead of after a useless wait.
    fn expected_wait(&self, client: &Client, lane: Lane) -> Duration {
        // In each round, one call of each client gets its permit. The call needs a round for
        // each waiting call of its client, and one for itself.
        let rounds = 1 + client.waiting_for_permit.of(lane).load(Relaxed);
        let calls_ahead = rounds * self.lists.lock().of(lane).len();
        let waiting = self.waiting(lane).min(calls_ahead) as f64;
        match self.lanes.of(lane).throughput.load(Relaxed) {
            // The throughput is not known, or the disk has stalled.
            0 => Duration::ZERO,
            throughput => Duration::from_secs_f64(waiting / throughput as f64),
        }
    }

    fn taken(&self, lane: Lane) -> usize {
        self.lanes.of(lane).taken.load(Relaxed)
    }

    /// Whether this is the large lane and it must take no further command, so that small writes do
    /// not wait behind many large ones. The size of the next command is ignored, because shorter
    /// commands could otherwise starve it.
    fn yields_to_small(&self, lane: Lane) -> bool {
        lane == Lane::Large
            && self.taken(Lane::Small) > 0
            && self.taken(Lane::Large) >= self.large_beside_small.load(Relaxed)
    }

    /// Takes `count` permits without checking any limit.
    fn hold(self: &Arc<Self>, client: &Arc<Client>, lane: Lane, count: usize) -> Permit {
        self.lanes.of(lane).taken.fetch_add(count, Relaxed);
        client.permits.fetch_add(count, Relaxed);
        Permit { permits: Arc::clone(self), client: Arc::clone(client), lane, count }
    }

    fn try_take(
        self: &Arc<Self>,
        client: &Arc<Client>,
        lane: Lane,
        count: usize,
    ) -> Option<Permit> {
        if self.yields_to_small(lane) {
            return None;
        }
        // A lane below its guaranteed minimum is exempt from the limit per client.
        let is_below_lane_min = self.taken(lane) < LANE_MIN;
        // The permits are taken before the check, so that concurrent checks include them.
        let permit = self.hold(client, lane, count);
        let taken = self.taken(Lane::Small) + self.taken(Lane::Large);
        let held = client.permits.load(Relaxed);
        let scale = self.scale.load(Relaxed);
        let fits = (PERMITS * scale)
            .checked_sub(taken)
            .is_some_and(|free| is_below_lane_min || held <= free.min(CLIENT_MAX * scale));
        // A command that exceeds the limits by itself is admitted if it is alone in the queue.
        if fits || taken == count {
            self.lanes.of(lane).served.fetch_add(1, Relaxed);
            return Some(permit);
        }
        permit.undo();
        None
    }

    /// Appends a call to its client's wait list, and creates that list if necessary.
    fn enqueue(&self, client: &Arc<Client>, lane: Lane, priority: Priority, call: WaitingCall) {
        let mut lists = self.lists.lock();
        let lists = lists.of_mut(lane);
        let waiting = &self.lanes.of(lane).waiting;
        waiting.fetch_add(1, Relaxed);
        let known = lists.iter().position(|list| Arc::ptr_eq(&list.client, client));
        let at = known.unwrap_or(lists.len());
        if known.is_none() {
            lists.push_back(WaitList::new(client));
        }
        if let Some(list) = lists.get_mut(at) {
            waiting.fetch_sub(list.remove_abandoned(lane), Relaxed);
            match priority {
                Priority::Urgent => list.urgent.push_back(call),
                Priority::Normal => list.others.push_back(call),
            }
        }
    }

    /// Gives permits to calls that wait: to small writes first, unless large writes hold too few.
    fn grant_to_waiting(self: &Arc<Self>) {
        // One thread frees a permit and reads `waiting`, while another adds a call and reads
        // `taken`. Without the fence, both may read the old value on arm64, and the call sleeps on.
        fence(SeqCst);
        if Lane::ALL.iter().all(|lane| self.waiting(*lane) == 0) {
            return;
        }
        let mut unwanted = Vec::new();
        let mut lists = self.lists.lock();
        let mut order = [Lane::Small, Lane::Large];
        if self.taken(Lane::Large) < LANE_MIN {
            order.reverse();
        }
        let mut is_reserved = false;
        for lane in order {
            let next_permits = self.grant_in(lane, lists.of_mut(lane), &mut unwanted);
            if next_permits == NextPermits::Reserved {
                is_reserved = true;
                break;
            }
        }
        self.is_reserved.store(is_reserved, Relaxed);
        drop(lists);
        // After the unlock: dropping a permit calls `grant_to_waiting`, which locks `lists`.
        drop(unwanted);
    }

    /// Gives permits to the calls of a lane, one client after the other. Permits whose call has
    /// given up are added to `unwanted`.
    fn grant_in(
        self: &Arc<Self>,
        lane: Lane,
        lists: &mut VecDeque<WaitList>,
        unwanted: &mut Vec<Permit>,
    ) -> NextPermits {
        let waiting = &self.lanes.of(lane).waiting;
        for _ in 0..LISTS_CHECKED_MAX {
            // No client could get a permit, so none loses its turn.
            if self.yields_to_small(lane) {
                break;
            }
            let Some(mut list) = lists.pop_front() else { break };
            waiting.fetch_sub(list.remove_abandoned(lane), Relaxed);
            let Some(count) = list.next_queue().front().map(|call| call.count) else { continue };
            if let Some(permit) = self.try_take(&list.client, lane, count) {
                if let Some(call) = list.next_queue().pop_front() {
                    waiting.fetch_sub(1, Relaxed);
                    // The call may have given up a moment ago.
                    if let Err(permit) = call.sender.send(permit) {
                        unwanted.push(permit);
                    }
                }
            } else if list.client.permits.load(Relaxed) == 0 || self.taken(lane) < LANE_MIN {
                // The client holds no permits, or the lane is below its minimum. The call therefore
                // keeps its turn, and smaller commands must not take the permits first.
                lists.push_front(list);
                return NextPermits::Reserved;
            } else if lists.is_empty() {
                // No other client waits, so another round would only repeat this check.
                lists.push_back(list);
                break;
            }
            if !list.next_queue().is_empty() {
                lists.push_back(list);
            }
        }
        NextPermits::Unreserved
    }
}

fn permits_for(bytes: usize) -> usize {
    1 + bytes / PERMIT_BYTES
}

impl Permit {
    /// Frees the permits without handing them to waiting calls.
    fn undo(mut self) {
        self.free();
    }

    fn free(&mut self) {
        let count = std::mem::take(&mut self.count);
        self.permits.lanes.of(self.lane).taken.fetch_sub(count, Relaxed);
        self.client.permits.fetch_sub(count, Relaxed);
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
#[path = "permits_tests.rs"]
mod tests;
