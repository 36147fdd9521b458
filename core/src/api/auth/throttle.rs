//! Delays logins after repeated failures. The code is pure: the time is an argument.
//!
//! Failures are counted for each pair of user and address, so an attacker cannot lock a user out
//! from other machines. One failure is forgotten in each [`INTERVAL`]. A successful login does not
//! clear earlier failures, because an attacker may share an address with the real user.
//!
//! An IPv6 /64 may be a LAN with many hosts, or one host with many addresses. Therefore 16 of its
//! addresses are counted separately, and all further ones together.

use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, Ipv6Addr};
use std::time::{Duration, Instant};

use crate::api::limits::Address;

/// A login waits while this many failures are remembered.
pub(super) const FREE_FAILURES: u32 = 5;
/// After the free failures, one attempt is allowed in this time.
pub(super) const INTERVAL: Duration = Duration::from_secs(1);
/// The most users of one address that have their own record. All further users share one record. No
/// record is evicted, or an attacker could clear its own record by trying other names.
const USERS_MAX: usize = 256;
/// The most hosts, and the most networks, that have their own records ([`Origin`]). Further hosts
/// count as their network, and all further networks share one record.
const ADDRESSES_MAX: usize = 1024;
/// The addresses of one /64 that are counted separately.
const HOSTS_MAX: usize = 16;

/// A keyed digest of a user's name, so that a long name takes no more memory than a short one.
pub(super) type UserId = u128;

/// The user and the address of a login.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Caller {
    pub(super) user: UserId,
    pub(super) address: IpAddr,
}

/// The remembered failures, stored as the time at which all of them will be forgotten. Each failure
/// moves that time one [`INTERVAL`] later.
#[derive(Clone, Copy, Debug, Default)]
struct Record {
    forgotten_at: Option<Instant>,
}

impl Record {
    fn remaining(self, now: Instant) -> Duration {
        self.forgotten_at.map_or(Duration::ZERO, |end| end.saturating_duration_since(now))
    }
}

/// Where failures are counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Origin {
    /// One IPv6 address.
    Host(Ipv6Addr),
    /// One IPv4 address, or the addresses of a /64 that have no records of their own.
    Network(Address),
}

/// The failures of one [`Origin`], by user.
#[derive(Debug, Default)]
struct Records {
    users: HashMap<UserId, Record>,
    other_users: Record,
}

impl Records {
    fn get(&self, user: UserId) -> Record {
        let shared =
            if self.users.len() >= USERS_MAX { self.other_users } else { Record::default() };
        self.users.get(&user).copied().unwrap_or(shared)
    }

    fn entry(&mut self, user: UserId) -> &mut Record {
        if self.users.len() >= USERS_MAX && !self.users.contains_key(&user) {
            return &mut self.other_users;
        }
        self.users.entry(user).or_default()
    }

    /// Removes the records without failures. Returns whether any failure is left.
    fn sweep(&mut self, now: Instant) -> bool {
        self.users.retain(|_, record| !record.remaining(now).is_zero());
        !self.users.is_empty() || !self.other_users.remaining(now).is_zero()
    }
}

#[derive(Debug, Default)]
pub(super) struct Throttle {
    /// Ordered, so that the addresses of a /64 are adjacent.
    hosts: BTreeMap<Ipv6Addr, Records>,
    networks: HashMap<Address, Records>,
    other_networks: Record,
    swept_at: Option<Instant>,
}

impl Throttle {
    /// How long the caller must wait before its next attempt.
    pub(super) fn delay(&mut self, Caller { user, address }: Caller, now: Instant) -> Duration {
        self.sweep(now);
        let record = match self.origin(address) {
            Origin::Host(host) => self.hosts.get(&host).map(|records| records.get(user)),
            Origin::Network(network) => match self.networks.get(&network) {
                Some(records) => Some(records.get(user)),
                None if self.networks.len() >= ADDRESSES_MAX => Some(self.other_networks),
                None => None,
            },
        };
        // The caller may try again as soon as fewer than `FREE_FAILURES` failures are remembered.
        let tolerated = INTERVAL * (FREE_FAILURES - 1);
        record.unwrap_or_default().remaining(now).saturating_sub(tolerated)
    }

    /// Counts an attempt as a failure. Returns where it was counted.
    pub(super) fn charge(&mut self, caller: Caller, now: Instant) -> Origin {
        let origin = self.origin(caller.address);
        let record = self.record_mut(origin, caller.user);
        record.forgotten_at = Some(now + record.remaining(now) + INTERVAL);
        origin
    }

    /// Takes back the charge for an attempt that succeeded.
    pub(super) fn refund(&mut self, origin: Origin, user: UserId, now: Instant) {
        let record = match origin {
            // The host was swept meanwhile. `record_mut` would add it without checking for room.
            Origin::Host(host) if !self.hosts.contains_key(&host) => return,
            _ => self.record_mut(origin, user),
        };
        record.forgotten_at = Some(now + record.remaining(now).saturating_sub(INTERVAL));
    }

    /// Decides where the failures of an address are counted. An IPv6 address is counted separately
    /// if it already has a record, or if there is room for another one.
    fn origin(&self, address: IpAddr) -> Origin {
        let IpAddr::V6(host) = address else { return Origin::Network(address.into()) };
        // These are the first and the last address of the host's /64.
        let host_bits = u128::from(u64::MAX);
        let first = Ipv6Addr::from_bits(host.to_bits() & !host_bits);
        let last = Ipv6Addr::from_bits(host.to_bits() | host_bits);
        let has_space =
            self.hosts.len() < ADDRESSES_MAX && self.hosts.range(first..=last).count() < HOSTS_MAX;
        if has_space || self.hosts.contains_key(&host) {
            Origin::Host(host)
        } else {
            Origin::Network(address.into())
        }
    }

    /// Returns the record that counts this user's failures at `origin`, and creates it if there is
    /// room.
    fn record_mut(&mut self, origin: Origin, user: UserId) -> &mut Record {
        let is_full = self.networks.len() >= ADDRESSES_MAX;
        match origin {
            Origin::Host(host) => self.hosts.entry(host).or_default().entry(user),
            Origin::Network(network) if is_full && !self.networks.contains_key(&network) => {
                &mut self.other_networks
            }
            Origin::Network(network) => self.networks.entry(network).or_default().entry(user),
        }
    }

    /// Removes the records without failures, at most once in an interval.
    fn sweep(&mut self, now: Instant) {
        if self.swept_at.is_some_and(|swept_at| now < swept_at + INTERVAL) {
            return;
        }
        self.swept_at = Some(now);
        self.hosts.retain(|_, records| records.sweep(now));
        self.networks.retain(|_, records| records.sweep(now));
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn caller(user: UserId, address: u32) -> Caller {
        Caller { user, address: IpAddr::V4(Ipv4Addr::from_bits(address)) }
    }

    fn in_network(network: u16, host: u16) -> Caller {
        Caller { user: 1, address: IpAddr::from([0xfd00, 0, 0, network, 0, 0, 0, host]) }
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
        let mut throttle = Throttle::default();
        let now = Instant::now();
        assert_eq!(exhaust(&mut throttle, caller(1, 1), now), FREE_FAILURES);
        assert_eq!(throttle.delay(caller(1, 1), now), INTERVAL);
        for step in 1..20 {
            assert_eq!(exhaust(&mut throttle, caller(1, 1), now + INTERVAL * step), 1);
        }
        assert_eq!(exhaust(&mut throttle, caller(1, 1), now + INTERVAL * 30), FREE_FAILURES);
    }

    #[test]
    fn other_users_and_other_addresses_are_not_slowed() {
        let mut throttle = Throttle::default();
        let now = Instant::now();
        exhaust(&mut throttle, caller(1, 1), now);
        assert!(throttle.delay(caller(2, 1), now).is_zero());
        assert!(throttle.delay(caller(1, 2), now).is_zero());
    }

    #[test]
    fn an_ipv6_host_slows_no_neighbour_and_gains_little_from_more_addresses() {
        let mut throttle = Throttle::default();
        let now = Instant::now();
        for user in 0..1000 {
            exhaust(&mut throttle, Caller { user, ..in_network(1, 0) }, now);
        }
        let attempts: u32 =
            (1..5000).map(|it| exhaust(&mut throttle, in_network(1, it), now)).sum();
        // The other 15 hosts, and the rest of the network.
        assert_eq!(attempts, 16 * FREE_FAILURES);
        assert!(throttle.delay(in_network(2, 1), now).is_zero());
        assert!(throttle.delay(caller(1, 1), now).is_zero());
    }

    #[test]
    fn a_success_is_free_and_forgets_no_failure() {
        let mut throttle = Throttle::default();
        let now = Instant::now();
        throttle.charge(caller(1, 1), now);
        for _ in 0..100 {
            let origin = throttle.charge(caller(1, 1), now);
            throttle.refund(origin, 1, now);
        }
        assert_eq!(exhaust(&mut throttle, caller(1, 1), now), FREE_FAILURES - 1);
    }

    #[test]
    fn many_names_clear_no_record_and_slow_no_other_address() {
        let mut throttle = Throttle::default();
        let now = Instant::now();
        exhaust(&mut throttle, caller(0, 1), now);
        for user in 1..10_000 {
            exhaust(&mut throttle, caller(user, 1), now);
        }
        assert_eq!(throttle.networks[&Address::from(caller(0, 1).address)].users.len(), USERS_MAX);
        assert_eq!(throttle.delay(caller(0, 1), now), INTERVAL);
        assert_eq!(throttle.delay(caller(10_000, 1), now), INTERVAL);
        assert!(throttle.delay(caller(0, 2), now).is_zero());
    }

    #[test]
    fn many_addresses_take_bounded_memory_and_are_forgotten() {
        let mut throttle = Throttle::default();
        let now = Instant::now();
        for address in 0..10_000 {
            exhaust(&mut throttle, caller(1, address), now);
        }
        assert_eq!(throttle.networks.len(), ADDRESSES_MAX);
        assert!(throttle.delay(caller(1, 1), now + INTERVAL * FREE_FAILURES).is_zero());
        assert!(throttle.networks.is_empty());
    }
}
