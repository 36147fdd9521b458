//! Whether the quotas by prefix have space for a command. As for the disk, the check runs before
//! the command is proposed. A refusal raises no alarm.

use std::sync::Arc;

use metastore_domain::quota::{self, Amount, Balance, Verdict};
use metastore_domain::{Command, Fault};

use crate::clock;
use crate::replica::read::Reader;
use crate::replica::status::quotas::{Lists, Sum};

/// Space for a proposal in each of its prefixes. Drop it after the outcome.
#[derive(Debug, Default)]
pub struct Reservation(Vec<(Arc<Sum>, Amount)>);

/// A quota that has no space for a command.
#[derive(Debug, Clone, Copy)]
pub struct Refusal {
    /// Whether stored keys use the space. If not, proposals in flight have only reserved it.
    pub is_full: bool,
    position: usize,
}

impl Reservation {
    /// Reserves an upper bound, and reads nothing. `None` if a prefix is near its limit.
    pub fn if_ample(lists: &Lists, command: &Command) -> Option<Self> {
        let mut reservation = Self::default();
        let mut is_ample = true;
        quota::growth_at_most(command, &lists.enforced, &mut |position, at_most| {
            if is_ample && let Some(quota) = lists.enforced.get(position) {
                is_ample =
                    reservation.add(&quota.sum, at_most, |it| it.is_ample(quota.limit, at_most));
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
        let mut waits = None;
        for (position, growth) in reader.growth(command, &lists.enforced)? {
            let Some(quota) = lists.enforced.get(position) else { continue };
            let mut verdict = Verdict::Fits;
            reservation.add(&quota.sum, growth.added, |balance| {
                verdict = balance.verdict(quota.limit, quota.observe(balance.used), growth);
                verdict == Verdict::Fits
            });
            match verdict {
                Verdict::Fits => {}
                Verdict::Wait => waits = Some(Refusal { is_full: false, position }),
                Verdict::Full => return Ok(Err(Refusal { is_full: true, position })),
            }
        }
        match waits {
            Some(refusal) => Ok(Err(refusal)),
            None => Ok(Ok(reservation)),
        }
    }

    /// Returns `false` if `fits` does. A prefix that is not measured yet has space for everything.
    fn add(&mut self, sum: &Arc<Sum>, amount: Amount, fits: impl FnOnce(&Balance) -> bool) -> bool {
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

/// Counts the command at each trial quota that would refuse it.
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
