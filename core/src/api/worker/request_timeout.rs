//! How long a request waits for the replica.
//!
//! A large change, such as a delete of millions of keys, takes longer to apply than the request
//! timeout, and all later entries wait for it. A timeout error would make clients repeat writes
//! that are about to be applied. So the timeout counts from the last progress of a large change.
//! The replica treats the timeouts of proposals in the same way (`replica/deadline.rs`).

use std::pin::pin;
use std::time::Duration;

use tokio::time::error::Elapsed;
use tokio::time::{Instant, timeout};

use crate::clock;
use crate::replica::{CallTimes, MemberStatus};

/// No request waits longer than this, even if a large change is still making progress. A client
/// with a deadline cancels its request earlier.
const WAIT_MAX: Duration = Duration::from_secs(300);

/// The times of a call that proposes now, and whose caller gives up at `deadline`.
pub(super) fn call_times(deadline: Option<Instant>) -> CallTimes {
    let proposed_ms = clock::monotonic_ms();
    let deadline_ms = deadline.map_or(i64::MAX, |it| clock::monotonic_ms_at(it.into_std()));
    let longest_ms = proposed_ms + WAIT_MAX.as_millis() as i64;
    CallTimes { proposed_ms, deadline_ms: deadline_ms.min(longest_ms) }
}

/// Waits for `outcome`. The timeout is `usual`, and is extended while a large change makes
/// progress.
pub(crate) fn wait<T>(
    status: &MemberStatus,
    usual: Duration,
    outcome: impl Future<Output = T>,
) -> impl Future<Output = Result<T, Elapsed>> {
    let since_progress = || {
        let at_ms = status.large_change_at()?;
        Some(Duration::from_millis((clock::monotonic_ms() - at_ms).max(0).cast_unsigned()))
    };
    wait_after_progress(usual, since_progress, outcome)
}

/// `since_progress` returns the time since a large change last made progress, if there was one.
async fn wait_after_progress<T>(
    usual: Duration,
    since_progress: impl Fn() -> Option<Duration>,
    outcome: impl Future<Output = T>,
) -> Result<T, Elapsed> {
    let mut outcome = pin!(outcome);
    let mut next_wait = usual;
    let mut waited = Duration::ZERO;
    loop {
        let result = timeout(next_wait, &mut outcome).await;
        if result.is_ok() {
            return result;
        }
        waited += next_wait;
        let left = since_progress().map_or(Duration::ZERO, |since| usual.saturating_sub(since));
        next_wait = left.min(WAIT_MAX.saturating_sub(waited));
        if next_wait.is_zero() {
            return result;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    /// Waits for an outcome that takes `takes` seconds, while a large change makes progress for the
    /// first `progress` seconds. Returns whether the outcome arrived, and the seconds of the wait.
    async fn waited(progress: Option<u64>, takes: u64) -> (bool, u64) {
        let start = Instant::now();
        let seconds = Duration::from_secs;
        let since = || progress.map(|until| start.elapsed().saturating_sub(seconds(until)));
        let result = wait_after_progress(seconds(7), since, sleep(seconds(takes))).await;
        (result.is_ok(), start.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn the_timeout_counts_from_the_last_progress_of_a_large_change() {
        assert_eq!(waited(None, 1000).await, (false, 7), "no large change");
        assert_eq!(waited(Some(40), 41).await, (true, 41), "a long delete");
        assert_eq!(waited(Some(10), 1000).await, (false, 17), "the disk hangs in its middle");
        assert_eq!(waited(Some(900), 1000).await, (false, 300), "the longest wait");
    }
}
