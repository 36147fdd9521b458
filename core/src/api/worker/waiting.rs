//! Requests of one worker that wait for the outcome of their proposal.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::api::limits::{Claim, Permit};
use crate::replica::Outcome;
use crate::replica::prefix_quota::Reservation;
use crate::replica::write::proposer;

/// What a request has reserved for its proposal. It is kept until the outcome arrives, even if the
/// client has given up, because the replica still works on the proposal. Dropping it releases all
/// reservations.
#[derive(Debug)]
pub(super) struct HeldUntilOutcome {
    pub(super) _permit: Option<Permit>,
    pub(super) _prefix_reservation: Reservation,
    pub(super) _claim: Option<Claim>,
}

/// The waiting requests, indexed by *counter*: the number that identifies a proposal and its
/// outcome within this member.
#[derive(Debug)]
pub(super) struct WaitingProposals {
    worker_number: usize,
    inner: Mutex<Inner>,
}

#[derive(Debug)]
struct Inner {
    /// The number of tickets so far.
    issued: u64,
    /// Outcomes come in the order of their counters, so a tree touches less memory than a hash map.
    pending: BTreeMap<u64, Pending>,
}

#[derive(Debug)]
struct Pending {
    /// Nothing receives the outcome if the request was cancelled.
    sender: oneshot::Sender<Outcome>,
    _held: HeldUntilOutcome,
}

/// One waiting request.
#[derive(Debug)]
pub(super) struct Ticket {
    pub(super) counter: u64,
    receiver: oneshot::Receiver<Outcome>,
}

impl WaitingProposals {
    pub(super) fn new(worker_number: usize) -> Arc<Self> {
        let inner = Inner { issued: 0, pending: BTreeMap::new() };
        Arc::new(Self { worker_number, inner: Mutex::new(inner) })
    }

    /// Registers a request under a new counter.
    pub(super) fn issue(&self, held: HeldUntilOutcome) -> Ticket {
        let (sender, receiver) = oneshot::channel();
        let mut inner = self.inner.lock();
        inner.issued += 1;
        let counter = proposer::counter(self.worker_number, inner.issued);
        inner.pending.insert(counter, Pending { sender, _held: held });
        drop(inner);
        Ticket { counter, receiver }
    }

    /// Removes a request for which no outcome will arrive, and releases what it has reserved.
    pub(super) fn remove(&self, counter: u64) {
        let removed = self.inner.lock().pending.remove(&counter);
        // Dropped after the unlock, because releasing a permit may wake other requests.
        drop(removed);
    }

    /// Sends a request its outcome, and releases what it has reserved.
    pub(super) fn complete(&self, counter: u64, outcome: Outcome) {
        let pending = self.inner.lock().pending.remove(&counter);
        if let Some(pending) = pending {
            // The request may have been cancelled.
            drop(pending.sender.send(outcome));
        }
    }
}

impl Ticket {
    /// Waits for the outcome. Returns `None` if the worker ends first.
    pub(super) async fn outcome(&mut self) -> Option<Outcome> {
        (&mut self.receiver).await.ok()
    }
}
