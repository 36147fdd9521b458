//! Clears the alarm NOSPACE when the storage quota has grown, because the volume was enlarged or
//! because the setting was changed by a reload or a restart.
//!
//! When a write is refused, the data is usually still a little below the quota. So after a restart,
//! the size of the data does not show whether the quota has grown. The data directory therefore
//! records the last quota.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::api::Worker;
use crate::replica::Phase;
use crate::store::directory::{Directory, Name};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The result of an attempt to handle a new quota.
#[derive(PartialEq, Eq)]
enum Attempt {
    /// The alarm was cleared, or there is no reason to clear it.
    Done,
    MustRetry,
}

/// Checks the quota once a second, clears the alarm if the quota has grown, and records the new
/// quota. Never returns.
pub(crate) async fn follow(worker: Arc<Worker>, directory: Arc<Directory>) {
    let status = &worker.context.replica.status;
    let file = directory.record(Name::Quota);
    // `recorded` is the quota in the file. `handled` is the last quota for which the alarm was
    // dealt with, and it is written to the file only afterwards.
    let mut recorded = file.text().and_then(|text| text.trim().parse::<i64>().ok());
    let mut handled = recorded;
    worker.context.until(|state| state.phase == Phase::Serving).await;
    loop {
        let quota = status.quota_bytes();
        if handled != Some(quota)
            && handle_new_quota(&worker, handled, quota).await == Attempt::Done
        {
            handled = Some(quota);
        }
        if handled != recorded
            && let Some(handled_quota) = handled
        {
            let file = file.clone();
            // On a full disk this fails, and the next round tries again.
            if let Ok(Ok(())) =
                spawn_blocking(move || file.write(format!("{handled_quota}\n"))).await
            {
                recorded = handled;
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Clears the alarm if `quota` is larger than the `old` one.
async fn handle_new_quota(worker: &Worker, old: Option<i64>, quota: i64) -> Attempt {
    match old {
        // No quota is recorded, for example after an upgrade from an earlier release. If even the
        // largest request fits now, the alarm must have been raised under other conditions.
        None if fits_any_request(worker, quota) => clear_alarm(worker).await,
        Some(old) if limit_bytes(quota) > limit_bytes(old) => {
            // After a restart, the entry that raised the alarm may not be applied yet.
            let has_leader = worker.context.replica.status.leader() != 0;
            if !has_leader || worker.linearize().await.is_err() {
                return Attempt::MustRetry;
            }
            tracing::info!(quota_bytes = quota, "the quota has grown");
            clear_alarm(worker).await
        }
        _ => Attempt::Done,
    }
}

async fn clear_alarm(worker: &Worker) -> Attempt {
    if worker.clear_quota_alarm().await { Attempt::Done } else { Attempt::MustRetry }
}

/// Whether `quota` leaves space for the largest allowed request.
fn fits_any_request(worker: &Worker, quota: i64) -> bool {
    let request_bytes = worker.context.settings().limits.max_request_bytes;
    let space = limit_bytes(quota).saturating_sub(worker.context.replica.status.logical_bytes());
    usize::try_from(space).is_ok_and(|space| space > request_bytes)
}

/// The size that `quota` allows. A negative quota means that there is no limit.
fn limit_bytes(quota: i64) -> i64 {
    if quota < 0 { i64::MAX } else { quota }
}
