//! Makes a read linearizable: waits until this member has applied every acknowledged write. Reads
//! share their request to the leader in rounds (`read_rounds.rs`).

use super::read_rounds::Joined;
use super::request_timeout;
use super::state::Worker;
use crate::api::error::RequestError;
use crate::api::status;
use crate::replica::Unavailable;

impl Worker {
    /// Like [`Self::linearize`], but succeeds at once if this member cannot catch up with a leader
    /// now. The caller then continues with data that may be stale.
    pub async fn catch_up(&self) -> Result<(), RequestError> {
        if self.context.reason_to_lag().is_some() { Ok(()) } else { self.linearize().await }
    }

    /// Waits until the store has every write that was acknowledged before this call.
    pub async fn linearize(&self) -> Result<(), RequestError> {
        let member_status = &self.context.replica.status;
        if member_status.has_all_acknowledged_writes() {
            return Ok(());
        }
        if let Some(why) = member_status.unfit() {
            return Err(status::unfit(why).into());
        }
        self.read_index().await
    }

    /// Asks the leader for its commit index, and waits until that is applied.
    pub async fn read_index(&self) -> Result<(), RequestError> {
        let context = &self.context;
        let replica = &context.replica;
        let round_end = self.join_read_round();
        let waiting = request_timeout::wait(&replica.status, context.request_timeout(), round_end);
        waiting.await.map_err(|_elapsed| {
            context.telemetry.metrics.read_indexes_slow.inc();
            Unavailable::TimedOut.into()
        })
    }

    /// Does the same as [`Self::read_index`], without a timeout.
    pub(crate) fn join_read_round(&self) -> impl Future<Output = ()> {
        let Joined { round, must_ask } = self.context.replica.reads.join(self.number);
        if must_ask {
            self.after_batching(|context| {
                if context.replica.reads.ask(&context.replica.inbox).is_err() {
                    context.telemetry.metrics.read_indexes_failed.inc();
                }
            });
        }
        self.reads.until(round)
    }
}
