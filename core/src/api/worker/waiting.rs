//! Requests of one serving thread that wait for an answer of the replica.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::replica::write::proposer::counter;

/// The waiting requests, by the counter that their answer will carry. Each keeps a `K` until the answer
/// comes, also when the client has given up: the replica still works on it.
#[derive(Debug)]
pub struct Waiting<T, K> {
    thread: usize,
    inner: Mutex<Inner<T, K>>,
}

#[derive(Debug)]
struct Inner<T, K> {
    issued: u64,
    unanswered: HashMap<u64, Unanswered<T, K>>,
}

#[derive(Debug)]
struct Unanswered<T, K> {
    /// Nothing receives the answer if the request was cancelled.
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
        let inner = Inner { issued: 0, unanswered: HashMap::new() };
        Arc::new(Self { thread, inner: Mutex::new(inner) })
    }

    pub fn issue(&self, kept: K) -> Ticket<T> {
        let (sender, receiver) = oneshot::channel();
        let mut inner = self.inner.lock();
        inner.issued += 1;
        let counter = counter(self.thread, inner.issued);
        inner.unanswered.insert(counter, Unanswered { sender, _kept: kept });
        drop(inner);
        Ticket { counter, receiver }
    }

    /// Expects no answer to this request any more.
    pub fn withdraw(&self, counter: u64) {
        let withdrawn = self.inner.lock().unanswered.remove(&counter);
        // Dropped after the unlock, because dropping the `K` may wake other requests.
        drop(withdrawn);
    }

    pub fn answer(&self, counter: u64, answer: T) {
        let waiting = self.inner.lock().unanswered.remove(&counter);
        if let Some(waiting) = waiting {
            // The request may have been cancelled.
            drop(waiting.sender.send(answer));
        }
    }
}

impl<T> Ticket<T> {
    /// `None` if the serving thread ends before the answer comes.
    pub async fn answer(&mut self) -> Option<T> {
        (&mut self.receiver).await.ok()
    }
}
