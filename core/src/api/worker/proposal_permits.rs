//! Acquires the *permit* that a call needs before it proposes a command. A permit is a slot in the
//! proposal queue (`api/limits/permits.rs`).

use std::time::Duration;

use metastore_domain::Command;
use metastore_messages::rpcs::Class;
use tokio::time::Instant;
use tonic::Status;

use super::context::AdmissionControl;
use super::state::Worker;
use crate::api::limits::{Permit, Priority};
use crate::api::status;
use crate::api::telemetry::record::{CallRecord, Stage};
use crate::replica::Unavailable;

/// How long a call waits for a permit, which is a slot in the proposal queue, unless
/// METASTORE_RATE_LIMIT_WAIT is longer. The wait is generous because the queue also fills without
/// any fault of the client: during a burst, or while a disk stalls for seconds.
const PERMIT_TIMEOUT: Duration = Duration::from_secs(5);

impl Worker {
    /// Acquires a permit for the proposal queue.
    pub(crate) async fn permit(
        &self,
        call: &CallRecord,
        command: &Command,
    ) -> Result<Permit, Status> {
        let AdmissionControl { permits, rates, .. } = &self.context.admission;
        let client = &call.connection.client;
        let bytes = usize::try_from(command.entry_bytes()).unwrap_or(usize::MAX);
        // The calls that are free of rate limits keep leases alive, free space, monitor the store,
        // or serve a standby's take-over.
        let is_urgent = call.rpc.definition.class == Class::Free;
        if is_urgent {
            return self.urgent_permit(call, bytes).await;
        }
        if let Some(permit) = permits.try_take(client, bytes) {
            return Ok(permit);
        }
        // The waits for a rate limit and for a permit share one time limit, so the time that the
        // call has already waited is subtracted.
        let mut max_wait =
            rates.max_wait().max(PERMIT_TIMEOUT).saturating_sub(call.admission_wait());
        if let Some(deadline) = call.deadline {
            max_wait = max_wait.min(deadline.duration_since(Instant::now()));
        }
        let permit = Box::pin(permits.wait_or_refuse(client, bytes, max_wait)).await;
        call.pass(Stage::Admitted);
        permit.map_err(status::too_many)
    }

    /// Acquires a permit for an urgent call, to which no rate limit applies. Waits at most
    /// for the request timeout. If the client's deadline comes first, the client cancels the call.
    async fn urgent_permit(&self, call: &CallRecord, bytes: usize) -> Result<Permit, Status> {
        let permits = &self.context.admission.permits;
        let client = &call.connection.client;
        if let Some(permit) = permits.try_take_out_of_turn(client, bytes) {
            return Ok(permit);
        }
        let max_wait = self.context.request_timeout();
        let permit =
            Box::pin(permits.wait_in_list(client, bytes, Priority::Urgent, max_wait)).await;
        call.pass(if permit.is_some() { Stage::Admitted } else { Stage::NoOutcome });
        permit.ok_or_else(|| status::unavailable(Unavailable::TimedOut))
    }
}
