//! Clears the alarm NOSPACE when the quota has grown: with the volume, by a reload or at a restart.
//!
//! The data is usually a little below the quota that has refused a write. So the size alone does
//! not show that a restart has brought a larger quota, and the data directory records the last one.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::api::Worker;
use crate::replica::Phase;
use crate::store::directory::{Directory, Name};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Never returns.
pub(crate) async fn follow(worker: Arc<Worker>, directory: Arc<Directory>) {
    let status = &worker.context.replica.status;
    let record = directory.record(Name::Quota);
    let mut recorded = record.text().and_then(|text| text.trim().parse::<i64>().ok());
    let mut known = recorded;
    worker.context.until(|state| state.phase == Phase::Serving).await;
    loop {
        let quota = status.quota_bytes();
        if known != Some(quota) && settle_alarm(&worker, known, quota).await {
            known = Some(quota);
        }
        if let Some(quota) = known
            && known != recorded
        {
            let record = record.clone();
            // On a full disk this fails, and the next round tries again.
            if let Ok(Ok(())) = spawn_blocking(move || record.write(format!("{quota}\n"))).await {
                recorded = known;
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Clears the alarm if `quota` is larger than the `old` one. Returns `false` if that must be tried
/// again.
async fn settle_alarm(worker: &Worker, old: Option<i64>, quota: i64) -> bool {
    let status = &worker.context.replica.status;
    let limit = |quota: i64| if quota < 0 { i64::MAX } else { quota };
    let Some(old) = old else {
        // Earlier releases record no quota. One with space for any request has refused none.
        let request_bytes = worker.context.settings().limits.max_request_bytes;
        let space = limit(quota).saturating_sub(status.logical_bytes());
        let is_ample = usize::try_from(space).is_ok_and(|space| space > request_bytes);
        return !is_ample || worker.clear_quota_alarm().await;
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
