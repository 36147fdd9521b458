//! Enforces one rate limit. A *rule* is the limit as an operator has configured it, and a [`Rate`]
//! is a rule with its state.
//!
//! The library `governor` decides whether a call is within the limit. This file supplies its state
//! store, which has a fixed size and accepts later charges: for delayed calls, and for the bytes of
//! responses.
//!
//! Every charge is a time: under a rule of 10 calls per second, a call costs 100 ms. The state is
//! the time by which all charges are paid off, and a charge moves it into the future. A call is
//! within the limit while that time is less than one burst ahead of the present.
//!
//! A call beyond the limit is delayed or refused. The caller decides which, by the *longest wait*
//! that it allows. A *trial rule*, with which an operator tries out a limit, is charged and counted
//! like any other, but the caller lets every call start at once.
//!
//! A per-client rule keeps its state in one slot for each client, which the client's
//! [`slot_index`](super::Client::slot_index) selects. A rule for all clients has a single slot.

use std::cell::Cell;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::time::Duration;

use governor::clock::Clock;
use governor::middleware::NoOpMiddleware;
use governor::nanos::Nanos;
use governor::state::StateStore;
use governor::{Quota, RateLimiter};
use metastore_settings::{RateRule, Unit};

use super::clients::CLIENT_SLOTS;
use crate::clock;

/// `governor` counts in cells. A cell is one call, or this many bytes for a rule about bytes.
const CELL_BYTES: u64 = 1 << 10;

/// A rule for all clients is *contended* for this time after two different clients have exceeded
/// it. One client's waiting calls may then take up only half of the longest wait (see
/// [`Rate::wait_with_penalty`]). The time is long, so that this protection still applies at the
/// next call of a client that calls rarely.
const CONTENDED_FOR: Duration = Duration::from_secs(3600);

/// No client has this slot index.
const NO_CLIENT: usize = usize::MAX;

/// The clock of all rules, in the time since the start of the process.
pub(super) fn now() -> Duration {
    from_monotonic_us(clock::monotonic_us())
}

/// Converts microseconds of the monotonic clock to the clock of the rules.
pub(super) fn from_monotonic_us(monotonic_us: i64) -> Duration {
    Duration::from_micros(monotonic_us.unsigned_abs())
}

/// The clock that `governor` reads. All rules of a call must be checked at the same instant, but
/// `governor` takes no time as an argument. This clock therefore returns the time that the current
/// thread has last set with [`Self::set`].
///
/// `governor` also reads the clock when a limiter is created, and stores all times relative to that
/// reading. The reading must be 0, because this file compares the stored times with [`now`].
#[derive(Debug, Clone, Copy)]
struct ManualClock;

thread_local! {
    static MANUAL_TIME: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

impl ManualClock {
    fn starting_at_zero() -> Self {
        Self::set(Duration::ZERO);
        Self
    }

    fn set(time: Duration) {
        MANUAL_TIME.set(time);
    }
}

impl Clock for ManualClock {
    type Instant = Duration;

    fn now(&self) -> Duration {
        MANUAL_TIME.get()
    }
}

/// What a rule decides about a call.
#[derive(Debug, Clone, Copy)]
pub(super) enum Verdict {
    /// The call is charged, and may start after `wait`. That is zero if it is within the limit.
    Accepted { wait: Duration },
    /// The call may not wait as long as it would have to, and is not charged.
    Refused { again_after: Duration },
}

/// What a rule has counted since it took effect.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// The calls that were within the limit. The metrics and reports call them `admitted`.
    pub within_limit: u64,
    pub delayed: u64,
    pub refused: u64,
}

/// A rule with its state.
#[derive(Debug)]
pub(super) struct Rate {
    pub rule: RateRule,
    /// The text of the rule, as in the settings.
    pub name: String,
    limiter: RateLimiter<usize, Slots, ManualClock, NoOpMiddleware<Duration>>,
    /// The same slots as in `limiter`.
    slots: Slots,
    waiters: Waiters,
    /// The cost of one call, or of one byte for a rule about bytes.
    unit_nanos: f64,
    /// The cost of one cell, which [`Self::take`] charges for each call.
    cell_nanos: u64,
    /// The highest [`Counts::within_limit`] that [`Self::counts`] has returned.
    within_limit_reported: AtomicU64,
    /// The use at the last measurement, in thousandths of the rate.
    used_thousandths: AtomicU64,
}

impl Rate {
    pub(super) fn new(rule: RateRule) -> Self {
        let units_per_cell = if rule.unit == Unit::Bytes { CELL_BYTES } else { 1 };
        let cells = |units: u64| {
            let cells = u32::try_from(units / units_per_cell).unwrap_or(u32::MAX);
            NonZeroU32::new(cells).unwrap_or(NonZeroU32::MIN)
        };
        let quota = Quota::per_second(cells(rule.rate)).allow_burst(cells(rule.burst));
        let unit_nanos = 1e9 / rule.rate as f64;

        let slots = Slots::new(if rule.per_client { CLIENT_SLOTS } else { 1 });
        // Only a rule for all clients needs to tell the waiting calls of each client apart.
        let waiters = Waiters::new(if rule.per_client { 0 } else { CLIENT_SLOTS });

        Self {
            name: rule.to_string(),
            limiter: RateLimiter::new(quota, slots.clone(), ManualClock::starting_at_zero()),
            slots,
            waiters,
            unit_nanos,
            cell_nanos: (units_per_cell as f64 * unit_nanos) as u64,
            within_limit_reported: AtomicU64::new(0),
            used_thousandths: AtomicU64::new(0),
            rule,
        }
    }

    pub(super) fn is_about_bytes(&self) -> bool {
        self.rule.unit == Unit::Bytes
    }

    /// Charges a call of this client. If the call exceeds the limit, `may_wait` decides whether it
    /// is delayed or refused, given the time from [`Self::wait_with_penalty`].
    pub(super) fn take(
        &self,
        slot_index: usize,
        now: Duration,
        may_wait: &mut impl FnMut(Duration) -> bool,
    ) -> Verdict {
        ManualClock::set(now);
        let slot = self.slots.get(slot_index);
        // This write comes first, to own the cache line. The limiter reads the slot and then writes
        // it, which would otherwise transfer the line from another core twice.
        slot.calls.fetch_add(1, Relaxed);
        let wait = match self.limiter.check_key(&slot_index) {
            Ok(()) => return Verdict::Accepted { wait: Duration::ZERO },
            Err(not_until) => not_until.wait_time_from(now),
        };

        self.waiters.note_over_limit(slot_index, now);
        if !may_wait(self.wait_with_penalty(wait, slot_index, now)) {
            slot.refused.fetch_add(1, Relaxed);
            return Verdict::Refused { again_after: wait };
        }

        // `governor` charges only calls within the limit, but the next call must wait behind this
        // one.
        slot.charge(self.cell_nanos, now);
        slot.delayed.fetch_add(1, Relaxed);
        Verdict::Accepted { wait }
    }

    /// The time that is compared with the longest wait. While the rule is contended, this is `wait`
    /// plus the cost of the client's own waiting calls. Otherwise it is just `wait`.
    ///
    /// `wait` already includes that cost, so the result is at least about twice the cost. It thus
    /// reaches the longest wait when the client's calls take up half of it. For example, let the
    /// longest wait be 1 s, and let one client's waiting calls cost 600 ms. Its next call counts as
    /// waiting 1.2 s and is refused, but another client's call counts as 600 ms and is accepted.
    fn wait_with_penalty(&self, wait: Duration, slot_index: usize, now: Duration) -> Duration {
        let own_calls = self.waiters.own_calls_if_contended(slot_index, now);
        let own_cost = Duration::from_nanos(self.cell_nanos.saturating_mul(own_calls));
        wait.saturating_add(own_cost)
    }

    /// Reverts the charge and the counts of [`Self::take`], because another rule has refused the
    /// call that this rule had accepted.
    pub(super) fn undo_take(&self, slot_index: usize, was_delayed: bool) {
        let slot = self.slots.get(slot_index);
        slot.refund(self.cell_nanos);
        if was_delayed {
            slot.delayed.fetch_sub(1, Relaxed);
        }
        slot.calls.fetch_sub(1, Relaxed);
    }

    /// Refunds a call that was abandoned while it waited. `bytes` is the length of its request.
    pub(super) fn refund_abandoned(&self, slot_index: usize, bytes: usize) {
        let slot = self.slots.get(slot_index);
        let cost = if self.is_about_bytes() { self.cost_of_bytes(bytes) } else { self.cell_nanos };
        slot.refund(cost);
        slot.refunded.fetch_add(1, Relaxed);
    }

    /// Counts a call of this client as waiting, until [`Self::wait_ends`].
    pub(super) fn wait_begins(&self, slot_index: usize) {
        if let Some(calls) = self.waiters.calls_by_client.get(slot_index) {
            calls.fetch_add(1, Relaxed);
        }
    }

    pub(super) fn wait_ends(&self, slot_index: usize) {
        if let Some(calls) = self.waiters.calls_by_client.get(slot_index) {
            calls.fetch_sub(1, Relaxed);
        }
    }

    /// Charges the real bytes of a request instead of the one cell that [`Self::take`] has charged.
    /// Call it only for rules about bytes.
    pub(super) fn charge_request(&self, slot_index: usize, bytes: usize) {
        let slot = self.slots.get(slot_index);
        let cost = self.cost_of_bytes(bytes);
        slot.update_paid_off(|paid_off| {
            paid_off.saturating_add(cost).saturating_sub(self.cell_nanos)
        });
        slot.bytes_cost_nanos.fetch_add(cost, Relaxed);
    }

    /// Charges bytes of a response. Later calls wait until the rate has covered these bytes. Call
    /// it only for rules about bytes.
    pub(super) fn charge_response(&self, slot_index: usize, bytes: usize, now: Duration) {
        let slot = self.slots.get(slot_index);
        let cost = self.cost_of_bytes(bytes);
        slot.charge(cost, now);
        slot.bytes_cost_nanos.fetch_add(cost, Relaxed);
    }

    fn cost_of_bytes(&self, bytes: usize) -> u64 {
        (bytes as f64 * self.unit_nanos) as u64
    }

    /// Whether this client has its full burst again, like a new client. That is always true under a
    /// rule for all clients, which keeps no charges for a single client.
    pub(super) fn has_recovered(&self, slot_index: usize, now: Duration) -> bool {
        if !self.rule.per_client {
            return true;
        }
        self.slots.get(slot_index).paid_off_nanos.load(Relaxed) <= saturating_nanos(now)
    }

    /// Restores the full burst of a slot, because a new client gets that slot.
    pub(super) fn forget(&self, slot_index: usize) {
        if self.rule.per_client {
            self.slots.get(slot_index).paid_off_nanos.store(0, Relaxed);
        }
    }

    /// The sum over all clients.
    pub(super) fn counts(&self) -> Counts {
        let mut calls = 0;
        let mut delayed = 0;
        let mut refused = 0;
        for slot in self.slots.iter() {
            calls += slot.calls.load(Relaxed);
            delayed += slot.delayed.load(Relaxed);
            refused += slot.refused.load(Relaxed);
        }
        let within_limit = calls.saturating_sub(delayed + refused);
        // A call that is being refused appears to be within the limit for a moment. The number that
        // is reported must not go down.
        let reported = self.within_limit_reported.fetch_max(within_limit, Relaxed);
        Counts { within_limit: within_limit.max(reported), delayed, refused }
    }

    /// Measures how much of the rate the busiest client has used since the last measurement, which
    /// was `elapsed` ago.
    pub(super) fn measure(&self, elapsed: Duration) {
        // The use of a rule about bytes counts only the bytes, and not the calls.
        let cell_nanos = if self.is_about_bytes() { 0 } else { self.cell_nanos };
        let costs = self.slots.iter().map(|slot| slot.measure_new_cost(cell_nanos));
        let highest_cost = costs.max().unwrap_or(0);
        let thousandths = u128::from(highest_cost) * 1000 / elapsed.as_nanos().max(1);
        self.used_thousandths.store(u64::try_from(thousandths).unwrap_or(u64::MAX), Relaxed);
    }

    /// The result of the last measurement, in thousandths of the rate.
    pub(super) fn used_thousandths(&self) -> u64 {
        self.used_thousandths.load(Relaxed)
    }
}

/// Counts each client's waiting calls under a rule that applies to all clients together. The counts
/// stay 0 for a trial rule, because no call waits for it.
#[derive(Debug)]
struct Waiters {
    /// Indexed by the client's slot index. This is empty for a per-client rule, which is never
    /// contended.
    calls_by_client: Box<[AtomicU64]>,
    /// The client whose call exceeded the limit last, or [`NO_CLIENT`].
    last_over_limit: AtomicUsize,
    contended_until_nanos: AtomicU64,
}

impl Waiters {
    fn new(clients: usize) -> Self {
        Self {
            calls_by_client: (0..clients).map(|_| AtomicU64::new(0)).collect(),
            last_over_limit: AtomicUsize::new(NO_CLIENT),
            contended_until_nanos: AtomicU64::new(0),
        }
    }

    /// Records that a call of this client exceeds the limit. If the previous call over the limit
    /// came from another client, the rule becomes contended.
    fn note_over_limit(&self, slot_index: usize, now: Duration) {
        if self.calls_by_client.is_empty() {
            return;
        }
        let previous = self.last_over_limit.load(Relaxed);
        if previous != slot_index {
            self.last_over_limit.store(slot_index, Relaxed);
            if previous != NO_CLIENT {
                self.contended_until_nanos.store(saturating_nanos(now + CONTENDED_FOR), Relaxed);
            }
        }
    }

    /// The number of this client's waiting calls, or 0 if the rule is not contended.
    fn own_calls_if_contended(&self, slot_index: usize, now: Duration) -> u64 {
        let Some(calls) = self.calls_by_client.get(slot_index) else { return 0 };
        let is_contended = saturating_nanos(now) <= self.contended_until_nanos.load(Relaxed);
        if is_contended { calls.load(Relaxed) } else { 0 }
    }
}

/// The state of a rule for one client, or for all clients together. Each call writes to it, so it
/// has its own cache line: that avoids false sharing between workers.
#[derive(Debug, Default)]
#[repr(align(64))]
struct Slot {
    /// `governor`'s state: the time at which all charges are paid off, and the full burst is
    /// available again.
    paid_off_nanos: AtomicU64,
    /// All calls. The calls within the limit are `calls - delayed - refused`: another counter would
    /// slow down every call.
    calls: AtomicU64,
    delayed: AtomicU64,
    refused: AtomicU64,
    /// Calls that were abandoned while they waited.
    refunded: AtomicU64,
    /// The total cost of the bytes of requests and responses.
    bytes_cost_nanos: AtomicU64,
    /// The total cost of calls and bytes at the last measurement.
    measured_cost_nanos: AtomicU64,
}

impl Slot {
    fn charge(&self, cost_nanos: u64, now: Duration) {
        let now = saturating_nanos(now);
        self.update_paid_off(|paid_off| paid_off.max(now).saturating_add(cost_nanos));
    }

    fn refund(&self, cost_nanos: u64) {
        self.update_paid_off(|paid_off| paid_off.saturating_sub(cost_nanos));
    }

    fn update_paid_off(&self, change: impl Fn(u64) -> u64) {
        self.paid_off_nanos.update(Relaxed, Relaxed, change);
    }

    /// Returns the nanoseconds that were charged since the last measurement, if each call costs
    /// `cell_nanos`.
    fn measure_new_cost(&self, cell_nanos: u64) -> u64 {
        let calls = self.calls.load(Relaxed);
        let uncharged_calls = self.refused.load(Relaxed) + self.refunded.load(Relaxed);
        let calls_cost = calls.saturating_sub(uncharged_calls).saturating_mul(cell_nanos);
        let total = calls_cost.saturating_add(self.bytes_cost_nanos.load(Relaxed));
        let previous_total = self.measured_cost_nanos.swap(total, Relaxed);
        total.saturating_sub(previous_total)
    }
}

/// One slot for each client, or a single slot if the rule applies to all clients together.
#[derive(Debug, Clone)]
struct Slots(Arc<[Slot]>);

impl Slots {
    fn new(count: usize) -> Self {
        Self((0..count).map(|_| Slot::default()).collect())
    }

    /// If there is only one slot, every index selects it.
    fn get(&self, slot_index: usize) -> &Slot {
        let last = self.0.len() - 1;
        #[expect(clippy::indexing_slicing, reason = "there is at least one slot")]
        &self.0[slot_index.min(last)]
    }

    fn iter(&self) -> impl Iterator<Item = &Slot> {
        self.0.iter()
    }
}

impl StateStore for Slots {
    type Key = usize;

    fn measure_and_replace<T, F, E>(&self, slot_index: &usize, decide: F) -> Result<T, E>
    where
        F: Fn(Option<Nanos>) -> Result<(T, Nanos), E>,
    {
        let paid_off = &self.get(*slot_index).paid_off_nanos;
        let mut before = paid_off.load(Relaxed);
        loop {
            let (decision, after) = decide(Some(before.into()))?;
            match paid_off.compare_exchange_weak(before, after.as_u64(), Relaxed, Relaxed) {
                Ok(_) => return Ok(decision),
                Err(current) => before = current,
            }
        }
    }
}

fn saturating_nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use metastore_settings::{Settings, read_with};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const START: Duration = Duration::from_secs(100);

    fn rate(text: &str) -> Rate {
        let line = ("METASTORE_RATE_LIMITS".to_owned(), text.to_owned());
        let settings: Settings = read_with([], [line]).unwrap().0;
        Rate::new(settings.rates.limits.into_iter().next().unwrap())
    }

    fn take(rate: &Rate, slot_index: usize, now: Duration, max_wait: Duration) -> Option<Duration> {
        match rate.take(slot_index, now, &mut |wait| wait <= max_wait) {
            Verdict::Accepted { wait } => Some(wait),
            Verdict::Refused { .. } => None,
        }
    }

    #[test]
    fn calls_beyond_the_burst_come_one_after_the_other() {
        let rate = rate("Put=10/3");
        let take = |now| take(&rate, 0, now, SECOND).map(|wait| wait.as_millis());
        let first: Vec<_> = (0..14).map(|_| take(START)).collect();
        assert_eq!(first[..5], [Some(0), Some(0), Some(0), Some(100), Some(200)]);
        assert_eq!(first[12..], [Some(1000), None], "one would wait longer than a second");
        assert_eq!(take(START + SECOND), Some(100), "a refused call has taken nothing");
        assert_eq!(take(START + 10 * SECOND), Some(0));
        let counts = Counts { within_limit: 4, delayed: 11, refused: 1 };
        assert_eq!(rate.counts(), counts);
    }

    #[test]
    fn bytes_are_charged_afterwards() {
        let rate = rate("read=1MiB/2MiB");
        assert_eq!(take(&rate, 0, START, SECOND), Some(Duration::ZERO));
        rate.charge_response(0, 4 << 20, START);
        let wait = take(&rate, 0, START, 5 * SECOND).unwrap();
        assert!(wait.abs_diff(2 * SECOND) < Duration::from_millis(10), "{wait:?}");
        assert_eq!(take(&rate, 0, START, SECOND), None);
        assert_eq!(take(&rate, 0, START + 5 * SECOND, SECOND), Some(Duration::ZERO));
    }

    #[test]
    fn small_requests_take_their_bytes_and_no_more() {
        let rate = rate("read=1MiB/1MiB");
        for call in 1..10_000 {
            assert!(take(&rate, 0, START, Duration::ZERO).is_some(), "{call}");
            rate.charge_request(0, 100);
        }
    }

    #[test]
    fn each_client_has_its_own_rate() {
        let rate = rate("client:write=1/1");
        let take = |slot_index| take(&rate, slot_index, START, Duration::ZERO).is_some();
        assert!(take(1) && !take(1) && take(2));
        rate.refund_abandoned(2, 0);
        assert!(take(2));
        assert!(!rate.has_recovered(1, START) && rate.has_recovered(1, START + SECOND));
        rate.forget(1);
        assert!(take(1));
    }

    #[test]
    fn one_client_fills_at_most_half_of_the_wait_for_a_shared_rule() {
        let rate = rate("Put=10/1");
        let waits = |slot_index| {
            let is_accepted = take(&rate, slot_index, START, SECOND).is_some();
            if is_accepted {
                rate.wait_begins(slot_index);
            }
            is_accepted
        };
        assert_eq!(take(&rate, 1, START, SECOND), Some(Duration::ZERO));
        assert_eq!((0..100).filter(|_| waits(1)).count(), 10, "alone it has all of the second");
        assert!(!waits(2), "another client comes");
        (0..10).for_each(|_| {
            rate.wait_ends(1);
            rate.refund_abandoned(1, 0);
        });
        assert_eq!((0..100).filter(|_| waits(1)).count(), 5, "now it gets half");
        assert!(waits(2) && waits(3) && !waits(1));
    }

    #[test]
    fn the_use_is_that_of_the_busiest_client_now() {
        let rate = rate("client:Put=10/100");
        let used = |slot_index, calls| {
            assert!((0..calls).all(|_| take(&rate, slot_index, START, SECOND).is_some()));
            rate.measure(10 * SECOND);
            rate.used_thousandths()
        };
        assert_eq!([used(1, 90), used(2, 50), used(1, 0)], [900, 500, 0]);
        rate.refund_abandoned(1, 0);
        assert_eq!(used(1, 11), 100, "a refunded call does not count");
    }
}
