//! The mailbox through which the consensus thread sends one worker the outcomes of proposals, watch
//! events, and the rounds of linearizable reads that have ended (`read_rounds.rs`).
//!
//! Waking a thread costs more than a small write does. So events for which nothing waits stay in
//! the mailbox until the worker wakes for another reason, or until the next tick.

use std::sync::Arc;

use metastore_domain::Event;
use metastore_messages::failpoints::Limit;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::replica::{EventBatch, ProposalOutcome};

/// Bytes of events that may wait in a mailbox. Beyond this they are dropped, and the watchers of
/// the thread read them from the store.
const EVENT_BYTES_MAX: usize = 64 << 20;
/// The worker is woken when the waiting events exceed the limit divided by this number, so that it
/// frees their memory.
const WAKING_DIVISOR: usize = 16;

/// The mailbox of a worker. The consensus thread may fill it several times before the worker
/// empties it.
#[derive(Debug, Default)]
pub(super) struct Mailbox {
    inner: Mutex<Inner>,
    woken: Notify,
}

#[derive(Debug, Default)]
struct Inner {
    mail: Mail,
    /// The revision of the newest events that were added.
    newest_revision: i64,
    /// The worker is woken for all events up to this revision, even if no watcher wants them.
    awaited_revision: i64,
}

#[derive(Debug, Default)]
pub(super) struct Mail {
    pub(super) outcomes: Vec<ProposalOutcome>,
    /// Rounds of linearizable reads that have ended.
    pub(super) rounds: Vec<u64>,
    pub(super) batches: Vec<Arc<EventBatch>>,
    event_bytes: usize,
    /// The events up to this revision were dropped. It is 0 if no events were dropped.
    pub(super) dropped_until: i64,
}

/// New events for all workers.
#[derive(Debug, Clone, Copy, Default)]
pub struct NewEvents<'e> {
    pub batches: &'e [Arc<EventBatch>],
    bytes: usize,
}

impl<'e> NewEvents<'e> {
    pub fn of(batches: &'e [Arc<EventBatch>]) -> Self {
        Self { batches, bytes: batches.iter().map(|batch| memory_of(batch)).sum() }
    }
}

pub(super) fn memory_of(batch: &EventBatch) -> usize {
    batch.entry_bytes + batch.events.iter().map(Event::weight).sum::<usize>()
}

/// Returns [`EVENT_BYTES_MAX`], unless a test has lowered the limit.
pub(super) fn event_bytes_max() -> usize {
    Limit::MailboxBytes.or(EVENT_BYTES_MAX)
}

impl Mailbox {
    /// Adds mail. If the events in the mailbox then exceed the limit, all of them are dropped.
    /// Returns whether the worker must wake even if none of its watchers wants the events.
    pub(super) fn add(
        &self,
        outcomes: Vec<ProposalOutcome>,
        round: Option<u64>,
        events: NewEvents<'_>,
    ) -> bool {
        let Inner { mail, newest_revision, awaited_revision } = &mut *self.inner.lock();
        // Compare before `newest_revision` advances. Otherwise the events that reach the awaited
        // revision would not wake the worker.
        let is_awaited = *newest_revision < *awaited_revision;
        if let Some(newest) = events.batches.last() {
            *newest_revision = newest.revision;
        }
        mail.outcomes.extend(outcomes);
        if let Some(round) = round {
            mail.rounds.push(round);
        }
        mail.batches.extend_from_slice(events.batches);
        mail.event_bytes += events.bytes;
        let bytes_max = event_bytes_max();
        if mail.event_bytes > bytes_max {
            mail.dropped_until = *newest_revision;
            mail.batches.clear();
            mail.event_bytes = 0;
        }
        let has_results = !mail.outcomes.is_empty() || !mail.rounds.is_empty();
        let has_dropped_events = mail.dropped_until > 0;
        let holds_much_memory = mail.event_bytes > bytes_max / WAKING_DIVISOR;
        is_awaited || has_results || has_dropped_events || holds_much_memory
    }

    /// Makes sure that the worker gets the events up to `revision` without delay.
    pub(super) fn expedite_until(&self, revision: i64) {
        let mut inner = self.inner.lock();
        inner.awaited_revision = inner.awaited_revision.max(revision);
        drop(inner);
        self.wake_for_events();
    }

    /// Wakes the worker if the mailbox has events.
    pub(super) fn wake_for_events(&self) {
        let has_events = !self.inner.lock().mail.batches.is_empty();
        if has_events {
            self.wake();
        }
    }

    pub(super) fn wake(&self) {
        self.woken.notify_one();
    }

    /// Waits for a call of [`Self::wake`] since the last wait.
    pub(super) async fn woken(&self) {
        self.woken.notified().await;
    }

    pub(super) fn take(&self) -> Mail {
        std::mem::take(&mut self.inner.lock().mail)
    }
}
