//! Waits for a change of the member's status, which other threads make without a notification.

use std::time::Duration;

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns when `holds` does.
pub(super) async fn until(holds: impl Fn() -> bool) {
    while !holds() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
