//! Reports the progress of a migration: in the member's status for the sidecar, and in the log for
//! people.

use crate::clock::monotonic_ms;
use crate::replica::{MemberStatus, Phase};

const LOG_INTERVAL_MS: i64 = 5000;

/// The process is in the phase `Migrating` while this value lives. The startup probe passes when
/// the number of rows rises, so a long migration is not restarted.
pub(super) struct Progress<'b> {
    status: &'b MemberStatus,
    total: u64,
    logged_at: i64,
}

impl<'b> Progress<'b> {
    pub(super) fn begin(status: &'b MemberStatus, total: u64) -> Self {
        status.set_replay(0, total);
        status.set_phase(Phase::Migrating);
        Self { status, total, logged_at: monotonic_ms() }
    }

    pub(super) fn report(&mut self, rows: u64) {
        self.status.set_replay(rows, self.total);
        if monotonic_ms() - self.logged_at >= LOG_INTERVAL_MS {
            self.logged_at = monotonic_ms();
            tracing::info!(rows, total = self.total, "the migration of the data is in progress");
        }
    }
}

impl Drop for Progress<'_> {
    fn drop(&mut self) {
        self.status.set_phase(Phase::Starting);
        self.status.set_replay(0, 0);
    }
}
