//! One rate limit. The library `governor` decides whether a call is within the limit. This file
//! supplies its state store, which has a fixed size and accepts later charges: for delayed calls,
//! and for the bytes of responses.

use std::cell::Cell;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use governor::clock::Clock;
use governor::middleware::NoOpMiddleware;
use governor::nanos::Nanos;
use governor::state::StateStore;
use governor::{Quota, RateLimiter};
use metastore_settings::{RateRule, Unit};

use super::clients::NUMBERS;
use crate::clock;

/// Bytes are counted in units of this size.
const CELL_BYTES: u64 = 1 << 10;

/// After a rule for all clients has delayed two different clients, the rule counts as shared for
/// this time (see [`Rate::take`]). The time is long, so that a client that calls rarely is admitted
/// too.
const SHARED: Duration = Duration::from_secs(3600);

/// The clock of all rules, in the time since the start of the process.
pub(super) fn now() -> Duration {
    at(clock::monotonic_us())
}

/// Converts microseconds of the monotonic clock to the clock of the rules.
pub(super) fn at(monotonic_us: i64) -> Duration {
    Duration::from_micros(monotonic_us.unsigned_abs())
}

thread_local! {
    /// The time of the check that this thread makes, since the start of the process.
    static NOW: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// The clock that `governor` reads. All rules of a call are checked at the same time.
#[derive(Debug, Clone, Copy)]
struct TimeOfCheck;

impl Clock for TimeOfCheck {
    type Instant = Duration;

    fn now(&self) -> Duration {
        NOW.get()
    }
}

/// The state of a rule for one client, or for all clients together. Each call writes to it, so it
/// has its own cache line: that avoids false sharing between workers.
#[derive(Debug, Default)]
#[repr(align(64))]
struct Slot {
    /// `governor`'s state: the time, in nanoseconds, at which the full burst is available again.
    due: AtomicU64,
    /// All calls. The calls admitted at once are `calls - delayed - refused`: another counter would
    /// slow down every call.
    calls: AtomicU64,
    delayed: AtomicU64,
    refused: AtomicU64,
    /// Reservations that were refunded.
    refunded: AtomicU64,
    /// Nanoseconds of the rate that bytes have taken.
    carried: AtomicU64,
    /// Nanoseconds of the rate that were taken up to the last measurement.
    measured: AtomicU64,
}

/// One slot for each client number, or a single slot if the rule applies to all clients together.
#[derive(Debug, Clone)]
struct Slots(Arc<[Slot]>);

impl Slots {
    fn get(&self, number: usize) -> &Slot {
        let last = self.0.len() - 1;
        #[expect(clippy::indexing_slicing, reason = "there is at least one slot")]
        &self.0[number.min(last)]
    }
}

impl StateStore for Slots {
    type Key = usize;

    fn measure_and_replace<T, F, E>(&self, number: &usize, decide: F) -> Result<T, E>
    where
        F: Fn(Option<Nanos>) -> Result<(T, Nanos), E>,
    {
        let due = &self.get(*number).due;
        let mut before = due.load(Ordering::Relaxed);
        loop {
            let (decision, after) = decide(Some(before.into()))?;
            let order = Ordering::Relaxed;
            match due.compare_exchange_weak(before, after.as_u64(), order, order) {
                Ok(_) => return Ok(decision),
                Err(now) => before = now,
            }
        }
    }
}

/// A rule with its state.
#[derive(Debug)]
pub(super) struct Rate {
    pub rule: RateRule,
    /// The text of the rule, as in the settings.
    pub name: String,
    limiter: RateLimiter<usize, Slots, TimeOfCheck, NoOpMiddleware<Duration>>,
    slots: Slots,
    /// For a rule that applies to all clients together: the calls of each client that wait. No call
    /// waits for a trial rule.
    waiting: Box<[AtomicU64]>,
    /// The client whose call was delayed last, and until when the rule is shared, in nanoseconds.
    last_delayed: AtomicUsize,
    shared_until: AtomicU64,
    /// Nanoseconds of the rate that a call takes, or a byte for a rule about bytes.
    unit_nanos: f64,
    /// Nanoseconds of the rate that the admission of a call takes.
    call_nanos: u64,
    /// The highest number of admitted calls that was reported.
    reported: AtomicU64,
    /// The use at the last measurement, in thousandths of the rate.
    used: AtomicU64,
}

/// What a rule has counted since it took effect.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    pub admitted: u64,
    pub delayed: u64,
    pub refused: u64,
}

impl Rate {
    pub(super) fn new(rule: RateRule) -> Self {
        let cells = |amount: u64| {
            let cells = if rule.unit == Unit::Bytes { amount / CELL_BYTES } else { amount };
            NonZeroU32::new(u32::try_from(cells).unwrap_or(u32::MAX)).unwrap_or(NonZeroU32::MIN)
        };
        let quota = Quota::per_second(cells(rule.rate)).allow_burst(cells(rule.burst));
        let (slots, waiting) = if rule.per_client { (NUMBERS, 0) } else { (1, NUMBERS) };
        let slots = Slots((0..slots).map(|_| Slot::default()).collect());
        let unit_nanos = 1e9 / rule.rate as f64;
        let units = if rule.unit == Unit::Bytes { CELL_BYTES as f64 } else { 1.0 };
        // The limiter takes the present time of its clock as its origin. That origin must be 0.
        NOW.set(Duration::ZERO);
        Self {
            name: rule.to_string(),
            limiter: RateLimiter::new(quota, slots.clone(), TimeOfCheck),
            slots,
            waiting: (0..waiting).map(|_| AtomicU64::new(0)).collect(),
            last_delayed: AtomicUsize::new(usize::MAX),
            shared_until: AtomicU64::new(0),
            unit_nanos,
            call_nanos: (units * unit_nanos) as u64,
            reported: AtomicU64::new(0),
            used: AtomicU64::new(0),
            rule,
        }
    }

    /// Charges a call of this client. Returns how long the call has to wait. If it may not wait
    /// that long, the call takes nothing.
    ///
    /// When several clients share a rule, the time that the waiting calls of one client take counts
    /// twice. So one client fills at most half of the longest wait, and the calls of the other
    /// clients are still admitted.
    pub(super) fn take(
        &self,
        number: usize,
        now: Duration,
        may_wait: &mut impl FnMut(Duration) -> bool,
    ) -> Result<Duration, Duration> {
        NOW.set(now);
        let slot = self.slots.get(number);
        // Writes first, to own the cache line. The limiter reads the slot and then writes it, which
        // would otherwise transfer the line from another core twice.
        slot.calls.fetch_add(1, Ordering::Relaxed);
        let Err(not_until) = self.limiter.check_key(&number) else { return Ok(Duration::ZERO) };
        let wait = not_until.wait_time_from(now);
        if !may_wait(wait.saturating_add(self.own_part(number, now))) {
            slot.refused.fetch_add(1, Ordering::Relaxed);
            return Err(wait);
        }
        // The next call waits behind this one.
        slot.charge(self.call_nanos, now);
        slot.delayed.fetch_add(1, Ordering::Relaxed);
        Ok(wait)
    }

    /// The time that the waiting calls of this client take, if the rule is shared.
    fn own_part(&self, number: usize, now: Duration) -> Duration {
        let Some(calls) = self.waiting.get(number) else { return Duration::ZERO };
        let nanos = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        let last = self.last_delayed.load(Ordering::Relaxed);
        if last != number {
            self.last_delayed.store(number, Ordering::Relaxed);
            if last != usize::MAX {
                self.shared_until.store(nanos(now + SHARED), Ordering::Relaxed);
            }
        }
        if self.shared_until.load(Ordering::Relaxed) < nanos(now) {
            return Duration::ZERO;
        }
        Duration::from_nanos(self.call_nanos.saturating_mul(calls.load(Ordering::Relaxed)))
    }

    /// Another rule has refused the call, so it takes nothing here and does not count. `delayed` is
    /// 1 if this rule has delayed it, else 0.
    pub(super) fn forget_call(&self, number: usize, delayed: u64) {
        let slot = self.slots.get(number);
        slot.refund(self.call_nanos);
        slot.delayed.fetch_sub(delayed, Ordering::Relaxed);
        slot.calls.fetch_sub(1, Ordering::Relaxed);
    }

    /// Refunds an abandoned call: its charge, or for a rule about bytes the `bytes` of its request.
    pub(super) fn refund(&self, number: usize, bytes: usize) {
        let slot = self.slots.get(number);
        slot.refund(if self.is_about_bytes() { self.nanos(bytes) } else { self.call_nanos });
        slot.refunded.fetch_add(1, Ordering::Relaxed);
    }

    /// A call of this client waits from now on.
    pub(super) fn wait_begins(&self, number: usize) {
        if let Some(calls) = self.waiting.get(number) {
            calls.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(super) fn wait_ends(&self, number: usize) {
        if let Some(calls) = self.waiting.get(number) {
            calls.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Charges bytes that a call has carried; only for rules about bytes. Later calls wait until
    /// the rate has covered these bytes.
    pub(super) fn charge(&self, number: usize, bytes: usize, now: Duration) {
        let slot = self.slots.get(number);
        let nanos = self.nanos(bytes);
        slot.charge(nanos, now);
        slot.carried.fetch_add(nanos, Ordering::Relaxed);
    }

    /// Charges the real bytes of a request instead of the 1 KiB that [`Self::take`] has charged;
    /// only for rules about bytes.
    pub(super) fn charge_request(&self, number: usize, bytes: usize) {
        let slot = self.slots.get(number);
        let nanos = self.nanos(bytes);
        let corrected = |due: u64| Some(due.saturating_add(nanos).saturating_sub(self.call_nanos));
        let _before = slot.due.fetch_update(Ordering::Relaxed, Ordering::Relaxed, corrected);
        slot.carried.fetch_add(nanos, Ordering::Relaxed);
    }

    fn nanos(&self, bytes: usize) -> u64 {
        (bytes as f64 * self.unit_nanos) as u64
    }

    pub(super) fn is_about_bytes(&self) -> bool {
        self.rule.unit == Unit::Bytes
    }

    /// Whether this client has its full burst again, like a new client.
    pub(super) fn has_recovered(&self, number: usize, now: Duration) -> bool {
        !self.rule.per_client
            || u128::from(self.slots.get(number).due.load(Ordering::Relaxed)) <= now.as_nanos()
    }

    /// Resets the rate of slot `number`, because a new client gets that slot.
    pub(super) fn forget(&self, number: usize) {
        if self.rule.per_client {
            self.slots.get(number).due.store(0, Ordering::Relaxed);
        }
    }

    /// The sum over all clients.
    pub(super) fn counts(&self) -> Counts {
        let of = |count: &AtomicU64| count.load(Ordering::Relaxed);
        let sum = self.slots.0.iter().fold(Counts::default(), |sum, slot| Counts {
            admitted: sum.admitted + of(&slot.calls),
            delayed: sum.delayed + of(&slot.delayed),
            refused: sum.refused + of(&slot.refused),
        });
        let admitted = sum.admitted.saturating_sub(sum.delayed + sum.refused);
        // A call that is being refused looks admitted for a moment. The number that is reported
        // must not go down.
        let reported = self.reported.fetch_max(admitted, Ordering::Relaxed);
        Counts { admitted: admitted.max(reported), ..sum }
    }

    /// Measures how much of the rate was taken since the last time, `time` ago, by the client that
    /// took most.
    pub(super) fn measure(&self, time: Duration) {
        // A rule about bytes counts its use in `carried`, not by calls.
        let call_nanos = if self.is_about_bytes() { 0 } else { self.call_nanos };
        let taken = self.slots.0.iter().map(|slot| slot.newly_taken(call_nanos)).max();
        let used = u128::from(taken.unwrap_or_default()) * 1000 / time.as_nanos().max(1);
        self.used.store(u64::try_from(used).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// What was measured last, in thousandths of the rate.
    pub(super) fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }
}

impl Slot {
    fn refund(&self, nanos: u64) {
        let less = |due: u64| Some(due.saturating_sub(nanos));
        let _before = self.due.fetch_update(Ordering::Relaxed, Ordering::Relaxed, less);
    }

    fn charge(&self, nanos: u64, now: Duration) {
        let now = u64::try_from(now.as_nanos()).unwrap_or(u64::MAX);
        let charged = |due: u64| Some(due.max(now).saturating_add(nanos));
        let _before = self.due.fetch_update(Ordering::Relaxed, Ordering::Relaxed, charged);
    }

    /// Nanoseconds of the rate that were taken since the last measurement.
    fn newly_taken(&self, call_nanos: u64) -> u64 {
        let of = |count: &AtomicU64| count.load(Ordering::Relaxed);
        let calls = of(&self.calls).saturating_sub(of(&self.refused) + of(&self.refunded));
        let taken = calls.saturating_mul(call_nanos).saturating_add(of(&self.carried));
        taken.saturating_sub(self.measured.swap(taken, Ordering::Relaxed))
    }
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

    fn take(rate: &Rate, number: usize, now: Duration, max_wait: Duration) -> Option<Duration> {
        rate.take(number, now, &mut |wait| wait <= max_wait).ok()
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
        let counts = Counts { admitted: 4, delayed: 11, refused: 1 };
        assert_eq!(rate.counts(), counts);
    }

    #[test]
    fn bytes_are_charged_afterwards() {
        let rate = rate("read=1MiB/2MiB");
        assert_eq!(take(&rate, 0, START, SECOND), Some(Duration::ZERO));
        rate.charge(0, 4 << 20, START);
        let wait = take(&rate, 0, START, 5 * SECOND).unwrap();
        assert!(wait.abs_diff(2 * SECOND) < Duration::from_millis(10), "{wait:?}");
        assert_eq!(take(&rate, 0, START, SECOND), None);
        assert_eq!(take(&rate, 0, START + 5 * SECOND, SECOND), Some(Duration::ZERO));
    }

    #[test]
    fn small_requests_take_their_bytes_and_no_more() {
        let rate = rate("read=1MiB/1MiB");
        let small = |number: usize| {
            let is_admitted = take(&rate, 0, START, Duration::ZERO).is_some();
            rate.charge_request(0, 100);
            is_admitted && number > 0
        };
        assert_eq!((1..10_000).filter(|number| small(*number)).count(), 9_999);
    }

    #[test]
    fn each_client_has_its_own_rate() {
        let rate = rate("client:write=1/1");
        let take = |number| take(&rate, number, START, Duration::ZERO).is_some();
        assert!(take(1) && !take(1) && take(2));
        rate.refund(2, 0);
        assert!(take(2));
        assert!(!rate.has_recovered(1, START) && rate.has_recovered(1, START + SECOND));
        rate.forget(1);
        assert!(take(1));
    }

    #[test]
    fn one_client_fills_at_most_half_of_the_wait_for_a_shared_rule() {
        let rate = rate("Put=10/1");
        let waits = |number| {
            let is_admitted = take(&rate, number, START, SECOND).is_some();
            if is_admitted {
                rate.wait_begins(number);
            }
            is_admitted
        };
        assert_eq!(take(&rate, 1, START, SECOND), Some(Duration::ZERO));
        assert_eq!((0..100).filter(|_| waits(1)).count(), 10, "alone it has all of the second");
        assert!(!waits(2), "another client comes");
        (0..10).for_each(|_| {
            rate.wait_ends(1);
            rate.refund(1, 0);
        });
        assert_eq!((0..100).filter(|_| waits(1)).count(), 5, "now it gets half");
        assert!(waits(2) && waits(3) && !waits(1));
    }

    #[test]
    fn the_use_is_that_of_the_busiest_client_now() {
        let rate = rate("client:Put=10/100");
        let used = |number, calls| {
            assert!((0..calls).all(|_| take(&rate, number, START, SECOND).is_some()));
            rate.measure(10 * SECOND);
            rate.used()
        };
        assert_eq!([used(1, 90), used(2, 50), used(1, 0)], [900, 500, 0]);
        rate.refund(1, 0);
        assert_eq!(used(1, 11), 100, "a refunded call does not count");
    }
}
