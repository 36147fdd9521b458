//! The state of one worker, which is a thread that serves connections, and the dispatch of its
//! mail.
//!
//! A request submits its proposal (`proposals.rs`) or its linearizable read (`linearize.rs`), and
//! waits. The consensus thread puts the results and new events into the worker's mailbox, and the
//! worker dispatches this mail to the waiting requests and to its watchers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use tokio::sync::Notify;
use tokio::task::yield_now;

use super::context::Context;
use super::mailbox::{Mailbox, NewEvents};
use super::read_rounds::WaitingReads;
use super::waiting::WaitingProposals;
use super::watchers::watching::Watching;
use crate::replica::ProposalOutcome;

/// The state of one worker. The consensus thread fills its mailbox, and looks at its watchers to
/// decide whether to wake it. The threads `admin` and `peers` each have one too, without watchers.
/// The main thread uses the `Worker` of the thread `admin`.
#[derive(Debug)]
pub struct Worker {
    pub context: Arc<Context>,
    pub watching: Watching,
    mailbox: Arc<Mailbox>,
    /// The number of this worker. The workers are numbered from 0.
    pub(super) number: usize,
    /// A task is about to wake the consensus thread for the proposals of this worker.
    pub(super) is_wake_scheduled: Arc<AtomicBool>,
    pub(super) proposals: Arc<WaitingProposals>,
    pub(super) reads: WaitingReads,
    /// Notified whenever mail has been dispatched, or events have been delivered or dropped.
    dispatched: Notify,
    /// The number of calls in flight, without watch and keep-alive streams. A shutdown waits for
    /// these calls.
    pub finite_calls: AtomicUsize,
    is_stopping: tokio::sync::watch::Sender<bool>,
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
            proposals: WaitingProposals::new(number),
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

    /// Adds mail from the consensus thread, and wakes the worker if a request or a watcher may
    /// wait for it. `ended_read_round` is a batch of linearizable reads that may now proceed.
    pub fn deliver(
        &self,
        outcomes: Vec<ProposalOutcome>,
        ended_read_round: Option<u64>,
        events: NewEvents<'_>,
    ) {
        // The order matters: a watcher that starts after the check finds the events in the mailbox.
        let is_awaited = self.mailbox.add(outcomes, ended_read_round, events);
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

    /// Delivers the *waiting events*, which are held back until the previous values that watchers
    /// ask for (`prev_kv`) have been read from the store. Never returns.
    pub async fn deliver_waiting_events(self: Arc<Self>) {
        loop {
            self.watching.deliver_waiting().await;
            self.dispatched.notify_waiters();
        }
    }

    /// Drops all waiting events, if any of them is not newer than `revision`. A watch stream calls
    /// this when it cannot wait any longer for the events up to `revision`. The watchers then lag,
    /// and read the dropped events from the store.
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
        if mail.dropped_until > 0 {
            // The mailbox has overflowed, and has dropped the events up to this revision.
            self.watching.note_gap(mail.dropped_until);
        }
        for batch in &mail.batches {
            self.watching.deliver(batch);
        }
        // Watchers whose user has lost the right to read their keys are cancelled.
        self.watching.end_revoked();
        if self.follows_all_events() {
            // The queues compare this counter to notice changes of users and roles.
            let auth_changes = self.context.replica.status.auth().switch().changes;
            self.context.queues.apply_batches(mail.dropped_until, &mail.batches, auth_changes);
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

    /// Calls `then` after this thread has taken all requests that have arrived, so that they form
    /// one batch. It runs in its own task, because the first request may be cancelled while the
    /// others still wait.
    pub(super) fn after_batching(&self, then: impl FnOnce(&Context) + Send + 'static) {
        let context = Arc::clone(&self.context);
        tokio::spawn(async move {
            yield_now().await;
            then(&context);
        });
    }
}
