//! Connects one worker, which is a thread that serves connections, with the replica. A request
//! submits its proposal or its linearizable read here and waits. The consensus thread puts the
//! results and new events into the worker's mailbox, and the worker dispatches this mail to the
//! waiting requests and to its watchers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use metastore_domain::alarm::{AlarmCause, AlarmKind, Alarms};
use metastore_domain::auth::Caller;
use metastore_domain::effects::Response;
use metastore_domain::{Command, Rejection};
use metastore_messages::rpcs::Class;
use tokio::sync::Notify;
use tokio::task::yield_now;
use tokio::time::Instant;
use tonic::Status;

use super::context::{AdmissionControl, Context, ReplicaHandles};
use super::mailbox::{Mailbox, NewEvents};
use super::read_rounds::{Joined, WaitingReads};
use super::request_timeout;
use super::waiting::Waiting;
use super::watchers::watching::Watching;
use crate::api::error::RequestError;
use crate::api::limits::{Permit, Priority};
use crate::api::status;
use crate::api::telemetry::durations::Request;
use crate::api::telemetry::record::{CallRecord, Stage};
use crate::clock;
use crate::replica::prefix_quota::Reservation;
use crate::replica::{Input, Outcome, Proposal, ProposalOutcome, Unavailable, Unfit};

/// How long a call waits for a permit, which is a slot in the proposal queue, unless
/// METASTORE_RATE_LIMIT_WAIT is longer. The wait is generous because the queue also fills without
/// any fault of the client: during a burst, or while a disk stalls for seconds.
const PERMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The state of one worker. The consensus thread fills its mailbox, and looks at its watchers to
/// decide whether to wake it. The threads `admin` and `peers` each have one too, without watchers.
/// The main thread uses the `Worker` of the thread `admin`.
#[derive(Debug)]
pub struct Worker {
    pub context: Arc<Context>,
    pub watching: Watching,
    mailbox: Arc<Mailbox>,
    /// The number of this worker. The workers are numbered from 0.
    number: usize,
    /// A task is about to wake the consensus thread for the proposals of this worker.
    is_wake_scheduled: Arc<AtomicBool>,
    proposals: Arc<Waiting<Outcome, HeldUntilOutcome>>,
    reads: WaitingReads,
    /// Notified whenever mail or waiting events have been dispatched.
    dispatched: Notify,
    /// The number of calls in flight, without watch and keep-alive streams. A shutdown waits for
    /// these calls.
    pub finite_calls: AtomicUsize,
    is_stopping: tokio::sync::watch::Sender<bool>,
}

/// What a proposal keeps until its outcome comes. Dropping this releases both.
#[derive(Debug)]
struct HeldUntilOutcome {
    _permit: Option<Permit>,
    _space_in_prefixes: Reservation,
}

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
    /// The client's call, if there is one. A command without a call needs no permit.
    pub call: Option<&'c CallRecord>,
    /// The command does not enter the log after this time.
    pub deadline: Option<Instant>,
    /// The space that is reserved in the quotas of prefixes, if the caller has already checked
    /// them.
    pub in_prefixes: Option<Reservation>,
}

/// The options for a command that the member proposes on its own behalf.
pub const AS_MEMBER: ProposeOptions<'_> =
    ProposeOptions { caller: Caller::Member, call: None, deadline: None, in_prefixes: None };

impl<'c> ProposeOptions<'c> {
    pub fn for_call(call: &'c CallRecord, caller: Caller) -> Self {
        Self { caller, call: Some(call), deadline: call.deadline, in_prefixes: None }
    }
}

impl Worker {
    pub fn new(number: usize, context: Arc<Context>) -> Arc<Self> {
        let mailbox = Arc::<Mailbox>::default();
        Arc::new(Self {
            watching: Watching::new(&context, Arc::clone(&mailbox)),
            context,
            mailbox,
            number,
            is_wake_scheduled: Arc::default(),
            proposals: Waiting::new(number),
            reads: WaitingReads::default(),
            dispatched: Notify::new(),
            finite_calls: AtomicUsize::new(0),
            is_stopping: tokio::sync::watch::Sender::new(false),
        })
    }

    /// Ends the watch streams and the streams of the JSON gateway, because the member stops.
    pub fn end_streams(&self) {
        self.watching.end();
        self.is_stopping.send_replace(true);
    }

    /// Returns after [`Self::end_streams`].
    pub async fn stopped(&self) {
        drop(self.is_stopping.subscribe().wait_for(|is_stopping| *is_stopping).await);
    }

    /// Adds mail from the consensus thread, and wakes the worker if something there waits for it.
    pub fn deliver(
        &self,
        outcomes: Vec<ProposalOutcome>,
        round: Option<u64>,
        events: NewEvents<'_>,
    ) {
        // The order matters: a watcher that starts after the check finds the events in the mailbox.
        let is_awaited = self.mailbox.add(outcomes, round, events);
        if is_awaited || self.follows_all_events() || self.watching.may_want(events.batches) {
            self.wake();
        }
    }

    /// Makes the worker read its mail.
    pub fn wake(&self) {
        self.mailbox.wake();
    }

    /// Wakes the worker if its mailbox contains events, even if nothing waits for them. Such events
    /// take memory, and keep a compaction from freeing space.
    pub fn wake_for_events(&self) {
        self.mailbox.wake_for_events();
    }

    /// Whether this worker passes events on to the queues of locks and to the usage statistics.
    /// They need every event, but exist only once in a member, so the first worker does it.
    fn follows_all_events(&self) -> bool {
        self.number == 0
    }

    /// Dispatches the mail whenever the worker is woken. Never returns.
    pub async fn dispatch_mail(self: Arc<Self>) {
        loop {
            self.mailbox.woken().await;
            self.dispatch();
        }
    }

    /// Delivers the events that wait for their previous values. Never returns.
    pub async fn deliver_waiting_events(self: Arc<Self>) {
        loop {
            self.watching.deliver_waiting().await;
            self.dispatched.notify_waiters();
        }
    }

    /// Drops the events that wait for their previous values, if any of them is not newer than
    /// `revision`. The watchers then lag, and read these events from the store. Afterwards a stream
    /// may send a header with `revision`, because a lagging watcher collects its events up to the
    /// newest header into one response.
    pub(crate) fn drop_waiting_events(&self, revision: i64) {
        self.watching.drop_waiting(revision);
        self.dispatched.notify_waiters();
    }

    /// Passes events from the mailbox to the watchers, and outcomes to the waiting requests. Only
    /// the worker's own thread may call this.
    pub fn dispatch(&self) {
        let mail = self.mailbox.take();
        // Events come first, so that a client's next request on a watch stream rarely waits for
        // them.
        if mail.gap > 0 {
            self.watching.note_gap(mail.gap);
        }
        for batch in &mail.batches {
            self.watching.deliver(batch);
        }
        self.watching.end_revoked();
        if self.follows_all_events() {
            let auth_changes = self.context.replica.status.auth().switch().changes;
            self.context.queues.follow(mail.gap, &mail.batches, auth_changes);
            self.context.usage.sample(&mail.batches);
        }
        for ProposalOutcome { counter, outcome } in mail.outcomes {
            self.proposals.complete(counter, outcome);
        }
        for round in mail.rounds {
            self.reads.end(round);
        }
        self.dispatched.notify_waiters();
    }

    /// Returns when `current` has reached `revision`. Only the workers for gRPC may call this,
    /// because the others do not learn of new revisions.
    pub(crate) async fn until_revision(&self, revision: i64, current: impl Fn() -> i64) {
        if current() >= revision {
            return;
        }
        self.mailbox.expedite_until(revision);
        loop {
            let dispatched = self.dispatched.notified();
            if current() >= revision {
                return;
            }
            dispatched.await;
        }
    }

    /// Replicates a command, and waits until it is applied. Dropping the future withdraws the
    /// proposal.
    ///
    /// A command for which there is no space is refused here, so that it takes no space in the log.
    pub async fn propose(
        &self,
        command: Command,
        mut options: ProposeOptions<'_>,
    ) -> Result<Executed, RequestError> {
        let ReplicaHandles { status, quota, .. } = &self.context.replica;
        if status.is_standby() && command.needs_primary() {
            return Err(Rejection::Standby.into());
        }
        if status.has_alarms() && command.grows() {
            Alarms::new(status.alarms()).refuse_growth()?;
        }
        // Prefixes come before the store, because a full prefix must not raise the alarm.
        if options.in_prefixes.is_none() {
            options.in_prefixes = Some(match self.reserve_in_ample_prefixes(&command) {
                Some(reservation) => reservation,
                None => Box::pin(self.reserve_in_prefixes(options.call, &command)).await?,
            });
        }
        if let Err(cause) = quota.reserve_growth(&command) {
            // If the cluster can do without this member, its full disk raises no alarm, which would
            // stop the writes at all members.
            if cause == AlarmCause::Disk && status.state().is_spare {
                return Err(status::unfit_to_write(Unfit::DiskFull).into());
            }
            // Rare waits are boxed, so that they do not make the future of every write larger.
            Box::pin(self.raise_no_space(cause)).await;
            return Err(Rejection::NoSpace.into());
        }
        let delete_bytes = self.bytes_for_deletes(&command).await?;
        self.replicate(command, options, delete_bytes).await
    }

    /// Raises the alarm NOSPACE, or waits until another request has raised it. The first refused
    /// request proposes the alarm. The other requests must not return their errors earlier, because
    /// a client that gets an error may cancel the first call, and with it the alarm.
    async fn raise_no_space(&self, cause: AlarmCause) {
        const POLL_INTERVAL: Duration = Duration::from_millis(10);
        let replica = &self.context.replica;
        let until = Instant::now() + self.context.request_timeout();
        while !replica.status.has_alarm(AlarmKind::NoSpace) && Instant::now() < until {
            if let Some((command, _proposing)) = replica.quota.alarm_to_raise(cause) {
                let delete_bytes = 0;
                // If this fails, the next refused request tries again.
                let _tried = self.replicate(command, AS_MEMBER, delete_bytes).await;
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Bytes of disk space that a command with deletes needs: for its entry in the raft log, and
    /// for the history that it writes. History is not counted while there is space to delete every
    /// key.
    async fn bytes_for_deletes(&self, command: &Command) -> Result<u64, RequestError> {
        if !command.removes() {
            return Ok(0);
        }
        if self.context.replica.status.has_space_to_delete_all() {
            return Ok(command.entry_bytes());
        }
        let quota = Arc::clone(&self.context.replica.quota);
        let counted = if command.needs_own_write() {
            // The command may delete many keys, and each is read.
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
    fn refuse_delete(&self) -> RequestError {
        self.context.replica.status.space.note_refusal(clock::monotonic_ms());
        Rejection::NoSpace.into()
    }

    /// Proposes a command and waits for its outcome. Until then, `delete_bytes` of disk space and
    /// the command's space in the quotas of prefixes stay reserved.
    async fn replicate(
        &self,
        command: Command,
        ProposeOptions { caller, call, deadline, in_prefixes }: ProposeOptions<'_>,
        delete_bytes: u64,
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
            _space_in_prefixes: in_prefixes.unwrap_or_default(),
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
        let mut pending = self.submit(proposal, deadline)?;

        let outcome =
            request_timeout::wait(&replica.status, context.request_timeout(), ticket.outcome());
        let outcome = outcome.await;
        pending.has_outcome = outcome.is_ok();
        let unavailable = match outcome {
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
    /// deletes. If either step fails, the proposal is withdrawn.
    fn register_proposal(
        &self,
        counter: u64,
        call: Option<&CallRecord>,
        delete_bytes: u64,
    ) -> Result<(), RequestError> {
        if let Some(call) = call {
            let is_recorded = call.try_record_proposal(counter);
            if !is_recorded {
                self.proposals.withdraw(counter);
                return Err(Unavailable::TimedOut.into());
            }
        }
        if delete_bytes > 0 {
            let is_reserved = self.context.replica.quota.reserve_deletes(counter, delete_bytes);
            if !is_reserved {
                self.proposals.withdraw(counter);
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
    ) -> Result<Pending<'_>, Unavailable> {
        let replica = &self.context.replica;
        let counter = proposal.id.counter;
        let input = Input::Propose(proposal, request_timeout::call_times(deadline));
        let needs_waking = match replica.inbox.add(input) {
            Ok(needs_waking) => needs_waking,
            Err(unavailable) => {
                self.proposals.withdraw(counter);
                replica.status.space.release([counter].into_iter());
                return Err(unavailable);
            }
        };
        if needs_waking {
            self.schedule_consensus_wake();
        }
        replica.status.pending_proposals.fetch_add(1, Ordering::Relaxed);
        Ok(Pending { replica, counter, has_outcome: false })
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

    /// Calls `then` after this thread has taken all requests that have arrived, so that they form
    /// one batch. It runs in its own task, because the first request may be cancelled while the
    /// others still wait.
    fn after_batching(&self, then: impl FnOnce(&Context) + Send + 'static) {
        let context = Arc::clone(&self.context);
        tokio::spawn(async move {
            yield_now().await;
            then(&context);
        });
    }

    /// Acquires a permit for the proposal queue.
    pub(crate) async fn permit(
        &self,
        call: &CallRecord,
        command: &Command,
    ) -> Result<Permit, Status> {
        let AdmissionControl { permits, rates, .. } = &self.context.admission;
        let client = &call.connection.client;
        let bytes = usize::try_from(command.entry_bytes()).unwrap_or(usize::MAX);
        // Calls of this class are never rate-limited.
        if call.rpc.rpc.class == Class::Free {
            return self.urgent_permit(call, bytes).await;
        }
        if let Some(permit) = permits.take(client, bytes) {
            return Ok(permit);
        }
        // Subtracts the time for which a rate limit has delayed the call.
        let mut max_wait =
            rates.max_wait().max(PERMIT_TIMEOUT).saturating_sub(call.admission_wait());
        if let Some(deadline) = call.deadline {
            max_wait = max_wait.min(deadline.duration_since(Instant::now()));
        }
        let permit = Box::pin(permits.wait(client, bytes, max_wait)).await;
        call.pass(Stage::Admitted);
        permit.map_err(status::too_many)
    }

    /// Acquires a permit for an urgent call, to which no rate limit applies. Waits at most
    /// for the request timeout. If the client's deadline comes first, the client cancels the call.
    async fn urgent_permit(&self, call: &CallRecord, bytes: usize) -> Result<Permit, Status> {
        let permits = &self.context.admission.permits;
        let client = &call.connection.client;
        if let Some(permit) = permits.take_urgent(client, bytes) {
            return Ok(permit);
        }
        let max_wait = self.context.request_timeout();
        let permit = Box::pin(permits.acquire(client, bytes, Priority::Urgent, max_wait)).await;
        call.pass(if permit.is_some() { Stage::Admitted } else { Stage::NoOutcome });
        permit.ok_or_else(|| status::unavailable(Unavailable::TimedOut))
    }

    /// Like [`Self::linearize`], but succeeds at once if this member cannot catch up with a leader
    /// now. The caller then continues with data that may be stale.
    pub async fn catch_up(&self) -> Result<(), RequestError> {
        if self.context.reason_to_lag().is_some() { Ok(()) } else { self.linearize().await }
    }

    /// Waits until the store has every write that was acknowledged before this call.
    pub async fn linearize(&self) -> Result<(), RequestError> {
        let status = &self.context.replica.status;
        if status.reads_are_linear() {
            return Ok(());
        }
        if let Some(why) = status.unfit() {
            return Err(status::unfit(why).into());
        }
        self.read_index().await
    }

    /// Asks the leader for its commit index, and waits until that is applied.
    pub async fn read_index(&self) -> Result<(), RequestError> {
        let context = &self.context;
        let replica = &context.replica;
        let ended = self.join_read_round();
        let ended = request_timeout::wait(&replica.status, context.request_timeout(), ended).await;
        ended.map_err(|_elapsed| {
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

/// A proposal for which a call waits. It is withdrawn if this is dropped before the outcome.
struct Pending<'r> {
    replica: &'r ReplicaHandles,
    counter: u64,
    has_outcome: bool,
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        self.replica.status.pending_proposals.fetch_sub(1, Ordering::Relaxed);
        if !self.has_outcome {
            self.replica.inbox.withdraw(self.counter);
        }
    }
}
