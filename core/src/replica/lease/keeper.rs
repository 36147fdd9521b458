//! Keeps the deadlines of leases on the leader. A keep-alive moves a deadline here, and is not
//! written to the log. Only a *checkpoint*, which records the remaining time of long leases, is.
//!
//! Deadlines are measured on the *lease clock*. It follows the monotonic clock, but stands still
//! while clients cannot renew their leases, so that no lease expires for that reason.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use metastore_domain::Mutation;
use metastore_domain::lease::Leases;
use metastore_domain::lease::clock::LeaseClock;
use metastore_domain::lease::expiry::{Checkpointed, Deadlines, Listed, TimeToLive};
use parking_lot::{Mutex, MutexGuard};

/// The maximum number of leases in one checkpoint.
const CHECKPOINTS_MAX: usize = 1000;
/// A listing releases the lock after this many leases, because the consensus thread needs it.
const LISTED_AT_ONCE: usize = 4096;
/// This time is added to every lease when a standby takes over from its source cluster, because the
/// source's response to a keep-alive may still be in transit.
const TAKE_OVER_GRACE_MS: i64 = 1000;

/// Whether this member may renew leases.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Renewal {
    NotLeader,
    /// This member leads, but another one may have been elected.
    Suspended,
    /// No other member can lead.
    Always,
    /// This member leads, and may renew leases until this time of the monotonic clock.
    Until(i64),
}

/// A [`Renewal`] that the workers read without a lock. The default is [`Renewal::NotLeader`].
#[derive(Debug, Default)]
struct AtomicRenewal(AtomicI64);

impl AtomicRenewal {
    const NOT_LEADER: i64 = 0;
    const SUSPENDED: i64 = 1;
    const ALWAYS: i64 = i64::MAX;

    fn load(&self) -> Renewal {
        match self.0.load(Ordering::Acquire) {
            Self::NOT_LEADER => Renewal::NotLeader,
            Self::SUSPENDED => Renewal::Suspended,
            Self::ALWAYS => Renewal::Always,
            until_ms => Renewal::Until(until_ms),
        }
    }

    fn store(&self, renewal: Renewal) {
        let encoded = match renewal {
            Renewal::NotLeader => Self::NOT_LEADER,
            Renewal::Suspended => Self::SUSPENDED,
            Renewal::Always => Self::ALWAYS,
            // The monotonic clock starts with the process, and an election takes longer than 1 ms,
            // so this time is never one of the constants.
            Renewal::Until(until_ms) => until_ms,
        };
        self.0.store(encoded, Ordering::Release);
    }
}

/// The replica grants and revokes leases here, and the serving threads renew them. Every `now_ms`
/// parameter is a time of the monotonic clock.
#[derive(Debug, Default)]
pub struct LeaseKeeper {
    /// In the time of `clock`.
    deadlines: Mutex<Deadlines>,
    clock: Mutex<LeaseClock>,
    renewal: AtomicRenewal,
    /// The last term in which this process has led. 0: none.
    led_term: AtomicU64,
    /// See [`Self::confirm`].
    confirmed_at_ms: AtomicI64,
    /// See [`Self::set_refusing`].
    is_refusing: AtomicBool,
    /// The replica's newest reading of the monotonic clock.
    replica_now_ms: AtomicI64,
    /// Leases whose revocation is in the log and not applied, with the index of that entry.
    revoking: Mutex<BTreeMap<i64, u64>>,
    /// Leases granted since the start.
    pub grants: AtomicU64,
    /// Leases revoked since the start, by clients or because they had expired.
    pub revocations: AtomicU64,
    /// A planted bug that the simulator's checks must find: a new leader keeps its old deadlines
    /// instead of restarting them. Only the simulator sets this.
    #[cfg(debug_assertions)]
    pub keeps_deadlines: bool,
}

impl LeaseKeeper {
    /// Whether this member leads, so that its clock decides when leases end.
    pub fn is_kept_here(&self) -> bool {
        self.renewal.load() != Renewal::NotLeader
    }

    /// Whether a lease may be renewed now. The right ends by the clock (`right.rs`), because a
    /// leader that is paused or cut off does not know whether another member leads by now.
    pub fn may_renew(&self, now_ms: i64) -> bool {
        match self.renewal.load() {
            Renewal::NotLeader | Renewal::Suspended => false,
            Renewal::Always => true,
            Renewal::Until(until_ms) => now_ms < until_ms,
        }
    }

    pub fn led_term(&self) -> u64 {
        self.led_term.load(Ordering::Acquire)
    }

    pub(crate) fn set_led_term(&self, term: u64) {
        self.led_term.store(term, Ordering::Release);
    }

    /// Records that a majority has confirmed that this member was still the leader of
    /// [`Self::led_term`] at `at_ms`. A renewal that arrived earlier may then be answered without
    /// the consensus thread, which may be waiting for the disk. That is safe, because any later
    /// leader restarts the lease's deadline after `at_ms`.
    pub fn confirm(&self, at_ms: i64) {
        self.confirmed_at_ms.fetch_max(at_ms, Ordering::AcqRel);
    }

    /// The latest time that was passed to [`Self::confirm`], or 0 if there was none.
    pub fn confirmed_at(&self) -> i64 {
        self.confirmed_at_ms.load(Ordering::Acquire)
    }

    /// Records whether every member refuses keep-alives. The lease clock stands still while they
    /// do.
    pub fn set_refusing(&self, is_refusing: bool) {
        self.is_refusing.store(is_refusing, Ordering::Relaxed);
    }

    /// Whether the log has a revocation of the lease. Another member may have applied it already.
    pub fn is_being_revoked(&self, id: i64) -> bool {
        self.revoking.lock().contains_key(&id)
    }

    /// Forgets the revocations up to the entry `applied`. They may have been rejected.
    pub(crate) fn forget_revocations(&self, applied: u64) {
        self.revoking.lock().retain(|_, index| *index > applied);
    }

    /// Notes that the entry `index`, which this member appends as the leader, revokes a lease.
    pub(crate) fn expect_revocation(&self, id: i64, index: u64) {
        self.revoking.lock().insert(id, index);
    }

    /// Renews a lease. Returns its time to live in seconds, or `None` if it has ended.
    pub fn renew(&self, id: i64, now_ms: i64) -> Result<Option<i64>, Checkpointed> {
        let lease_clock_ms = self.lease_clock_at(now_ms);
        self.deadlines.lock().renew(id, lease_clock_ms)
    }

    /// Returns the granted TTL and the remaining time of a lease.
    pub fn time_to_live(&self, id: i64, now_ms: i64) -> Option<TimeToLive> {
        let lease_clock_ms = self.lease_clock_at(now_ms);
        self.deadlines.lock().time_to_live(id, lease_clock_ms)
    }

    /// The TTL with which the lease was granted, in seconds.
    pub fn granted_ttl(&self, id: i64) -> Option<i64> {
        // The time affects only the remaining time, which is not used.
        self.deadlines.lock().time_to_live(id, 0).map(|time| time.granted)
    }

    /// The ids of all leases, and the [`Self::granted_ttl`] of each.
    pub fn granted_ttls(&self) -> (Vec<i64>, Vec<i64>) {
        let capacity = self.count() + LISTED_AT_ONCE;
        let mut all = (Vec::with_capacity(capacity), Vec::with_capacity(capacity));
        self.list_into(&mut all, |lease| (lease.id, lease.ttl));
        all
    }

    pub fn count(&self) -> usize {
        self.deadlines.lock().count()
    }

    /// The ids of all leases, in ascending order.
    pub fn ids(&self) -> Vec<i64> {
        self.list(|lease| lease.id)
    }

    /// All leases, in the order in which they end.
    pub fn by_deadline(&self) -> Vec<i64> {
        let mut all = self.list(|lease| (lease.deadline, lease.id));
        all.sort_unstable();
        all.iter().map(|(_, id)| *id).collect()
    }

    /// Starts the deadlines of the stored leases. They are provisional, because a new leader
    /// restarts them.
    pub(crate) fn load(&self, leases: &Leases) {
        let deadlines = Deadlines::of(leases, self.lease_clock_at(0));
        *self.deadlines.lock() = deadlines;
    }

    /// Starts the deadline of a lease that was granted for `ttl` seconds.
    pub(crate) fn start_deadline(&self, id: i64, ttl: i64, now_ms: i64) {
        let lease_clock_ms = self.lease_clock_at(now_ms);
        self.deadlines.lock().start(id, ttl, lease_clock_ms);
    }

    /// Records a checkpoint, according to which the lease has `left` seconds left.
    pub(crate) fn checkpoint(&self, id: i64, left: i64, now_ms: i64) {
        let lease_clock_ms = self.lease_clock_at(now_ms);
        self.deadlines.lock().checkpoint(id, left, lease_clock_ms);
    }

    /// Long leases whose remaining time is to be written, with the seconds that each has left.
    pub(crate) fn due_for_checkpoint(&self, now_ms: i64, interval_ms: i64) -> Vec<(i64, i64)> {
        let lease_clock_ms = self.lease_clock_at(now_ms);
        self.deadlines.lock().due_for_checkpoint(lease_clock_ms, interval_ms, CHECKPOINTS_MAX)
    }

    /// Records the replica's newest reading of the monotonic clock, for [`Self::apply_mutation`].
    pub(crate) fn set_now(&self, now_ms: i64) {
        self.replica_now_ms.store(now_ms, Ordering::Relaxed);
    }

    /// Updates deadlines and counters for a grant, checkpoint, revocation or take-over. A deadline
    /// starts at the time of the last [`Self::set_now`], so the time for which the mutation has
    /// waited for a thread or the disk does not shorten the lease.
    pub(crate) fn apply_mutation(&self, mutation: &Mutation) {
        let now_ms = self.replica_now_ms.load(Ordering::Relaxed);
        match mutation {
            Mutation::SetLease { id, ttl } => {
                self.start_deadline(*id, *ttl, now_ms);
                // A TTL of 0 is not a grant. It marks a revoked lease whose remaining keys will be
                // deleted by later entries.
                if *ttl > 0 {
                    self.grants.fetch_add(1, Ordering::Relaxed);
                }
            }
            Mutation::SetLeaseLeft { id, left, .. } => self.checkpoint(*id, *left, now_ms),
            Mutation::RemoveLease { id } => {
                self.deadlines.lock().stop(*id);
                self.revocations.fetch_add(1, Ordering::Relaxed);
            }
            Mutation::SetTakeOver(Some(take_over)) if take_over.has_succeeded() => {
                // This standby has become the primary, and does not know when its source last
                // renewed each lease.
                let lease_clock_ms = self.lease_clock_at(now_ms);
                self.deadlines.lock().restart_all(lease_clock_ms, TAKE_OVER_GRACE_MS);
            }
            _ => {}
        }
    }

    /// Leases that have expired, at most `limit`, in the order in which they ended.
    pub(super) fn expired(&self, now_ms: i64, limit: usize) -> Vec<i64> {
        let lease_clock_ms = self.lease_clock_at(now_ms);
        self.deadlines.lock().expired(lease_clock_ms, limit)
    }

    /// Sets the deadlines of all leases, because this member leads now. A lease gets the time of
    /// its last checkpoint, or its full time. It also gets `grace_ms`, because the clients have to
    /// find the new leader, and because the earlier leader's right to renew may not have ended yet
    /// (`right.rs`).
    pub(crate) fn restart_deadlines(&self, now_ms: i64, grace_ms: i64) {
        // Another leader may have replaced the entries of an earlier leadership.
        self.revoking.lock().clear();
        #[cfg(debug_assertions)]
        if self.keeps_deadlines {
            return;
        }
        let lease_clock_ms = self.lease_clock_at(now_ms);
        self.deadlines.lock().restart_all(lease_clock_ms, grace_ms);
    }

    /// Sets whether this member renews leases. The consensus thread calls this in each iteration.
    ///
    /// The lease clock runs for `span_ms` from `now_ms`, and then stops unless another call extends
    /// that time. It does not run beyond the end of the right to renew, and does not run on if all
    /// members refuse keep-alives.
    pub(crate) fn set_renewal(&self, renewal: Renewal, now_ms: i64, span_ms: i64) {
        match renewal {
            Renewal::NotLeader | Renewal::Always => self.run_clock(now_ms, span_ms),
            Renewal::Until(until_ms) if now_ms < until_ms => {
                self.run_clock(now_ms, span_ms.min(until_ms - now_ms));
            }
            Renewal::Until(_) | Renewal::Suspended => self.clock.lock().stop(now_ms),
        }
        self.renewal.store(renewal);
    }

    /// On a sole voter, lets the lease clock run for another `span_ms`. A worker calls this
    /// periodically. A sole voter renews leases even while its consensus thread is busy, so that
    /// time must count against the leases. A pause of the whole process stops these calls, and does
    /// not count.
    pub fn keep_running(&self, now_ms: i64, span_ms: i64) {
        if self.renewal.load() == Renewal::Always {
            self.run_clock(now_ms, span_ms);
        }
    }

    fn list<T>(&self, select: impl Fn(Listed) -> T) -> Vec<T> {
        let mut all = Vec::with_capacity(self.count() + LISTED_AT_ONCE);
        self.list_into(&mut all, select);
        all
    }

    /// Appends `select` of each lease to `all`, in the order of the ids. A lease that is granted or
    /// revoked during the call may be missing.
    fn list_into<T>(&self, all: &mut impl Extend<T>, select: impl Fn(Listed) -> T) {
        let mut next = Some(i64::MIN);
        while let Some(first) = next {
            let deadlines = self.deadlines.lock();
            let mut leases = deadlines.list_from(first);
            all.extend(leases.by_ref().take(LISTED_AT_ONCE).map(&select));
            next = leases.next().map(|lease| lease.id);
            drop(leases);
            MutexGuard::unlock_fair(deadlines);
        }
    }

    /// Converts a time of the monotonic clock to the lease clock.
    fn lease_clock_at(&self, now_ms: i64) -> i64 {
        self.clock.lock().at(now_ms)
    }

    fn run_clock(&self, now_ms: i64, span_ms: i64) {
        let span_ms = if self.is_refusing.load(Ordering::Relaxed) { 0 } else { span_ms };
        self.clock.lock().run(now_ms, span_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_confirmed_leader_renews_leases() {
        let keeper = LeaseKeeper::default();
        assert!(!keeper.is_kept_here());
        for (renewal, is_kept_here, may_renew) in [
            (Renewal::NotLeader, false, false),
            (Renewal::Suspended, true, false),
            (Renewal::Until(1000), true, false),
            (Renewal::Until(1001), true, true),
            (Renewal::Always, true, true),
        ] {
            keeper.set_renewal(renewal, 900, 100);
            let found = (keeper.is_kept_here(), keeper.may_renew(1000));
            assert_eq!(found, (is_kept_here, may_renew), "{renewal:?}");
        }
    }

    #[test]
    fn no_lease_runs_down_while_all_members_refuse_keep_alives() {
        let keeper = LeaseKeeper::default();
        keeper.start_deadline(7, 6, 1000);
        for (is_refusing, seconds, expired) in [(true, 1..30, vec![]), (false, 30..38, vec![7])] {
            keeper.set_refusing(is_refusing);
            for second in seconds.clone() {
                keeper.set_renewal(Renewal::Until(i64::MAX - 1), 1000 * second, 1000);
            }
            assert_eq!(keeper.expired(1000 * seconds.end, 1), expired);
        }
    }

    #[test]
    fn no_lease_runs_down_while_the_right_to_renew_has_lapsed() {
        for lapsed in [Renewal::Until(1999), Renewal::Suspended] {
            let keeper = LeaseKeeper::default();
            keeper.start_deadline(7, 1, 1000);
            keeper.set_renewal(Renewal::Until(1999), 1900, 300);
            assert!(keeper.expired(2100, 1).is_empty());
            for now_ms in (2100..9000).step_by(100) {
                keeper.set_renewal(lapsed, now_ms, 300);
            }
            assert!(keeper.expired(9000, 1).is_empty());
            keeper.set_renewal(Renewal::Until(9900), 9000, 300);
            assert_eq!(keeper.expired(9001, 1), [7]);
        }
    }

    #[test]
    fn a_listing_in_several_steps_contains_each_lease_once() {
        let keeper = LeaseKeeper::default();
        let ids = -5000..5000;
        keeper.load(&Leases::restore(ids.clone().map(|id| (id, 10_000 - id, 0))));
        assert_eq!(keeper.ids(), Vec::from_iter(ids.clone()));
        assert_eq!(keeper.by_deadline(), Vec::from_iter(ids.rev()));
    }

    #[test]
    fn a_revocation_in_several_entries_is_no_grant() {
        let keeper = LeaseKeeper::default();
        for ttl in [60, 0, 0] {
            keeper.apply_mutation(&Mutation::SetLease { id: 7, ttl });
        }
        keeper.apply_mutation(&Mutation::RemoveLease { id: 7 });
        let counted = [keeper.grants, keeper.revocations].map(AtomicU64::into_inner);
        assert_eq!(counted, [1, 1]);
    }
}
