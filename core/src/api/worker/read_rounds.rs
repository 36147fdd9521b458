//! Batches linearizable reads into rounds. Each round asks the replica for one read index, and the
//! reads that begin meanwhile form the next round. So the consensus thread gets one request per
//! round, however many clients read.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::replica::{Inbox, Input, Unavailable};

/// The rounds of a member, which are numbered consecutively.
#[derive(Debug, Default)]
pub struct ReadRounds(Mutex<Rounds>);

#[derive(Debug, Default)]
struct Rounds {
    /// The newest round that has requested a read index.
    requested_round: u64,
    /// The workers that have reads in `requested_round`. It is empty once that round has ended.
    waiting_workers: Vec<usize>,
    /// The workers with reads of the next round.
    next_workers: Vec<usize>,
}

/// The round of a read.
#[derive(Debug, PartialEq, Eq)]
pub struct Joined {
    pub round: u64,
    /// Whether the caller must call [`ReadRounds::ask`] soon. That is the case for a worker's first
    /// read in the round, unless an earlier round is still waiting for its read index.
    pub must_ask: bool,
}

impl ReadRounds {
    /// Adds a read of `worker` to the next round.
    pub fn join(&self, worker: usize) -> Joined {
        let mut rounds = self.0.lock();
        let is_new = !rounds.next_workers.contains(&worker);
        if is_new {
            rounds.next_workers.push(worker);
        }
        // Each worker asks for its own first read. If only the worker that joined first did, the
        // reads of all others would be delayed while that worker is busy.
        Joined {
            round: rounds.requested_round + 1,
            must_ask: is_new && !rounds.is_round_in_flight(),
        }
    }

    /// Asks for the read index of the next round, unless an earlier round waits for its own.
    pub fn ask(&self, inbox: &Inbox) -> Result<(), Unavailable> {
        self.0.lock().ask(inbox)
    }

    /// Ends the newest round, and asks for the read index of the next round. Returns the workers
    /// with reads of the round that ended.
    pub fn end(&self, inbox: &Inbox) -> Vec<usize> {
        let mut rounds = self.0.lock();
        let ended = std::mem::take(&mut rounds.waiting_workers);
        // This fails only if the member is stopping.
        let _stopping = rounds.ask(inbox);
        ended
    }
}

impl Rounds {
    /// Whether a round has requested its read index and has not ended yet.
    fn is_round_in_flight(&self) -> bool {
        !self.waiting_workers.is_empty()
    }

    fn ask(&mut self, inbox: &Inbox) -> Result<(), Unavailable> {
        if !self.is_round_in_flight() && !self.next_workers.is_empty() {
            inbox.put(Input::Read { round: self.requested_round + 1 })?;
            self.requested_round += 1;
            self.waiting_workers = std::mem::take(&mut self.next_workers);
        }
        Ok(())
    }
}

/// The reads of one worker that wait for the end of their round.
#[derive(Debug, Default)]
pub(super) struct WaitingReads {
    /// The newest round that has ended.
    ended: AtomicU64,
    /// One notifier for the rounds with even numbers, and one for those with odd numbers. Two are
    /// enough, because reads wait only for the current round and the next round.
    notifiers: [Notify; 2],
}

impl WaitingReads {
    /// Returns when the round has ended.
    pub(crate) async fn until(&self, round: u64) {
        loop {
            // A notification counts from now on, also before this is polled.
            let notified = self.notifier(round).notified();
            if self.ended.load(Ordering::Acquire) >= round {
                return;
            }
            notified.await;
            // Check again: the notification may be for an earlier round with the same parity.
        }
    }

    pub(crate) fn end(&self, round: u64) {
        self.ended.store(round, Ordering::Release);
        self.notifier(round).notify_waiters();
    }

    fn notifier(&self, round: u64) -> &Notify {
        let [even, odd] = &self.notifiers;
        if round.is_multiple_of(2) { even } else { odd }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn requested(inbox: &Inbox) -> Vec<u64> {
        let mut inputs = Vec::new();
        inbox.take(&mut inputs, Duration::ZERO, true);
        let round = |input| match input {
            Input::Read { round } => round,
            other => panic!("{other:?}"),
        };
        inputs.into_iter().map(round).collect()
    }

    #[test]
    fn a_round_has_the_reads_that_began_before_it_asked() {
        let rounds = ReadRounds::default();
        let inbox = Inbox::default();
        let join = |worker| {
            let Joined { round, must_ask } = rounds.join(worker);
            (round, must_ask)
        };
        assert_eq!([join(0), join(1), join(0)], [(1, true), (1, true), (1, false)]);
        rounds.ask(&inbox).unwrap();
        assert_eq!(requested(&inbox), [1]);
        assert_eq!([join(1), join(2)], [(2, false); 2], "it asks as soon as the first one ends");
        rounds.ask(&inbox).unwrap();
        assert!(requested(&inbox).is_empty(), "one waits for its read index");
        assert_eq!(rounds.end(&inbox), [0, 1]);
        assert_eq!(requested(&inbox), [2]);
        assert_eq!(rounds.end(&inbox), [1, 2]);
        assert_eq!(join(0), (3, true));
    }

    #[tokio::test]
    async fn a_read_waits_for_the_end_of_its_round() {
        let reads = WaitingReads::default();
        let mut first = Box::pin(reads.until(1));
        let mut second = Box::pin(reads.until(2));
        let none = Duration::ZERO;
        assert!(tokio::time::timeout(none, &mut first).await.is_err());
        assert!(tokio::time::timeout(none, &mut second).await.is_err());
        reads.end(1);
        first.await;
        assert!(tokio::time::timeout(none, &mut second).await.is_err());
        let mut fourth = Box::pin(reads.until(4));
        assert!(tokio::time::timeout(none, &mut fourth).await.is_err());
        reads.end(2);
        second.await;
        reads.until(2).await;
        assert!(
            tokio::time::timeout(none, &mut fourth).await.is_err(),
            "it shares the notifier of round 2"
        );
    }
}
