//! Permits for the slots of the proposal queue, shared fairly among clients, and between small and
//! large writes.
//!
//! A client gets another permit only while it holds fewer permits than are free, and at most a
//! fifth of all. So a client that comes later gets a permit at once, and its write is not behind
//! thousands of others. Calls that get no permit join their client's wait list. Free permits go to
//! the clients round-robin.
//!
//! Small and large writes wait in separate *lanes*. The small ones are served first. Each lane is
//! guaranteed a few permits, so neither starves. While small writes are in the proposal queue,
//! large writes get only a small part of the permits.
//!
//! A large command needs several permits at once. If its turn has come but too few are free, the
//! permits that become free are *reserved* for it, because smaller commands would take them first.
//! That requires that its client holds no permits, or that its lane has less than its minimum.
//!
//! A write holds its permits until it is committed. If that takes longer, because the other members
//! are distant or the disk is slow, the limits are raised (`capacity.rs`).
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
use super::wait_list::{Priority, WaitList, WaitingCall};
use crate::replica::inbox::{BYTES_MAX, INPUTS_MAX};

/// The base number of permits: one for each command that fits into the proposal queue of a member
/// with little memory.
const PERMITS: usize = INPUTS_MAX;
/// The base limit on the permits of one client. More writes in one group commit would not raise the
/// throughput.
const CLIENT_MAX: usize = PERMITS / 5;
/// A large command takes one more permit for each part of this size. So all commands together never
/// exceed the bytes of the queue.
const PERMIT_BYTES: usize = BYTES_MAX as usize / PERMITS;
/// The most wait lists of a lane that are checked when a permit becomes free.
const LISTS_CHECKED_MAX: usize = 8;

/// The permits that are taken, and the calls that wait for one.
#[derive(Debug)]
pub struct Permits {
    /// The factor by which [`PERMITS`] and [`CLIENT_MAX`] are raised for distant members.
    factor: AtomicUsize,
    /// The limit on the permits of large writes while small writes hold permits too. It is
    /// [`LARGE_BESIDE_SMALL`], multiplied for distant members and slow disks. Raising it takes no
    /// further memory, because the total still applies.
    large_beside_small: AtomicUsize,
    /// An estimate of how long a sync of the log takes, not counting the time to write its bytes.
    sync_overhead: Mutex<Duration>,
    lanes: ByLane<Counts>,
    /// Whether free permits are reserved for the first waiting call, so that no new call gets any.
    is_reserved: AtomicBool,
    /// The wait lists of each lane. The client whose turn is next comes first.
    lists: Mutex<ByLane<VecDeque<WaitList<Permit>>>>,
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
    had_spare_capacity: AtomicBool,
    /// The calls that the store serves in a second; 0: not known.
    throughput: AtomicUsize,
}

/// Who may have the permits that become free next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NextPermits {
    Unreserved,
    /// They are kept for the first waiting call of a lane.
    Reserved,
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
            factor: AtomicUsize::new(1),
            large_beside_small: AtomicUsize::new(LARGE_BESIDE_SMALL),
            sync_overhead: Mutex::default(),
            lanes: ByLane::default(),
            is_reserved: AtomicBool::new(false),
            lists: Mutex::default(),
        }
    }
}

impl Permits {
    /// Takes a permit for a command that has this number of bytes, if the client may have one now.
    /// A call does not overtake the waiting calls of its client in its lane.
    pub fn try_take(self: &Arc<Self>, client: &Arc<Client>, bytes: usize) -> Option<Permit> {
        if client.waiting_for_permit.of(Lane::of(bytes)).load(Relaxed) > 0 {
            return None;
        }
        self.try_take_out_of_turn(client, bytes)
    }

    /// Like [`Self::try_take`], but may overtake the waiting calls of the client, as an urgent call
    /// does.
    pub fn try_take_out_of_turn(
        self: &Arc<Self>,
        client: &Arc<Client>,
        bytes: usize,
    ) -> Option<Permit> {
        let lane = Lane::of(bytes);
        if self.is_reserved.load(Relaxed) {
            return None;
        }
        let permit = self.take_within_limits(client, lane, permits_for(bytes))?;
        let counts = self.lanes.of(lane);
        if counts.waiting.load(Relaxed) == 0 {
            counts.had_spare_capacity.store(true, Relaxed);
        }
        Some(permit)
    }

    /// Waits up to `max_wait` for a permit. The call is refused at once if the expected wait is
    /// longer.
    pub async fn wait_or_refuse(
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
        let Some(permit) = self.wait_in_list(client, bytes, Priority::Normal, max_wait).await
        else {
            client.refused.fetch_add(1, Relaxed);
            return Err(TooMany { again_after: max_wait });
        };
        Ok(permit)
    }

    /// Joins the client's wait list, however long it is. Returns `None` if the call gets no permit
    /// within `max_wait`.
    pub async fn wait_in_list(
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

    /// Adapts the limits to the time that a commit takes. `round_trip` is the round trip to the
    /// most distant voter, and `sync` is the median duration of the voters' newest syncs. The
    /// proposal queue has space for `factor_max` times [`PERMITS`].
    pub fn adapt_to_latency(
        &self,
        round_trip: Duration,
        sync: Duration,
        is_leader: bool,
        factor_max: usize,
    ) {
        // The limit on large writes takes no further memory, so `factor_max` does not apply to it.
        const LARGE_FACTOR_MAX: usize = PERMITS;
        self.factor.store(scale(round_trip, is_leader, factor_max), Relaxed);
        let large_factor = scale(round_trip, is_leader, LARGE_FACTOR_MAX);
        let mut overhead = self.sync_overhead.lock();
        let large_bytes = self.taken(Lane::Large) * PERMIT_BYTES;
        *overhead = sync_without_bytes(*overhead, sync, large_bytes);
        self.large_beside_small.store(large_beside_small(large_factor, *overhead), Relaxed);
    }

    /// Measures how many calls the store serves per second. After a second with spare capacity, the
    /// throughput counts as unknown. To be called each second.
    pub fn measure_throughput(&self) {
        for counts in Lane::ALL.map(|lane| self.lanes.of(lane)) {
            let served = counts.served.swap(0, Relaxed);
            let had_spare_capacity = counts.had_spare_capacity.swap(false, Relaxed);
            // One second with a slow sync says little about the next, so while the lane stays full,
            // the estimate falls by at most a quarter in each second.
            let peak = served.max(counts.throughput.load(Relaxed) / 4 * 3);
            counts.throughput.store(if had_spare_capacity { 0 } else { peak }, Relaxed);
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
        let waiting_clients = self.lists.lock().of(lane).len();
        let calls_ahead = self.waiting(lane).min(rounds * waiting_clients);
        match self.lanes.of(lane).throughput.load(Relaxed) {
            // The throughput is not known, or the disk has stalled.
            0 => Duration::ZERO,
            throughput => Duration::from_secs_f64(calls_ahead as f64 / throughput as f64),
        }
    }

    fn taken(&self, lane: Lane) -> usize {
        self.lanes.of(lane).taken.load(Relaxed)
    }

    /// Whether a lane holds fewer permits than it is guaranteed.
    fn is_below_minimum(&self, lane: Lane) -> bool {
        self.taken(lane) < LANE_MIN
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
    fn take_unchecked(self: &Arc<Self>, client: &Arc<Client>, lane: Lane, count: usize) -> Permit {
        self.lanes.of(lane).taken.fetch_add(count, Relaxed);
        client.permits.fetch_add(count, Relaxed);
        Permit { permits: Arc::clone(self), client: Arc::clone(client), lane, count }
    }

    /// Takes `count` permits, unless that would exceed the limit of the lane, the limit of the
    /// client, or the number of all permits.
    fn take_within_limits(
        self: &Arc<Self>,
        client: &Arc<Client>,
        lane: Lane,
        count: usize,
    ) -> Option<Permit> {
        if self.yields_to_small(lane) {
            return None;
        }
        let is_exempt_from_client_limit = self.is_below_minimum(lane);
        // The permits are taken before the check, so that concurrent checks include them.
        let permit = self.take_unchecked(client, lane, count);
        let taken = self.taken(Lane::Small) + self.taken(Lane::Large);
        let held_by_client = client.permits.load(Relaxed);
        let factor = self.factor.load(Relaxed);
        let total = PERMITS * factor;
        let free = total.saturating_sub(taken);
        let client_limit = free.min(CLIENT_MAX * factor);
        let is_within_client_limit = is_exempt_from_client_limit || held_by_client <= client_limit;
        let fits = taken <= total && is_within_client_limit;
        // Without this exception, a command that exceeds the limits by itself could never run.
        let is_alone_in_queue = taken == count;
        if fits || is_alone_in_queue {
            self.lanes.of(lane).served.fetch_add(1, Relaxed);
            return Some(permit);
        }
        permit.undo();
        None
    }

    /// Appends a call to its client's wait list, and creates that list if necessary.
    fn enqueue(
        &self,
        client: &Arc<Client>,
        lane: Lane,
        priority: Priority,
        call: WaitingCall<Permit>,
    ) {
        let mut lists = self.lists.lock();
        let lists = lists.of_mut(lane);
        let waiting = &self.lanes.of(lane).waiting;
        waiting.fetch_add(1, Relaxed);
        if let Some(list) = lists.iter_mut().find(|list| Arc::ptr_eq(&list.client, client)) {
            waiting.fetch_sub(list.remove_abandoned(lane), Relaxed);
            list.push(priority, call);
            return;
        }
        let mut list = WaitList::new(client);
        list.push(priority, call);
        lists.push_back(list);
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
        let order = if self.is_below_minimum(Lane::Large) {
            [Lane::Large, Lane::Small]
        } else {
            [Lane::Small, Lane::Large]
        };
        let mut next_permits = NextPermits::Unreserved;
        for lane in order {
            next_permits = self.grant_in_lane(lane, lists.of_mut(lane), &mut unwanted);
            if next_permits == NextPermits::Reserved {
                break;
            }
        }
        self.is_reserved.store(next_permits == NextPermits::Reserved, Relaxed);
        drop(lists);
        // After the unlock: dropping a permit calls `grant_to_waiting`, which locks `lists`.
        drop(unwanted);
    }

    /// Gives permits to the calls of a lane, one client after the other. Permits whose call has
    /// given up are added to `unwanted`.
    fn grant_in_lane(
        self: &Arc<Self>,
        lane: Lane,
        lists: &mut VecDeque<WaitList<Permit>>,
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
            let Some(count) = list.permits_for_next_call() else { continue };

            if let Some(permit) = self.take_within_limits(&list.client, lane, count) {
                waiting.fetch_sub(1, Relaxed);
                // The call may have given up a moment ago.
                if let Err(permit) = list.send_to_next_call(permit) {
                    unwanted.push(permit);
                }
                if !list.is_empty() {
                    lists.push_back(list);
                }
            } else if self.keeps_turn(&list.client, lane) {
                lists.push_front(list);
                return NextPermits::Reserved;
            } else {
                lists.push_back(list);
                // If no other client waits, another round would only repeat this check.
                if lists.len() == 1 {
                    break;
                }
            }
        }
        NextPermits::Unreserved
    }

    /// Whether a waiting call for which too few permits are free keeps its turn, so that the next
    /// permits are reserved for it. That is so if its client or its lane would starve otherwise.
    fn keeps_turn(&self, client: &Client, lane: Lane) -> bool {
        client.permits.load(Relaxed) == 0 || self.is_below_minimum(lane)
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
