//! Requests of one worker that wait for the outcome of their proposal.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::replica::write::proposer::counter;

/// The waiting requests, indexed by the counter that identifies their proposal and its outcome `T`.
/// `K` is what a request has reserved, such as its permit. It is kept until the outcome arrives,
/// even if the client has given up, because the replica still works on the proposal.
#[derive(Debug)]
pub struct Waiting<T, K> {
    thread: usize,
    inner: Mutex<Inner<T, K>>,
}

#[derive(Debug)]
struct Inner<T, K> {
    issued: u64,
    /// Outcomes come in the order of their counters, so a tree touches less memory than a hash map.
    pending: BTreeMap<u64, Pending<T, K>>,
}

#[derive(Debug)]
struct Pending<T, K> {
    /// Nothing receives the outcome if the request was cancelled.
    sender: oneshot::Sender<T>,
    _kept: K,
}

/// One waiting request.
#[derive(Debug)]
pub struct Ticket<T> {
    pub counter: u64,
    receiver: oneshot::Receiver<T>,
}

impl<T, K> Waiting<T, K> {
    pub fn new(thread: usize) -> Arc<Self> {
        let inner = Inner { issued: 0, pending: BTreeMap::new() };
        Arc::new(Self { thread, inner: Mutex::new(inner) })
    }

    /// Registers a request under a new counter.
    pub fn issue(&self, kept: K) -> Ticket<T> {
        let (sender, receiver) = oneshot::channel();
        let mut inner = self.inner.lock();
        inner.issued += 1;
        let counter = counter(self.thread, inner.issued);
        inner.pending.insert(counter, Pending { sender, _kept: kept });
        drop(inner);
        Ticket { counter, receiver }
    }

    /// Removes a request for which no outcome will arrive, and releases what it has reserved.
    pub fn withdraw(&self, counter: u64) {
        let withdrawn = self.inner.lock().pending.remove(&counter);
        // Dropped after the unlock, because dropping the `K` may wake other requests.
        drop(withdrawn);
    }

    pub fn complete(&self, counter: u64, outcome: T) {
        let waiting = self.inner.lock().pending.remove(&counter);
        if let Some(waiting) = waiting {
            // The request may have been cancelled.
            drop(waiting.sender.send(outcome));
        }
    }
}

impl<T> Ticket<T> {
    /// Waits for the outcome. Returns `None` if the worker ends first.
    pub async fn outcome(&mut self) -> Option<T> {
        (&mut self.receiver).await.ok()
    }
}
