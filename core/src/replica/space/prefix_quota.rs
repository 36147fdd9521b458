//! Checks a command against the quotas of key prefixes. Like the check of disk space, this runs
//! before the command is proposed. A refusal raises no alarm.
//!
//! An *enforced* quota refuses writes. A *trial* quota only counts the writes that it would refuse.
//! Existing keys may grow beyond a quota's limit by an *allowance*, and the sum of the two is the
//! *ceiling*.

use std::sync::Arc;

use metastore_domain::quota::{self, Amount, Balance, Verdict};
use metastore_domain::{Command, Fault};

use crate::clock;
use crate::replica::read::Reader;
use crate::replica::status::quotas::{PrefixUsage, QuotaLists};

/// The space that a proposal has reserved in each prefix that it writes to. Dropping the value
/// releases the space, so keep it until the proposal has an outcome.
#[derive(Debug, Default)]
pub struct Reservation {
    reserved: Vec<(Arc<PrefixUsage>, Amount)>,
}

/// A quota that has no space for a command.
#[derive(Debug, Clone, Copy)]
pub struct Refusal {
    /// Whether stored keys fill the quota. If not, proposals in flight have reserved the remaining
    /// space, and the command may fit later.
    pub is_full: bool,
    /// The position of the quota in the list of enforced quotas.
    position: usize,
}

impl Reservation {
    /// The fast path: reserves an upper bound of the command's growth without reading the store.
    /// Returns `None` if a prefix is near its limit, and the caller must then use [`Self::exact`].
    pub fn if_ample(lists: &QuotaLists, command: &Command) -> Option<Self> {
        let mut reservation = Self::default();
        let mut is_ample = true;
        quota::growth_at_most(command, &lists.enforced, &mut |position, at_most| {
            // The callback cannot end the iteration, so it skips the quotas after one that is near
            // its limit. Any verdict other than `Fits` only means that nothing is reserved.
            if is_ample && let Some(quota) = lists.enforced.get(position) {
                let verdict = reservation.reserve_if_fits(&quota.usage, at_most, |balance| {
                    if balance.can_reserve_upper_bound(quota.limit, at_most) {
                        Verdict::Fits
                    } else {
                        Verdict::Wait
                    }
                });
                is_ample = verdict == Verdict::Fits;
            }
        });
        is_ample.then_some(reservation)
    }

    /// Reads the rows that the command replaces or deletes, and reserves the difference. The outer
    /// error is a failed read, and the inner error is the refusal of a quota. A full quota takes
    /// precedence over one that refuses only temporarily.
    pub fn exact(
        reader: &Reader,
        lists: &QuotaLists,
        command: &Command,
    ) -> Result<Result<Self, Refusal>, Fault> {
        let mut reservation = Self::default();
        let mut temporary_refusal = None;
        for (position, growth) in reader.growth(command, &lists.enforced)? {
            let Some(quota) = lists.enforced.get(position) else { continue };
            let verdict = reservation.reserve_if_fits(&quota.usage, growth.added, |balance| {
                let ceiling = quota.update_allowance(balance.used);
                balance.verdict(quota.limit, ceiling, growth)
            });
            match verdict {
                Verdict::Fits => {}
                Verdict::Wait => temporary_refusal = Some(Refusal { is_full: false, position }),
                Verdict::Full => return Ok(Err(Refusal { is_full: true, position })),
            }
        }
        match temporary_refusal {
            Some(refusal) => Ok(Err(refusal)),
            None => Ok(Ok(reservation)),
        }
    }

    /// Calls `judge` with the current balance of `usage`, reserves `amount` if the verdict is
    /// `Fits`, and returns the verdict. If the prefix is not measured yet, reserves nothing and
    /// returns `Fits`.
    fn reserve_if_fits(
        &mut self,
        usage: &Arc<PrefixUsage>,
        amount: Amount,
        judge: impl FnOnce(&Balance) -> Verdict,
    ) -> Verdict {
        let verdict = usage.with_balance(|balance| {
            let verdict = judge(balance);
            if verdict == Verdict::Fits {
                balance.reserved += amount;
                self.reserved.push((Arc::clone(usage), amount));
            }
            verdict
        });
        verdict.unwrap_or(Verdict::Fits)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        for (usage, amount) in &self.reserved {
            usage.with_balance(|balance| balance.reserved -= *amount);
        }
    }
}

impl Refusal {
    /// Counts and logs that the client gets this refusal.
    pub fn record(self, lists: &QuotaLists) {
        let Some(quota) = lists.enforced.get(self.position) else { return };
        let should_log = quota.refusals.record(clock::monotonic_ms());
        if should_log {
            tracing::warn!(
                prefix = quota.name,
                refused = quota.refusals.count(),
                "a prefix quota has refused a write; delete keys with this prefix, or raise its \
                 limit in METASTORE_PREFIX_QUOTAS"
            );
        }
    }
}

/// Whether a trial quota may have no space for the command. Reads nothing.
pub fn may_exceed_trial(lists: &QuotaLists, command: &Command) -> bool {
    // One total is kept for all quotas. It can only overestimate the growth of each.
    let mut at_most = Amount::ZERO;
    let mut is_near = false;
    quota::growth_at_most(command, &lists.trial, &mut |position, more| {
        at_most += more;
        let Some(quota) = lists.trial.get(position) else { return };
        is_near |= quota.usage.used().is_some_and(|used| !quota.limit.allows(used, at_most));
    });
    is_near
}

/// Records a refusal for each trial quota that would refuse the command.
pub fn count_for_trial(
    reader: &Reader,
    lists: &QuotaLists,
    command: &Command,
) -> Result<(), Fault> {
    for (position, growth) in reader.growth(command, &lists.trial)? {
        let Some(quota) = lists.trial.get(position) else { continue };
        let verdict = quota.usage.with_balance(|balance| {
            let ceiling = quota.update_allowance(balance.used);
            balance.verdict(quota.limit, ceiling, growth)
        });
        if verdict == Some(Verdict::Full) {
            quota.refusals.record(clock::monotonic_ms());
        }
    }
    Ok(())
}
