//! Admits a write to a prefix that is near its quota.

use std::sync::Arc;
use std::time::Duration;

use metastore_domain::{Command, Fault, Rejection};
use tokio::time::{Instant, sleep};
use tonic::Status;

use super::state::Worker;
use crate::api::limits::TooMany;
use crate::api::status;
use crate::api::telemetry::record::CallRecord;
use crate::replica::Reader;
use crate::replica::prefix_quota::{Reservation, count_for_trial};

/// How long a write waits for proposals in flight that have reserved the last space.
const WAIT_MAX: Duration = Duration::from_secs(5);
const PAUSE_MAX: Duration = Duration::from_millis(64);
/// A serving thread reads the rows of a command with up to this much work itself.
const WORK_MAX: usize = 8;

impl Worker {
    /// Refuses only a write that does not fit beside the acknowledged writes: deletes through
    /// another member count, and reservations that turn out to be too large do not.
    pub(super) async fn reserve_near_quota(
        &self,
        call: Option<&CallRecord>,
        command: &Command,
    ) -> Result<Reservation, Status> {
        let (member, rates) = (&self.context.replica.status, &self.context.admission.rates);
        let lists = Arc::clone(&member.quotas.lists());
        if lists.trial.values().next().is_some() {
            let lists = Arc::clone(&lists);
            self.read_for(command, move |it, command| count_for_trial(it, &lists, command)).await?;
        }
        let (until, mut pause) = (Instant::now() + WAIT_MAX, Duration::from_millis(1));
        let mut is_current = member.reads_are_linear();
        loop {
            let for_read = Arc::clone(&lists);
            let exact = move |it: &_, command: &_| Reservation::exact(it, &for_read, command);
            let refusal = match self.read_for(command, exact).await? {
                Ok(reservation) => return Ok(reservation),
                Err(refusal) => refusal,
            };
            let bytes = usize::try_from(command.entry_bytes()).unwrap_or(usize::MAX);
            let reserve =
                |it: &CallRecord| rates.reserve_waiting(&it.connection.client, bytes, false);
            let memory = || call.map(reserve).transpose();
            if !refusal.is_full && Instant::now() < until {
                let _memory = memory().map_err(status::too_many)?;
                sleep(pause).await;
                pause = PAUSE_MAX.min(pause * 2);
            } else if !refusal.is_full {
                return Err(status::too_many(TooMany { again_after: Duration::from_secs(1) }));
            } else if !is_current && let Ok(_memory) = memory() {
                self.catch_up().await?;
                is_current = true;
            } else {
                refusal.record(&lists);
                return Err(status::rejected(Rejection::NoSpace));
            }
        }
    }

    /// Runs `read`, which reads the rows that `command` names.
    async fn read_for<T: Send + 'static>(
        &self,
        command: &Command,
        read: impl FnOnce(&Reader, &Command) -> Result<T, Fault> + Send + 'static,
    ) -> Result<T, Status> {
        let is_short = matches!(command, Command::Put(_)) || command.work() <= WORK_MAX;
        let (reader, command) = (self.context.replica.reader.clone(), command.clone());
        let pool = &self.context.admission.read_pools.compares;
        pool.read_here_if(is_short, None, move || Ok(read(&reader, &command)?)).await
    }
}
