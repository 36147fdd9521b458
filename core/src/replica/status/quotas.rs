//! The quotas of key prefixes, and the current usage of each prefix. An *enforced* quota refuses
//! writes. A *trial* quota only counts the writes that it would refuse.
//!
//! The usage of a prefix is a [`Sum`]: the result of one scan of a RocksDB snapshot, plus the
//! changes of all later writes. It exists only in memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use arc_swap::{ArcSwap, Guard};
use bytes::Bytes;
use metastore_domain::Mutation;
use metastore_domain::quota::{Allowance, Amount, Balance, Ceiling, Limit, Prefixes};
use parking_lot::{Mutex, MutexGuard};

use crate::log_throttle::LogThrottle;

#[derive(Debug, Default)]
pub struct PrefixQuotas {
    lists: ArcSwap<Lists>,
    /// Held while a group of log entries is applied, until its changes are added to the sums. So a
    /// scan cannot take its snapshot in the middle of a write.
    writing: Mutex<()>,
}

#[derive(Debug, Default)]
pub struct Lists {
    pub enforced: Prefixes<PrefixQuota>,
    pub trial: Prefixes<PrefixQuota>,
}

/// A quota, and the list that contains it.
#[derive(Debug, Clone, Copy)]
pub struct Listed<'l> {
    pub quota: &'l PrefixQuota,
    pub is_trial: bool,
}

#[derive(Debug)]
pub struct PrefixQuota {
    /// The prefix as it is written in the settings.
    pub name: String,
    pub limit: Limit,
    /// The usage of the prefix. An enforced and a trial quota with the same prefix share it, and it
    /// is kept when the settings are reloaded.
    pub sum: Arc<Sum>,
    /// The refusals are kept across reloads while the prefix stays in its list.
    pub refusals: Arc<Refusals>,
    /// The bytes by which existing keys may grow above the quota. It is kept across reloads while
    /// the prefix stays in its list and the byte limit is unchanged.
    allowance: Arc<Mutex<Allowance>>,
}

#[derive(Debug, Default)]
pub struct Refusals {
    count: AtomicU64,
    last_ms: AtomicI64,
    lines: LogThrottle<60_000>,
}

#[derive(Debug)]
pub struct Sum {
    pub prefix: Bytes,
    state: Mutex<SumState>,
}

#[derive(Debug, Default)]
struct SumState {
    /// Until the scan ends, `used` has only the changes since its snapshot.
    balance: Balance,
    is_measured: bool,
}

impl PrefixQuotas {
    pub fn lists(&self) -> Guard<Arc<Lists>> {
        self.lists.load()
    }

    /// Replaces the quotas, and carries over the state of the prefixes that stay. Each quota is
    /// given as its prefix, its name and its limit. Calls must not overlap.
    pub fn change(
        &self,
        enforced: Vec<(Bytes, String, Limit)>,
        trial: Vec<(Bytes, String, Limit)>,
    ) {
        let old = self.lists();
        let mut sums: Vec<_> = old.all().map(|listed| Arc::clone(&listed.quota.sum)).collect();
        let mut list = |quotas: Vec<(Bytes, String, Limit)>, before: &Prefixes<PrefixQuota>| {
            let quota = |(prefix, name, limit): (Bytes, String, Limit)| {
                let known = sums.iter().find(|sum| sum.prefix == prefix).cloned();
                let sum = known.unwrap_or_else(|| {
                    let sum = Arc::new(Sum { prefix: prefix.clone(), state: Mutex::default() });
                    sums.push(Arc::clone(&sum));
                    sum
                });
                let previous = before.find(&prefix);
                let refusals =
                    previous.map(|quota| Arc::clone(&quota.refusals)).unwrap_or_default();
                let with_same_limit = previous.filter(|quota| quota.limit.bytes == limit.bytes);
                let allowance =
                    with_same_limit.map(|quota| Arc::clone(&quota.allowance)).unwrap_or_default();
                (prefix, PrefixQuota { name, limit, sum, refusals, allowance })
            };
            quotas.into_iter().map(quota).collect()
        };
        let lists =
            Lists { enforced: list(enforced, &old.enforced), trial: list(trial, &old.trial) };
        self.lists.store(Arc::new(lists));
    }

    /// Returns a guard that keeps scans from beginning. The caller must record its mutations in the
    /// returned [`Changes`], which is `None` if there are no quotas.
    pub(crate) fn begin_write(&self) -> (MutexGuard<'_, ()>, Option<Changes>) {
        let writing = self.writing.lock();
        let lists = self.lists();
        if lists.all().next().is_none() {
            return (writing, None);
        }
        let zeros = |list: &Prefixes<PrefixQuota>| vec![Amount::ZERO; list.values().count()];
        let amounts = [zeros(&lists.enforced), zeros(&lists.trial)];
        (writing, Some(Changes { lists: Arc::clone(&lists), amounts }))
    }

    /// Resets `sum` and calls `snapshot`, both between two writes. So `sum` accumulates exactly the
    /// changes that the snapshot lacks.
    pub fn begin_scan<T>(&self, sum: &Sum, snapshot: impl FnOnce() -> T) -> T {
        let _writing = self.writing.lock();
        sum.state.lock().balance.used = Amount::ZERO;
        snapshot()
    }
}

impl Lists {
    /// Returns the enforced quotas first.
    pub fn all(&self) -> impl Iterator<Item = Listed<'_>> {
        let enforced = self.enforced.values().map(|quota| Listed { quota, is_trial: false });
        enforced.chain(self.trial.values().map(|quota| Listed { quota, is_trial: true }))
    }
}

impl PrefixQuota {
    /// Updates the allowance with the current usage of the prefix, and returns the ceiling up to
    /// which existing keys may grow. Returns `None` if the quota has no byte limit.
    pub fn observe(&self, used: Amount) -> Option<Ceiling> {
        let limit = self.limit.bytes?;
        Some(self.allowance.lock().observe(limit, used))
    }
}

impl Refusals {
    pub fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    /// The time of the newest refusal, if there was any.
    pub fn last_ms(&self) -> Option<i64> {
        (self.count.load(Ordering::Acquire) > 0).then(|| self.last_ms.load(Ordering::Relaxed))
    }

    /// Counts a refusal. Returns whether to log it: at most one is logged in a minute.
    pub fn note(&self, now_ms: i64) -> bool {
        self.last_ms.store(now_ms, Ordering::Relaxed);
        self.count.fetch_add(1, Ordering::Release);
        self.lines.allow(now_ms).is_some()
    }
}

impl Sum {
    /// The usage of the prefix, or `None` until the scan has ended.
    pub fn used(&self) -> Option<Amount> {
        self.with_balance(|balance| balance.used)
    }

    /// Runs `change` under the lock, unless the scan has not ended.
    pub fn with_balance<T>(&self, change: impl FnOnce(&mut Balance) -> T) -> Option<T> {
        let mut state = self.state.lock();
        state.is_measured.then(|| change(&mut state.balance))
    }

    /// Completes the measurement by adding `scanned`, the usage in the snapshot of
    /// [`PrefixQuotas::begin_scan`].
    pub fn end_scan(&self, scanned: Amount) {
        let mut state = self.state.lock();
        state.balance.used += scanned;
        state.is_measured = true;
    }
}

/// The amounts by which the next write changes the usage of each quota.
#[derive(Debug)]
pub(crate) struct Changes {
    lists: Arc<Lists>,
    /// The changes in the enforced list, and those in the trial list.
    amounts: [Vec<Amount>; 2],
}

impl Changes {
    pub(crate) fn add(&mut self, mutation: &Mutation) {
        let Some((key, change)) = Amount::of_mutation(mutation) else { return };
        let Lists { enforced, trial } = &*self.lists;
        for (list, amounts) in [enforced, trial].into_iter().zip(&mut self.amounts) {
            for position in list.positions(key) {
                if let Some(amount) = amounts.get_mut(position) {
                    *amount += change;
                }
            }
        }
    }

    /// Adds the changes to the sums, once they are written.
    pub(crate) fn publish(self) {
        let enforced = &self.lists.enforced;
        let changes = self.amounts.iter().flatten();
        for (Listed { quota, is_trial }, change) in self.lists.all().zip(changes) {
            if *change == Amount::ZERO {
                continue;
            }
            let mut state = quota.sum.state.lock();
            // A trial quota shares its sum with an enforced quota of the same prefix, and the
            // change must be added only once.
            if !is_trial || enforced.find(&quota.sum.prefix).is_none() {
                state.balance.used += *change;
            }
            if state.is_measured {
                quota.observe(state.balance.used);
            }
        }
    }
}
