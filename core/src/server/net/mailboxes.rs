//! Delivers the outputs of the consensus thread to the threads that serve requests. Each of those
//! threads has a `Worker` with a mailbox.

use std::sync::Arc;

use crate::api::{Context, NewEvents, Worker};
use crate::replica::Outputs;
use crate::replica::write::proposer::thread_of;

/// The workers, indexed by the number of their thread. The gRPC threads come first, followed by the
/// threads `http`, `admin` and `peers`.
#[derive(Clone)]
pub(crate) struct Mailboxes {
    workers: Vec<Arc<Worker>>,
    /// The number of threads for gRPC. Only these have watchers and get events.
    grpc_threads: usize,
}

impl Mailboxes {
    pub(super) fn new(workers: Vec<Arc<Worker>>, grpc_threads: usize) -> Self {
        Self { workers, grpc_threads }
    }

    /// Moves the contents of `outputs` to the workers. The outcome of a proposal goes to the worker
    /// that proposed it, a finished ReadIndex round to the workers that wait for it, and watch
    /// events to every gRPC worker.
    pub(crate) fn deliver(&self, context: &Context, outputs: &mut Outputs) {
        let mut outcomes: Vec<Vec<_>> = self.workers.iter().map(|_| Vec::new()).collect();
        let mut rounds = vec![None; self.workers.len()];
        for outcome in outputs.outcomes.drain(..) {
            if let Some(slot) = outcomes.get_mut(thread_of(outcome.counter)) {
                slot.push(outcome);
            }
        }
        for round in outputs.reads.drain(..) {
            for thread in context.replica.reads.end(&context.replica.inbox) {
                if let Some(slot) = rounds.get_mut(thread) {
                    *slot = Some(round);
                }
            }
        }
        let new_events = NewEvents::of(&outputs.events);
        let all = self.workers.iter().zip(outcomes).zip(rounds).enumerate();
        for (thread, ((worker, outcomes), round)) in all {
            let has_watchers = thread < self.grpc_threads;
            let events = if has_watchers { new_events } else { NewEvents::default() };
            if !events.batches.is_empty() || !outcomes.is_empty() || round.is_some() {
                worker.deliver(outcomes, round, events);
            }
            // After a change of users or roles, the permissions of watchers are checked again.
            if has_watchers && outputs.changed_rights {
                worker.wake();
            }
        }
        outputs.events.clear();
        outputs.changed_rights = false;
    }

    /// Wakes the workers whose mailboxes still contain events. Events that no watcher waits for
    /// would otherwise stay there, and hold memory.
    pub(crate) fn tick(&self) {
        for worker in &self.workers {
            worker.wake_for_events();
        }
    }
}
