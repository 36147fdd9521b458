//! Checks a write against the quotas of key prefixes, and reserves its space in them.
//!
//! A quota is *ample* if so much of it is free that an upper bound of the write's growth fits.
//! Otherwise the exact growth is computed from the store. A *trial* quota refuses nothing, and only
//! counts the writes that it would refuse.

use std::sync::Arc;
use std::time::Duration;

use metastore_domain::{Command, Fault, Rejection};
use tokio::time::{Instant, sleep};
use tonic::Status;

use super::state::Worker;
use crate::api::error::RequestError;
use crate::api::status;
use crate::api::telemetry::record::CallRecord;
use crate::replica::Reader;
use crate::replica::prefix_quota::{Reservation, count_for_trial, may_exceed_trial};

/// How long a write waits for proposals in flight that have reserved the last space.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// The pause between two attempts to reserve space doubles up to this length.
const PAUSE_MAX: Duration = Duration::from_millis(64);
/// A worker reads the rows for a command with up to this many operations itself. The rows for a
/// larger command are read on a pool thread.
const OPERATIONS_MAX: usize = 8;

impl Worker {
    /// Reserves the space for a command without reading the store. Returns `None` if a quota is
    /// nearly full, and the caller must then use [`Self::reserve_in_prefixes`].
    pub(super) fn reserve_in_ample_prefixes(&self, command: &Command) -> Option<Reservation> {
        // `lists` contains the enforced quotas and the trial quotas.
        let lists = self.context.replica.status.quotas.lists();
        if may_exceed_trial(&lists, command) {
            None
        } else {
            Reservation::if_ample(&lists, command)
        }
    }

    /// Reserves the space for a command, and reads the store if necessary.
    ///
    /// The command is refused with `NoSpace` only if the acknowledged writes leave no space for it.
    /// If the reservations of other proposals are in the way, this waits, because they may turn out
    /// to be too large. If the quota is full, this member first catches up with the leader, because
    /// keys may have been deleted through another member.
    pub(crate) async fn reserve_in_prefixes(
        &self,
        call: Option<&CallRecord>,
        command: &Command,
    ) -> Result<Reservation, RequestError> {
        let member_status = &self.context.replica.status;
        let lists = Arc::clone(&member_status.quotas.lists());
        if may_exceed_trial(&lists, command) {
            let lists = Arc::clone(&lists);
            let count = move |reader: &_, command: &_| count_for_trial(reader, &lists, command);
            // A trial never fails a write.
            drop(self.read_for(call, command, count).await);
        }
        let wait_end = Instant::now() + WAIT_MAX;
        let mut pause = Duration::from_millis(1);
        // If reads need no ReadIndex request, the store contains every acknowledged write.
        let mut is_caught_up = member_status.has_all_acknowledged_writes();
        loop {
            if let Some(reservation) = Reservation::if_ample(&lists, command) {
                return Ok(reservation);
            }
            let lists_for_read = Arc::clone(&lists);
            let exact =
                move |reader: &_, command: &_| Reservation::exact(reader, &lists_for_read, command);
            let refusal = match self.read_for(call, command, exact).await? {
                Ok(reservation) => return Ok(reservation),
                Err(refusal) => refusal,
            };
            if refusal.is_full {
                if is_caught_up {
                    refusal.record(&lists);
                    return Err(Rejection::NoSpace.into());
                }
                self.catch_up().await?;
                is_caught_up = true;
            } else {
                // Only the reservations of other proposals are in the way.
                if Instant::now() >= wait_end {
                    return Err(status::overloaded().into());
                }
                sleep(pause).await;
                pause = PAUSE_MAX.min(pause * 2);
            }
        }
    }

    /// Runs `read`, which reads the rows that `command` names.
    async fn read_for<T: Send + 'static>(
        &self,
        call: Option<&CallRecord>,
        command: &Command,
        read: impl FnOnce(&Reader, &Command) -> Result<T, Fault> + Send + 'static,
    ) -> Result<T, Status> {
        let reader = &self.context.replica.reader;
        if command.operation_work() <= OPERATIONS_MAX {
            return read(reader, command).map_err(|fault| status::fault(&fault));
        }
        let reader = reader.clone();
        let command = command.clone();
        // These reads share the pool of those that evaluate the comparisons of transactions.
        let pool = &self.context.admission.read_pools.compares;
        let deadline = call.and_then(|it| it.deadline);
        pool.read(deadline, move || Ok(read(&reader, &command)?)).await
    }
}
