//! Proposes the changes of one attempt, and reports its progress to the log and to the command.

use metastore_domain::Command;
use metastore_domain::command::Follow;
use metastore_domain::role::{Cause, Change, Phase};

use crate::api::standby::{self, Task};
use crate::api::{AS_MEMBER, Worker};
use crate::server::standby::session::Failure;

#[derive(Clone, Copy)]
pub(super) struct Notes<'w> {
    pub worker: &'w Worker,
    pub attempt: u64,
}

impl Notes<'_> {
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
        tracing::warn!(reason = standby::explain(cause), "the take-over was undone");
        Ok(())
    }

    pub(super) fn done(self, step: &str) {
        if self.worker.context.take_over.note(self.attempt, step) {
            tracing::info!(attempt = self.attempt, step, "the take-over proceeds");
        }
    }

    pub(super) fn fail(self, reason: &str) {
        self.worker.context.take_over.note(self.attempt, reason);
        self.worker.context.following.fail(Task::TakeOver, reason);
    }
}
