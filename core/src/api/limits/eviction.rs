//! Tells the tasks of a connection that a limit requires them to close it.

use std::sync::OnceLock;

use tokio::sync::Notify;

#[derive(Debug, Default)]
pub(super) struct Eviction {
    /// The text for the log.
    reason: OnceLock<&'static str>,
    notify: Notify,
}

impl Eviction {
    /// Marks the connection as evicted and wakes its tasks. Only the first reason is kept.
    pub(super) fn begin(&self, reason: &'static str) {
        self.reason.get_or_init(|| reason);
        self.notify.notify_waiters();
    }

    pub(super) fn has_begun(&self) -> bool {
        self.reason.get().is_some()
    }

    /// Waits for the eviction, and returns its first reason.
    pub(super) async fn wait(&self) -> &'static str {
        loop {
            let notified = self.notify.notified();
            match self.reason.get() {
                Some(reason) => return reason,
                None => notified.await,
            }
        }
    }
}
