//! How failed logins slow further ones. Pure: the time is an argument.
//!
//! Failures count by user and address together, so a guesser cannot lock a user out of other
//! machines. Each failure is forgotten [`INTERVAL`] after the one before it. A success forgets no
//! failure: a guesser may share its address with the real user.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use crate::api::limits::Address;

/// A login waits while this many failures are remembered.
pub(super) const FREE_FAILURES: u32 = 5;
/// After the free failures, one attempt is allowed in this time.
pub(super) const INTERVAL: Duration = Duration::from_secs(1);
/// All further users of an address share one record, and so do all further addresses. No record is
/// evicted: a guesser could otherwise clear its own with other names.
const USERS_MAX: usize = 256;
const ADDRESSES_MAX: usize = 1024;

/// A keyed digest of a user's name, so that a long name takes no more memory than a short one.
pub(super) type UserId = u128;

/// The user and the address of a login.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Caller {
    pub(super) user: UserId,
    pub(super) address: Address,
}

/// The time at which all failures are forgotten.
#[derive(Clone, Copy, Debug, Default)]
struct Record(Option<Instant>);

impl Record {
    fn remaining(self, now: Instant) -> Duration {
        self.0.map_or(Duration::ZERO, |end| end.saturating_duration_since(now))
    }
}

#[derive(Debug, Default)]
struct OfAddress {
    users: HashMap<UserId, Record>,
    other_users: Record,
}

#[derive(Debug, Default)]
pub(super) struct Throttle {
    addresses: HashMap<Address, OfAddress>,
    other_addresses: Record,
    swept: Option<Instant>,
}

impl Throttle {
    /// How long the caller must wait before its next attempt.
    pub(super) fn delay(&mut self, caller: Caller, now: Instant) -> Duration {
        self.sweep(now);
        let record = match self.addresses.get(&caller.address) {
            Some(known) => match known.users.get(&caller.user) {
                Some(record) => *record,
                None if known.users.len() >= USERS_MAX => known.other_users,
                None => Record::default(),
            },
            None if self.addresses.len() >= ADDRESSES_MAX => self.other_addresses,
            None => Record::default(),
        };
        record.remaining(now).saturating_sub(INTERVAL * (FREE_FAILURES - 1))
    }

    /// Counts an attempt as a failure.
    pub(super) fn charge(&mut self, caller: Caller, now: Instant) {
        let record = self.record(caller);
        record.0 = Some(now + record.remaining(now) + INTERVAL);
    }

    /// Takes back the charge for an attempt that succeeded.
    pub(super) fn refund(&mut self, caller: Caller, now: Instant) {
        let record = self.record(caller);
        record.0 = Some(now + record.remaining(now).saturating_sub(INTERVAL));
    }

    fn record(&mut self, Caller { user, address }: Caller) -> &mut Record {
        if self.addresses.len() >= ADDRESSES_MAX && !self.addresses.contains_key(&address) {
            return &mut self.other_addresses;
        }
        let known = self.addresses.entry(address).or_default();
        if known.users.len() >= USERS_MAX && !known.users.contains_key(&user) {
            return &mut known.other_users;
        }
        known.users.entry(user).or_default()
    }

    /// Removes the records without failures, at most once in an interval.
    fn sweep(&mut self, now: Instant) {
        if self.swept.is_some_and(|swept| now < swept + INTERVAL) {
            return;
        }
        self.swept = Some(now);
        self.addresses.retain(|_, known| {
            known.users.retain(|_, record| !record.remaining(now).is_zero());
            !known.users.is_empty() || !known.other_users.remaining(now).is_zero()
        });
    }
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use super::*;

    fn caller(user: UserId, address: u32) -> Caller {
        Caller { user, address: IpAddr::V4(Ipv4Addr::from_bits(address)).into() }
    }

    /// Fails as often as is allowed without a delay, and says how often that was.
    fn exhaust(throttle: &mut Throttle, caller: Caller, now: Instant) -> u32 {
        let mut failures = 0;
        while throttle.delay(caller, now).is_zero() {
            throttle.charge(caller, now);
            failures += 1;
        }
        failures
    }

    #[test]
    fn after_the_free_failures_one_attempt_is_allowed_in_each_interval() {
        let (mut throttle, now) = (Throttle::default(), Instant::now());
        assert_eq!(exhaust(&mut throttle, caller(1, 1), now), FREE_FAILURES);
        assert_eq!(throttle.delay(caller(1, 1), now), INTERVAL);
        for step in 1..20 {
            assert_eq!(exhaust(&mut throttle, caller(1, 1), now + INTERVAL * step), 1);
        }
        assert_eq!(exhaust(&mut throttle, caller(1, 1), now + INTERVAL * 30), FREE_FAILURES);
    }

    #[test]
    fn other_users_and_other_addresses_are_not_slowed() {
        let (mut throttle, now) = (Throttle::default(), Instant::now());
        exhaust(&mut throttle, caller(1, 1), now);
        assert!(throttle.delay(caller(2, 1), now).is_zero());
        assert!(throttle.delay(caller(1, 2), now).is_zero());
    }

    #[test]
    fn a_success_is_free_and_forgets_no_failure() {
        let (mut throttle, now) = (Throttle::default(), Instant::now());
        throttle.charge(caller(1, 1), now);
        for _ in 0..100 {
            throttle.charge(caller(1, 1), now);
            throttle.refund(caller(1, 1), now);
        }
        assert_eq!(exhaust(&mut throttle, caller(1, 1), now), FREE_FAILURES - 1);
    }

    #[test]
    fn many_names_clear_no_record_and_slow_no_other_address() {
        let (mut throttle, now) = (Throttle::default(), Instant::now());
        exhaust(&mut throttle, caller(0, 1), now);
        for user in 1..10_000 {
            exhaust(&mut throttle, caller(user, 1), now);
        }
        assert_eq!(throttle.addresses[&caller(0, 1).address].users.len(), USERS_MAX);
        assert_eq!(throttle.delay(caller(0, 1), now), INTERVAL);
        assert_eq!(throttle.delay(caller(10_000, 1), now), INTERVAL);
        assert!(throttle.delay(caller(0, 2), now).is_zero());
    }

    #[test]
    fn many_addresses_take_bounded_memory_and_are_forgotten() {
        let (mut throttle, now) = (Throttle::default(), Instant::now());
        for address in 0..10_000 {
            exhaust(&mut throttle, caller(1, address), now);
        }
        assert_eq!(throttle.addresses.len(), ADDRESSES_MAX);
        assert!(throttle.delay(caller(1, 1), now + INTERVAL * FREE_FAILURES).is_zero());
        assert!(throttle.addresses.is_empty());
    }
}
