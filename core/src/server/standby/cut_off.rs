//! Transfers the leadership of a standby away from a leader that cannot reach the source. Only the
//! leader copies the source's changes, so the whole standby would otherwise fall behind.

use std::convert::Infallible;
use std::time::Duration;

use tokio::time::timeout;

use crate::api::Context;
use crate::api::leader::transfers;
use crate::api::standby::Task;
use crate::clock;
use crate::replica::scaled_minute_ms;

/// How long a leader keeps its role while it cannot reach the source.
const TRANSFER_AFTER: Duration = Duration::from_secs(10);
/// The minimum time between two leadership transfers by this member, with the exceptions in
/// [`CutOffTransfer::blocks_another`]. Transfers do not help if the source fails for every leader,
/// for example because the copying saturates the network.
const TRANSFER_INTERVAL_MS: i64 = 3_600_000;

/// A leadership transfer that this member began because it could not reach the source.
pub(super) struct CutOffTransfer {
    at_ms: i64,
    has_failed: bool,
    /// Whether this member has since reached the source for a minute without a failure. Tests can
    /// shorten that minute.
    has_had_stable_contact: bool,
}

impl CutOffTransfer {
    /// Whether this transfer rules out another one at `now_ms`. It does so for
    /// [`TRANSFER_INTERVAL_MS`], unless one of the following is true:
    ///
    /// * The transfer failed.
    /// * This member has had stable contact with the source since.
    /// * Any leader has since begun a voluntary transfer (for priority, or because it was slow),
    ///   which may have brought the leadership back. Such transfers have their own backoff.
    fn blocks_another(&self, context: &Context, now_ms: i64) -> bool {
        if self.has_failed || self.has_had_stable_contact {
            return false;
        }
        let cluster_backoff = context.peers.backoff.get();
        let has_later_voluntary_transfer =
            cluster_backoff.last_voluntary.is_some_and(|it| it.at_ms > self.at_ms);
        !has_later_voluntary_transfer && now_ms - self.at_ms <= TRANSFER_INTERVAL_MS
    }
}

/// Transfers the leadership whenever this member has failed to poll the source ([`Task::Lag`]) for
/// [`TRANSFER_AFTER`]. The new leader is a voter that has not reported such a failure itself.
///
/// The caller keeps `last_transfer`, because this future is dropped when the member stops leading.
pub(super) async fn transfer_if_cut_off(
    context: &Context,
    last_transfer: &mut Option<CutOffTransfer>,
) -> Infallible {
    loop {
        let contact_began_ms = clock::monotonic_ms();
        context.following.until_failing(Task::Lag).await;
        let was_contact_stable = clock::monotonic_ms() - contact_began_ms >= scaled_minute_ms();
        if was_contact_stable && let Some(transfer) = last_transfer.as_mut() {
            transfer.has_had_stable_contact = true;
        }
        let recovery = context.following.until_working(Task::Lag);
        let has_recovered = timeout(TRANSFER_AFTER, recovery).await.is_ok();
        let now_ms = clock::monotonic_ms();
        if has_recovered
            || last_transfer.as_ref().is_some_and(|it| it.blocks_another(context, now_ms))
        {
            continue;
        }
        if let Some(next) = transfers::best_voter(context, |it| !it.report.lacks_source).await {
            tracing::warn!("this member cannot reach the source, and transfers the leadership");
            // The transfer is recorded first, because this future is dropped when it succeeds.
            let transfer = last_transfer.insert(CutOffTransfer {
                at_ms: now_ms,
                has_failed: false,
                has_had_stable_contact: false,
            });
            transfer.has_failed = transfers::transfer(context, next).await.is_err();
        }
    }
}
