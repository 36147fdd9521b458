//! Checks a command against the quotas of key prefixes. Like the check of disk space, this runs
//! before the command is proposed. A refusal raises no alarm.
//!
//! An *enforced* quota refuses writes. A *trial* quota only counts the writes that it would refuse.

use std::sync::Arc;

use metastore_domain::quota::{self, Amount, Balance, Verdict};
use metastore_domain::{Command, Fault};

use crate::clock;
use crate::replica::read::Reader;
use crate::replica::status::quotas::{Lists, Sum};

/// The space that a proposal has reserved in each prefix that it writes to. Dropping the value
/// releases the space, so keep it until the proposal has an outcome.
#[derive(Debug, Default)]
pub struct Reservation(Vec<(Arc<Sum>, Amount)>);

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
    pub fn if_ample(lists: &Lists, command: &Command) -> Option<Self> {
        let mut reservation = Self::default();
        let mut is_ample = true;
        quota::growth_at_most(command, &lists.enforced, &mut |position, at_most| {
            if is_ample && let Some(quota) = lists.enforced.get(position) {
                is_ample = reservation
                    .try_reserve(&quota.sum, at_most, |it| it.is_ample(quota.limit, at_most));
            }
        });
        is_ample.then_some(reservation)
    }

    /// Reads the rows that the command replaces or deletes, and reserves the difference.
    pub fn exact(
        reader: &Reader,
        lists: &Lists,
        command: &Command,
    ) -> Result<Result<Self, Refusal>, Fault> {
        let mut reservation = Self::default();
        let mut temporary_refusal = None;
        for (position, growth) in reader.growth(command, &lists.enforced)? {
            let Some(quota) = lists.enforced.get(position) else { continue };
            let mut verdict = Verdict::Fits;
            reservation.try_reserve(&quota.sum, growth.added, |balance| {
                verdict = balance.verdict(quota.limit, quota.observe(balance.used), growth);
                verdict == Verdict::Fits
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

    /// Reserves `amount` in `sum` if `fits` accepts the current balance, and returns whether it
    /// did. If the prefix is not measured yet, reserves nothing and returns `true`.
    fn try_reserve(
        &mut self,
        sum: &Arc<Sum>,
        amount: Amount,
        fits: impl FnOnce(&Balance) -> bool,
    ) -> bool {
        let reserve = |balance: &mut Balance| {
            let fits = fits(balance);
            if fits {
                balance.reserved += amount;
                self.0.push((Arc::clone(sum), amount));
            }
            fits
        };
        sum.with_balance(reserve).unwrap_or(true)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        for (sum, amount) in &self.0 {
            sum.with_balance(|balance| balance.reserved -= *amount);
        }
    }
}

impl Refusal {
    /// Counts and logs that the client gets this refusal.
    pub fn record(self, lists: &Lists) {
        if let Some(quota) = lists.enforced.get(self.position)
            && quota.refusals.note(clock::monotonic_ms())
        {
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
pub fn is_near_trial(lists: &Lists, command: &Command) -> bool {
    let mut at_most = Amount::ZERO;
    let mut is_near = false;
    quota::growth_at_most(command, &lists.trial, &mut |position, more| {
        at_most += more;
        let Some(quota) = lists.trial.get(position) else { return };
        is_near |= quota.sum.used().is_some_and(|used| !quota.limit.allows(used, at_most));
    });
    is_near
}

/// Records a refusal for each trial quota that would refuse the command.
pub fn count_for_trial(reader: &Reader, lists: &Lists, command: &Command) -> Result<(), Fault> {
    for (position, growth) in reader.growth(command, &lists.trial)? {
        let Some(quota) = lists.trial.get(position) else { continue };
        let verdict = |balance: &mut Balance| {
            balance.verdict(quota.limit, quota.observe(balance.used), growth)
        };
        if quota.sum.with_balance(verdict) == Some(Verdict::Full) {
            quota.refusals.note(clock::monotonic_ms());
        }
    }
    Ok(())
}
