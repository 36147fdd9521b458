//! The quotas of key prefixes, and the current usage of each prefix. An *enforced* quota refuses
//! writes. A *trial* quota only counts the writes that it would refuse.
//!
//! The usage of a prefix is a [`PrefixUsage`]: the result of one scan of a RocksDB snapshot, plus
//! the changes of all later writes. It exists only in memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use arc_swap::{ArcSwap, Guard};
use bytes::Bytes;
use metastore_domain::Mutation;
use metastore_domain::quota::{Amount, Balance, Ceiling, CeilingTracker, Limit, Prefixes};
use parking_lot::{FairMutex, FairMutexGuard, Mutex};

use crate::log_throttle::LogThrottle;

/// The current quotas. Readers take no lock.
#[derive(Debug, Default)]
pub struct PrefixQuotas {
    lists: ArcSwap<QuotaLists>,
    /// Held while a group of log entries is applied, until its changes are added to the usages. So
    /// a scan cannot take its snapshot in the middle of a write. The lock is fair, so that a
    /// backlog of writes cannot keep a new quota from being measured.
    writing: FairMutex<()>,
}

#[derive(Debug, Default)]
pub struct QuotaLists {
    pub enforced: Prefixes<PrefixQuota>,
    pub trial: Prefixes<PrefixQuota>,
}

/// A quota, and the list that contains it.
#[derive(Debug, Clone, Copy)]
pub struct ListedQuota<'l> {
    pub quota: &'l PrefixQuota,
    pub is_trial: bool,
}

/// A quota as the settings define it.
#[derive(Debug)]
pub struct QuotaDefinition {
    pub prefix: Bytes,
    /// The prefix as it is written in the settings.
    pub name: String,
    pub limit: Limit,
}

#[derive(Debug)]
pub struct PrefixQuota {
    /// The prefix as it is written in the settings.
    pub name: String,
    pub limit: Limit,
    /// The usage of the prefix. An enforced and a trial quota with the same prefix share it, and it
    /// is kept when the settings are reloaded.
    pub usage: Arc<PrefixUsage>,
    /// The refusals are kept across reloads while the prefix stays in its list.
    pub refusals: Arc<Refusals>,
    /// Tracks the size up to which existing keys may grow above the quota, because Kubernetes
    /// enlarges an object before it deletes it. It is kept across reloads while the prefix stays in
    /// its list and the byte limit is unchanged.
    ceiling_tracker: Arc<Mutex<CeilingTracker>>,
}

/// The writes that a quota has refused, or that a trial quota would have refused.
#[derive(Debug, Default)]
pub struct Refusals {
    count: AtomicU64,
    last_ms: AtomicI64,
    /// Allows one log message in 60,000 ms.
    log_throttle: LogThrottle<60_000>,
}

/// The keys and bytes that a prefix uses, and those that proposals have reserved in it.
#[derive(Debug)]
pub struct PrefixUsage {
    pub prefix: Bytes,
    state: Mutex<UsageState>,
}

#[derive(Debug, Default)]
struct UsageState {
    /// Until the scan ends, `balance.used` contains only the changes since its snapshot.
    balance: Balance,
    is_measured: bool,
}

impl PrefixQuotas {
    pub fn lists(&self) -> Guard<Arc<QuotaLists>> {
        self.lists.load()
    }

    /// Replaces the quotas, and carries over the state of the prefixes that stay. Calls must not
    /// overlap.
    pub fn replace(&self, enforced: Vec<QuotaDefinition>, trial: Vec<QuotaDefinition>) {
        let old = self.lists();
        let mut usages: Vec<_> = old.all().map(|listed| Arc::clone(&listed.quota.usage)).collect();
        let enforced = build_list(enforced, &old.enforced, &mut usages);
        let trial = build_list(trial, &old.trial, &mut usages);
        self.lists.store(Arc::new(QuotaLists { enforced, trial }));
    }

    /// Returns a guard that keeps scans from beginning. The caller must record its mutations in the
    /// returned [`Changes`], which is `None` if there are no quotas.
    pub(crate) fn begin_write(&self) -> (FairMutexGuard<'_, ()>, Option<Changes>) {
        let writing = self.writing.lock();
        let lists = self.lists();
        if lists.all().next().is_none() {
            return (writing, None);
        }
        let zeros = |list: &Prefixes<PrefixQuota>| vec![Amount::ZERO; list.values().count()];
        let changes = Changes {
            lists: Arc::clone(&lists),
            enforced: zeros(&lists.enforced),
            trial: zeros(&lists.trial),
        };
        (writing, Some(changes))
    }

    /// Resets `usage` and calls `snapshot`, both between two writes. So `usage` accumulates exactly
    /// the changes that the snapshot lacks.
    pub fn begin_scan<T>(&self, usage: &PrefixUsage, snapshot: impl FnOnce() -> T) -> T {
        let _writing = self.writing.lock();
        usage.state.lock().balance.used = Amount::ZERO;
        snapshot()
    }
}

/// Builds the list that replaces `old_list`. `usages` contains the usage of every prefix that is
/// known so far in either list, and the usages of new prefixes are added to it.
fn build_list(
    definitions: Vec<QuotaDefinition>,
    old_list: &Prefixes<PrefixQuota>,
    usages: &mut Vec<Arc<PrefixUsage>>,
) -> Prefixes<PrefixQuota> {
    let mut quotas = Vec::new();
    for QuotaDefinition { prefix, name, limit } in definitions {
        let usage = find_or_add_usage(usages, &prefix);
        let old_quota = old_list.find(&prefix);
        let refusals = match old_quota {
            Some(old) => Arc::clone(&old.refusals),
            None => Arc::default(),
        };
        let ceiling_tracker = match old_quota {
            Some(old) if old.limit.bytes == limit.bytes => Arc::clone(&old.ceiling_tracker),
            _ => Arc::default(),
        };
        quotas.push((prefix, PrefixQuota { name, limit, usage, refusals, ceiling_tracker }));
    }
    quotas.into_iter().collect()
}

fn find_or_add_usage(usages: &mut Vec<Arc<PrefixUsage>>, prefix: &Bytes) -> Arc<PrefixUsage> {
    if let Some(known) = usages.iter().find(|usage| usage.prefix == *prefix) {
        return Arc::clone(known);
    }
    let usage = Arc::new(PrefixUsage { prefix: prefix.clone(), state: Mutex::default() });
    usages.push(Arc::clone(&usage));
    usage
}

impl QuotaLists {
    /// Returns the enforced quotas first.
    pub fn all(&self) -> impl Iterator<Item = ListedQuota<'_>> {
        let enforced = self.enforced.values().map(|quota| ListedQuota { quota, is_trial: false });
        enforced.chain(self.trial.values().map(|quota| ListedQuota { quota, is_trial: true }))
    }
}

impl PrefixQuota {
    /// Adds `change` to the usage, and updates the allowance.
    fn publish_change(&self, change: Amount) {
        let mut state = self.usage.state.lock();
        state.balance.used += change;
        if state.is_measured {
            self.update_allowance(state.balance.used);
        }
    }

    /// Updates the allowance with the current usage of the prefix, and returns the ceiling up to
    /// which existing keys may grow. Returns `None` if the quota has no byte limit.
    pub fn update_allowance(&self, used: Amount) -> Option<Ceiling> {
        let limit = self.limit.bytes?;
        Some(self.ceiling_tracker.lock().record_usage(limit, used))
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
    pub fn record(&self, now_ms: i64) -> bool {
        self.last_ms.store(now_ms, Ordering::Relaxed);
        self.count.fetch_add(1, Ordering::Release);
        self.log_throttle.allow(now_ms).is_some()
    }
}

impl PrefixUsage {
    /// The usage of the prefix, or `None` until the scan has ended.
    pub fn used(&self) -> Option<Amount> {
        self.with_balance(|balance| balance.used)
    }

    /// Runs `access` under the lock. If the scan has not ended yet, returns `None` instead.
    pub fn with_balance<T>(&self, access: impl FnOnce(&mut Balance) -> T) -> Option<T> {
        let mut state = self.state.lock();
        state.is_measured.then(|| access(&mut state.balance))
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
    lists: Arc<QuotaLists>,
    /// The change of each quota of `lists.enforced`, in the order of that list.
    enforced: Vec<Amount>,
    /// The same for `lists.trial`.
    trial: Vec<Amount>,
}

impl Changes {
    pub(crate) fn add(&mut self, mutation: &Mutation) {
        let Some((key, change)) = Amount::of_mutation(mutation) else { return };
        add_to_quotas_of_key(&self.lists.enforced, &mut self.enforced, key, change);
        add_to_quotas_of_key(&self.lists.trial, &mut self.trial, key, change);
    }

    /// Adds the changes to the usages, once they are written.
    pub(crate) fn publish(self) {
        let changes = self.enforced.iter().chain(&self.trial);
        for (ListedQuota { quota, is_trial }, change) in self.lists.all().zip(changes) {
            if *change == Amount::ZERO {
                continue;
            }
            // A trial quota shares its usage with an enforced quota of the same prefix, which has
            // already added the change. Only the trial quota's allowance remains to be updated.
            let is_already_added =
                is_trial && self.lists.enforced.find(&quota.usage.prefix).is_some();
            quota.publish_change(if is_already_added { Amount::ZERO } else { *change });
        }
    }
}

/// Adds `change` for each quota of `list` that covers `key`. `amounts` is in the order of `list`.
fn add_to_quotas_of_key(
    list: &Prefixes<PrefixQuota>,
    amounts: &mut [Amount],
    key: &[u8],
    change: Amount,
) {
    for position in list.positions(key) {
        if let Some(amount) = amounts.get_mut(position) {
            *amount += change;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicBool;
    use std::sync::mpsc;
    use std::time::{Duration, Instant};
    use std::{fs, thread};

    use super::*;

    #[test]
    fn a_waiting_scan_begins_before_the_next_write() {
        let quotas = PrefixQuotas::default();
        let usage = find_or_add_usage(&mut Vec::new(), &Bytes::from("a/"));
        // With an unfair lock, the scan would still win some rounds.
        for _round in 0..20 {
            let has_begun = AtomicBool::new(false);
            let (send_path, path) = mpsc::sync_channel(1);
            thread::scope(|scope| {
                let write = quotas.begin_write();
                scope.spawn(|| {
                    send_path.send(fs::canonicalize("/proc/thread-self/status").unwrap()).unwrap();
                    quotas.begin_scan(&usage, || has_begun.store(true, Ordering::Relaxed));
                });
                let status = path.recv().unwrap();
                let deadline = Instant::now() + Duration::from_secs(20);
                while !fs::read_to_string(&status).unwrap().contains("S (sleeping)") {
                    assert!(Instant::now() < deadline, "the scan does not wait for the lock");
                    thread::yield_now();
                }
                drop(write);
                let _next_write = quotas.begin_write();
                assert!(has_begun.load(Ordering::Relaxed));
            });
        }
    }
}
