//! Records the progress of one attempt at a take-over, in which a standby replaces its source
//! cluster. Changes of the attempt's phase are proposed through raft. Messages go to the log, and
//! to the operator's running `take-over` command.

use metastore_domain::Command;
use metastore_domain::command::Follow;
use metastore_domain::role::{Cause, Change, Phase};

use crate::api::standby::Task;
use crate::api::take_over_calls::explain_undone;
use crate::api::{AS_MEMBER, Worker};
use crate::server::standby::session::Failure;

/// A handle for the attempt with the number `attempt`.
#[derive(Clone, Copy)]
pub(super) struct AttemptHandle<'w> {
    pub worker: &'w Worker,
    pub attempt: u64,
}

impl AttemptHandle<'_> {
    /// Whether this attempt is the cluster's newest, and is in `phase`.
    pub(super) fn is_in(self, phase: Phase) -> bool {
        let newest = self.worker.context.replica.status.state().take_over;
        newest.is_some_and(|newest| (newest.attempt, newest.phase) == (self.attempt, phase))
    }

    pub(super) async fn propose(self, change: Change) -> Result<(), Failure> {
        let command = Command::Follow(Follow::TakeOver { attempt: self.attempt, change });
        Ok(self.worker.propose(command, AS_MEMBER).await.map(drop)?)
    }

    pub(super) async fn undo(self, cause: Cause) -> Result<(), Failure> {
        self.propose(Change::Undo(cause)).await?;
        tracing::warn!(reason = explain_undone(cause), "the take-over was undone");
        Ok(())
    }

    /// Reports progress. A message that equals the previous one is not logged again.
    pub(super) fn report_progress(self, step: &str) {
        if self.worker.context.take_over.note(self.attempt, step) {
            tracing::info!(attempt = self.attempt, step, "the take-over proceeds");
        }
    }

    /// Reports a problem to the command, and in the member's status. The attempt continues.
    pub(super) fn report_problem(self, reason: &str) {
        self.worker.context.take_over.note(self.attempt, reason);
        self.worker.context.following.fail(Task::TakeOver, reason);
    }
}
