//! Transfers the leadership of a standby away from a leader that cannot reach the source. Only the
//! leader copies the source's changes, so the whole standby would otherwise fall behind.

use std::convert::Infallible;
use std::time::Duration;

use tokio::time::timeout;

use crate::api::Context;
use crate::api::leader::transfers;
use crate::api::standby::Task;
use crate::clock;
use crate::replica::minute_ms;

/// How long a leader keeps its role while it cannot reach the source.
const TRANSFER_AFTER: Duration = Duration::from_secs(10);
/// The minimum time between two leadership transfers by this member, unless it has reached the
/// source for a minute in between. Transfers do not help if the source fails for every leader, for
/// example because the copying saturates the network.
const TRANSFER_INTERVAL_MS: i64 = 3_600_000;
/// Transfers the leadership whenever this member has failed to poll the source ([`Task::Lag`]) for
/// [`TRANSFER_AFTER`]. The new leader is a voter that has not reported such a failure itself.
///
/// `last_transfer_ms` is the time of the last such transfer. The caller keeps it, because this
/// future is dropped when the member stops leading.
pub(super) async fn transfer_if_cut_off(
    context: &Context,
    last_transfer_ms: &mut Option<i64>,
) -> Infallible {
    loop {
        let contact_began_ms = clock::monotonic_ms();
        context.following.until_failing(Task::Lag).await;
        // After a minute of contact with the source, the last transfer no longer counts. Tests can
        // shorten that minute.
        let contact_ms = clock::monotonic_ms() - contact_began_ms;
        if contact_ms >= minute_ms() {
            *last_transfer_ms = None;
        }
        let recovery = context.following.until_working(Task::Lag);
        let has_recovered = timeout(TRANSFER_AFTER, recovery).await.is_ok();
        let now_ms = clock::monotonic_ms();
        if has_recovered || !may_transfer(context, *last_transfer_ms, now_ms) {
            continue;
        }
        if let Some(next) = transfers::best_voter(context, |it| !it.report.lacks_source).await {
            tracing::warn!("this member cannot reach the source, and transfers the leadership");
            // Record the time first, because this future is dropped when the transfer succeeds.
            *last_transfer_ms = Some(now_ms);
            if transfers::transfer(context, next).await.is_err() {
                *last_transfer_ms = None;
            }
        }
    }
}

/// Whether [`TRANSFER_INTERVAL_MS`] allows another transfer.
fn may_transfer(context: &Context, last_transfer_ms: Option<i64>, now_ms: i64) -> bool {
    let Some(last_transfer_ms) = last_transfer_ms else { return true };
    // A later voluntary transfer (for priority, or away from a slow leader) may have brought the
    // leadership back. That lifts the interval, because voluntary transfers have their own backoff.
    let last_voluntary_ms = context.peers.backoff.get().last.map(|transfer| transfer.at_ms);
    let is_lifted = last_voluntary_ms.is_some_and(|at_ms| at_ms > last_transfer_ms);
    is_lifted || now_ms - last_transfer_ms > TRANSFER_INTERVAL_MS
}
