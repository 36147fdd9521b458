//! What a worker does about disk space before it proposes a command: it raises the alarm NOSPACE
//! after a refused write, and computes the space that deletes and kept values need.
//! `replica/space/quota.rs` describes the rules.

use std::sync::Arc;
use std::time::Duration;

use metastore_domain::alarm::{AlarmCause, AlarmKind};
use metastore_domain::{Command, Rejection};
use tokio::time::Instant;

use super::proposals::AS_MEMBER;
use super::state::Worker;
use crate::api::error::RequestError;
use crate::api::status;
use crate::clock;
use crate::replica::Unavailable;

impl Worker {
    /// Raises the alarm NOSPACE, or waits until another request has raised it. The first refused
    /// request proposes the alarm. The other requests must not return their errors earlier, because
    /// a client that gets an error may cancel the first call, and with it the alarm.
    pub(super) async fn raise_no_space(&self, cause: AlarmCause) {
        const POLL_INTERVAL: Duration = Duration::from_millis(10);
        let replica = &self.context.replica;
        let until = Instant::now() + self.context.request_timeout();
        while !replica.status.has_alarm(AlarmKind::NoSpace) && Instant::now() < until {
            if let Some((command, _proposing)) = replica.quota.alarm_to_raise(cause) {
                let delete_bytes = 0;
                // If this fails, the next refused request tries again.
                let _tried = self.replicate(command, AS_MEMBER, delete_bytes, None).await;
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Refuses a command if there is no space to copy the values that its puts keep.
    pub(super) async fn reserve_kept_values(&self, command: Command) -> Result<(), RequestError> {
        let quota = Arc::clone(&self.context.replica.quota);
        let reserving = tokio::task::spawn_blocking(move || quota.reserve_kept_values(&command));
        let reserved = reserving.await.map_err(|_stopping| Unavailable::Stopping)?;
        let fits = reserved.map_err(|fault| status::fault(&fault))?;
        if fits { Ok(()) } else { Err(Rejection::NoSpace.into()) }
    }

    /// Bytes of disk space that a command with deletes needs: for its entry in the raft log, and
    /// for the history that it writes. History is not counted while there is space to delete every
    /// key.
    pub(super) async fn bytes_for_deletes(&self, command: &Command) -> Result<u64, RequestError> {
        if !command.removes() {
            return Ok(0);
        }
        if self.context.replica.status.has_space_to_delete_all() {
            return Ok(command.entry_bytes());
        }
        let quota = Arc::clone(&self.context.replica.quota);
        let counted = if command.needs_own_write() {
            // A command that needs a write batch of its own may delete many keys. Each of them is
            // read, which must not block this thread.
            let command = command.clone();
            let counting = tokio::task::spawn_blocking(move || quota.bytes_to_delete(&command));
            counting.await.map_err(|_stopping| Unavailable::Stopping)?
        } else {
            quota.bytes_to_delete(command)
        };
        match counted.map_err(|fault| status::fault(&fault))? {
            Some(history_bytes) => Ok(history_bytes + command.entry_bytes()),
            None => Err(self.refuse_delete()),
        }
    }

    /// Refuses a delete for which the disk has no space, and asks the sidecar for a compaction.
    pub(super) fn refuse_delete(&self) -> RequestError {
        self.context.replica.status.space.note_refusal(clock::monotonic_ms());
        Rejection::NoSpace.into()
    }
}
