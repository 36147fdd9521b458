//! Takes a command from a request to the consensus thread, and waits for its outcome.
//!
//! On the way, the command reserves space within the limits on the state (`state_limits.rs`), in
//! the quotas of key prefixes (`quotas.rs`) and on the disk (`disk_space.rs`), and gets a slot in
//! the proposal queue (`proposal_permits.rs`). A proposal is identified by its *counter*, under
//! which its request waits (`waiting.rs`).

use std::sync::Arc;
use std::sync::atomic::Ordering;

use metastore_domain::alarm::{AlarmCause, Alarms};
use metastore_domain::auth::Caller;
use metastore_domain::effects::Response;
use metastore_domain::{Command, Rejection};
use tokio::time::Instant;

use super::context::ReplicaHandles;
use super::request_timeout;
use super::state::Worker;
use super::waiting::HeldUntilOutcome;
use crate::api::error::RequestError;
use crate::api::limits::Claim;
use crate::api::status;
use crate::api::telemetry::durations::Request;
use crate::api::telemetry::record::{CallRecord, Stage};
use crate::replica::prefix_quota::Reservation;
use crate::replica::{Input, Outcome, Proposal, Unavailable, Unfit};

/// The result of a command that this member has applied.
#[derive(Debug)]
pub struct Executed {
    pub response: Response,
    /// The newest revision at that moment.
    pub revision: i64,
}

/// The options of a proposal.
#[derive(Debug)]
pub struct ProposeOptions<'c> {
    /// The command is executed only if this caller has the required rights when it is applied.
    pub caller: Caller,
    /// The client's call, if there is one. A command without a call needs no permit, and is exempt
    /// from the limits on the state.
    pub call: Option<&'c CallRecord>,
    /// The command does not enter the log after this time.
    pub deadline: Option<Instant>,
    /// The space that is reserved in the quotas of prefixes, if the caller has already checked
    /// them.
    pub prefix_reservation: Option<Reservation>,
}

/// The options for a command that the member proposes on its own behalf.
pub const AS_MEMBER: ProposeOptions<'_> =
    ProposeOptions { caller: Caller::Member, call: None, deadline: None, prefix_reservation: None };

impl<'c> ProposeOptions<'c> {
    pub fn for_call(call: &'c CallRecord, caller: Caller) -> Self {
        Self { caller, call: Some(call), deadline: call.deadline, prefix_reservation: None }
    }
}

/// A proposal in the inbox of the consensus thread, or beyond it. If this is dropped before the
/// outcome, that thread is told to withdraw the proposal.
struct SubmittedProposal<'r> {
    replica: &'r ReplicaHandles,
    counter: u64,
    has_outcome: bool,
}

impl Drop for SubmittedProposal<'_> {
    fn drop(&mut self) {
        self.replica.status.pending_proposals.fetch_sub(1, Ordering::Relaxed);
        if !self.has_outcome {
            self.replica.inbox.withdraw(self.counter);
        }
    }
}

impl Worker {
    /// Replicates a command, and waits until it is applied. Dropping the future withdraws the
    /// proposal.
    ///
    /// A command for which there is no space is refused here, so that it takes no space in the log.
    pub async fn propose(
        &self,
        command: Command,
        mut options: ProposeOptions<'_>,
    ) -> Result<Executed, RequestError> {
        let ReplicaHandles { status: member_status, quota, .. } = &self.context.replica;
        if member_status.is_standby() && command.needs_primary() {
            return Err(Rejection::Standby.into());
        }
        if member_status.has_alarms() && command.grows() {
            Alarms::new(member_status.alarms()).check_growth_allowed()?;
        }
        let claim = if options.call.is_some() { self.claim_growth(&command).await? } else { None };
        // Prefixes come before the store, because a full prefix must not raise the alarm.
        if options.prefix_reservation.is_none() {
            // The first attempt needs no read, but fails if a quota is nearly full. Rare waits
            // such as the second attempt are boxed, to keep the future of every write small.
            options.prefix_reservation = Some(match self.reserve_in_ample_prefixes(&command) {
                Some(reservation) => reservation,
                None => Box::pin(self.reserve_in_prefixes(options.call, &command)).await?,
            });
        }
        if let Err(cause) = quota.reserve_growth(&command) {
            // An alarm stops the writes at all members. So a spare member, which the cluster can do
            // without, only refuses its own clients when its disk is full.
            if cause == AlarmCause::Disk && member_status.state().is_spare {
                return Err(status::unfit_to_write(Unfit::DiskFull).into());
            }
            Box::pin(self.raise_no_space(cause)).await;
            return Err(Rejection::NoSpace.into());
        }
        if command.keeps_values() {
            Box::pin(self.reserve_kept_values(command.clone())).await?;
        }
        let delete_bytes = self.bytes_for_deletes(&command).await?;
        self.replicate(command, options, delete_bytes, claim).await
    }

    /// Proposes a command and waits for its outcome. Until then, `delete_bytes` of disk space,
    /// the `claim`, and the command's space in the quotas of prefixes stay reserved.
    pub(super) async fn replicate(
        &self,
        command: Command,
        ProposeOptions { caller, call, deadline, prefix_reservation }: ProposeOptions<'_>,
        delete_bytes: u64,
        claim: Option<Claim>,
    ) -> Result<Executed, RequestError> {
        let context = &self.context;
        let replica = &context.replica;
        let metrics = &context.telemetry.metrics;
        let permit = match call {
            Some(call) => Some(self.permit(call, &command).await?),
            None => None,
        };
        let held = HeldUntilOutcome {
            _permit: permit,
            _prefix_reservation: prefix_reservation.unwrap_or_default(),
            _claim: claim,
        };
        let mut ticket = self.proposals.issue(held);
        self.register_proposal(ticket.counter, call, delete_bytes)?;

        let leader_changes_before = replica.status.state().leader_changes;
        let timer = metrics.durations.start(Request::from(&command));
        let mut proposal = replica.proposer.proposal(ticket.counter, command);
        proposal.caller = caller;
        if let Some(call) = call {
            proposal.trace = call.trace.filter(|trace| trace.is_sampled).map(|ids| ids.context());
            call.pass(Stage::Proposed);
        }
        let mut submitted = self.submit(proposal, deadline)?;

        let waiting =
            request_timeout::wait(&replica.status, context.request_timeout(), ticket.outcome());
        let outcome_or_timeout = waiting.await;
        submitted.has_outcome = outcome_or_timeout.is_ok();
        let unavailable = match outcome_or_timeout {
            Ok(Some(Outcome::Decided { result, revision, times })) => {
                timer.succeeded();
                if let Some(call) = call {
                    call.record_write(times);
                }
                return Ok(Executed { response: result?, revision });
            }
            Ok(Some(Outcome::Unavailable(unavailable))) => unavailable,
            // The wait has ended without an outcome, and before the timeout.
            Ok(None) => Unavailable::Stopping,
            Err(_elapsed) if replica.status.state().leader_changes != leader_changes_before => {
                Unavailable::LeaderFailed
            }
            Err(_elapsed) if context.has_lost_leader() => Unavailable::ConnectionLost,
            Err(_elapsed) => Unavailable::TimedOut,
        };
        metrics.proposals_failed.inc();
        if let Some(call) = call {
            call.pass(Stage::NoOutcome);
        }
        Err(unavailable.into())
    }

    /// Records the proposal with this `counter` in its call, and reserves the disk space for its
    /// deletes. If either step fails, the request stops waiting, and releases what it holds.
    fn register_proposal(
        &self,
        counter: u64,
        call: Option<&CallRecord>,
        delete_bytes: u64,
    ) -> Result<(), RequestError> {
        if let Some(call) = call {
            let is_recorded = call.try_record_proposal(counter);
            if !is_recorded {
                // The call has ended meanwhile, and must not submit further proposals.
                self.proposals.remove(counter);
                return Err(Unavailable::TimedOut.into());
            }
        }
        if delete_bytes > 0 {
            let is_reserved = self.context.replica.quota.reserve_deletes(counter, delete_bytes);
            if !is_reserved {
                self.proposals.remove(counter);
                return Err(self.refuse_delete());
            }
        }
        Ok(())
    }

    /// Queues a proposal for the consensus thread.
    fn submit(
        &self,
        proposal: Proposal,
        deadline: Option<Instant>,
    ) -> Result<SubmittedProposal<'_>, Unavailable> {
        let replica = &self.context.replica;
        let counter = proposal.id.counter;
        let input = Input::Propose(proposal, request_timeout::call_times(deadline));
        let needs_waking = match replica.inbox.add(input) {
            Ok(needs_waking) => needs_waking,
            Err(unavailable) => {
                self.proposals.remove(counter);
                // This releases the disk space that `register_proposal` has reserved.
                replica.status.space.release([counter].into_iter());
                return Err(unavailable);
            }
        };
        if needs_waking {
            self.schedule_consensus_wake();
        }
        replica.status.pending_proposals.fetch_add(1, Ordering::Relaxed);
        Ok(SubmittedProposal { replica, counter, has_outcome: false })
    }

    /// Wakes the consensus thread once for all proposals that this worker is about to queue.
    fn schedule_consensus_wake(&self) {
        let was_scheduled = self.is_wake_scheduled.swap(true, Ordering::Relaxed);
        if was_scheduled {
            return;
        }
        let is_wake_scheduled = Arc::clone(&self.is_wake_scheduled);
        self.after_batching(move |context| {
            is_wake_scheduled.store(false, Ordering::Relaxed);
            context.replica.inbox.wake();
        });
    }
}
