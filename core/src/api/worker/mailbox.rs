//! What the consensus thread sends to one worker: outcomes, events, and finished rounds of reads.

use std::sync::Arc;

use metastore_domain::Event;
use metastore_messages::failpoints::Limit;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::replica::{EventBatch, ProposalOutcome};

/// Bytes of events that may wait in a mailbox. Beyond this they are dropped, and the watchers of
/// the thread read them from the store.
const EVENT_BYTES_MAX: usize = 64 << 20;

/// The mailbox of a worker. The consensus thread may fill it several times before the worker
/// empties it.
#[derive(Debug, Default)]
pub struct Mailbox {
    mail: Mutex<Mail>,
    arrived: Notify,
}

#[derive(Debug, Default)]
pub(crate) struct Mail {
    pub(crate) outcomes: Vec<ProposalOutcome>,
    /// Rounds of linearizable reads that have ended.
    pub(super) rounds: Vec<u64>,
    pub(super) batches: Vec<Arc<EventBatch>>,
    event_bytes: usize,
    /// Events up to this revision were dropped.
    pub(super) gap: i64,
}

impl Mailbox {
    /// Adds outcomes and events. If the events exceed the bound, all that wait are dropped.
    pub fn deliver(
        &self,
        outcomes: Vec<ProposalOutcome>,
        round: Option<u64>,
        batches: &[Arc<EventBatch>],
    ) {
        let mut mail = self.mail.lock();
        mail.outcomes.extend(outcomes);
        mail.rounds.extend(round);
        for batch in batches {
            mail.event_bytes += batch.events.iter().map(Event::weight).sum::<usize>();
            mail.batches.push(Arc::clone(batch));
        }
        if mail.event_bytes > Limit::MailboxBytes.or(EVENT_BYTES_MAX) {
            mail.gap = mail.batches.last().map_or(mail.gap, |batch| batch.revision);
            mail.batches.clear();
            mail.event_bytes = 0;
        }
        drop(mail);
        self.arrived.notify_one();
    }

    /// Waits for mail, and takes all of it.
    pub(crate) async fn take(&self) -> Mail {
        self.arrived.notified().await;
        std::mem::take(&mut *self.mail.lock())
    }
}
