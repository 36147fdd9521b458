//! Takes the outputs of consensus to the serving threads.

use std::sync::Arc;

use crate::api::{Context, NewEvents, Worker};
use crate::replica::Outputs;
use crate::replica::write::proposer::thread_of;

/// The workers by the numbers of their threads: those for gRPC, and then those of `http`, `admin`
/// and `peers`.
#[derive(Clone)]
pub(crate) struct Mailboxes {
    workers: Vec<Arc<Worker>>,
    /// The number of threads for gRPC. Only these have watchers and get events.
    grpc: usize,
}

impl Mailboxes {
    pub(super) fn new(workers: Vec<Arc<Worker>>, grpc: usize) -> Self {
        Self { workers, grpc }
    }

    /// Moves outcomes, finished rounds of reads and events from `outputs` to the workers.
    pub(crate) fn deliver(&self, context: &Context, outputs: &mut Outputs) {
        let mut outcomes: Vec<Vec<_>> = self.workers.iter().map(|_| Vec::new()).collect();
        let mut rounds = vec![None; self.workers.len()];
        for outcome in outputs.outcomes.drain(..) {
            if let Some(of_thread) = outcomes.get_mut(thread_of(outcome.counter)) {
                of_thread.push(outcome);
            }
        }
        for round in outputs.reads.drain(..) {
            for thread in context.replica.reads.end(&context.replica.inbox) {
                if let Some(of_thread) = rounds.get_mut(thread) {
                    *of_thread = Some(round);
                }
            }
        }
        let new_events = NewEvents::of(&outputs.events);
        let all = self.workers.iter().zip(outcomes).zip(rounds).enumerate();
        for (number, ((worker, outcomes), round)) in all {
            let has_watchers = number < self.grpc;
            let events = if has_watchers { new_events } else { NewEvents::default() };
            if !events.batches.is_empty() || !outcomes.is_empty() || round.is_some() {
                worker.deliver(outcomes, round, events);
            }
            if has_watchers && outputs.changed_rights {
                worker.wake();
            }
        }
        outputs.events.clear();
        outputs.changed_rights = false;
    }

    /// Wakes the workers that have events for which nothing waits.
    pub(crate) fn tick(&self) {
        for worker in &self.workers {
            worker.wake_for_events();
        }
    }
}
