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

/// Checks the quota once a second, clears the alarm if the quota has grown, and records the new
/// quota. Never returns.
pub(crate) async fn follow(worker: Arc<Worker>, directory: Arc<Directory>) {
    let status = &worker.context.replica.status;
    let record = directory.record(Name::Quota);
    // `recorded` is the quota in the file. `handled` is the last quota for which the alarm was
    // dealt with, and it is written to the file only afterwards.
    let mut recorded = record.text().and_then(|text| text.trim().parse::<i64>().ok());
    let mut handled = recorded;
    worker.context.until(|state| state.phase == Phase::Serving).await;
    loop {
        let quota = status.quota_bytes();
        if handled != Some(quota) && clear_alarm_if_grown(&worker, handled, quota).await {
            handled = Some(quota);
        }
        if let Some(quota) = handled
            && handled != recorded
        {
            let record = record.clone();
            // On a full disk this fails, and the next round tries again.
            if let Ok(Ok(())) = spawn_blocking(move || record.write(format!("{quota}\n"))).await {
                recorded = handled;
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Clears the alarm if `quota` is larger than the `old` one. Returns `false` if that must be tried
/// again.
async fn clear_alarm_if_grown(worker: &Worker, old: Option<i64>, quota: i64) -> bool {
    let status = &worker.context.replica.status;
    // A negative quota means that there is no limit.
    let limit = |quota: i64| if quota < 0 { i64::MAX } else { quota };
    let Some(old) = old else {
        // No quota is recorded, for example after an upgrade from an earlier release. The alarm is
        // cleared if the largest allowed request fits, because this quota then cannot have raised
        // it.
        let request_bytes = worker.context.settings().limits.max_request_bytes;
        let space = limit(quota).saturating_sub(status.logical_bytes());
        let fits_any_request = usize::try_from(space).is_ok_and(|space| space > request_bytes);
        return if fits_any_request { worker.clear_quota_alarm().await } else { true };
    };
    if limit(quota) <= limit(old) {
        return true;
    }
    // After a restart, the entry that raised the alarm may not be applied yet.
    if status.leader() == 0 || worker.linearize().await.is_err() {
        return false;
    }
    tracing::info!(quota_bytes = quota, "the quota has grown");
    worker.clear_quota_alarm().await
}
