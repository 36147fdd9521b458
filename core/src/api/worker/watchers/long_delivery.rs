//! Takes the watchers of a worker through a *long revision*, which has too many events for memory.
//!
//! When a pass of `catch_up.rs` finds such a revision, its watchers wait while it is *measured*: it
//! is read in slices to add up the length of each watcher's message (`long.rs`). Then their
//! responses are queued, and the hub, which is the index of the worker's watchers, lets them
//! continue with the next revision.

use std::sync::Arc;

use metastore_domain::watch::WatcherId;
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

use super::long::{self, Fragments, Measured, Measuring, Step};
use super::watching::{InFragments, Inner, Watching};
use crate::api::worker::context::Context;
use crate::replica::Unreadable;

impl Watching {
    /// Reads one slice of a long revision. Returns whether there is more to read at once.
    pub(super) async fn measure_long_revision(&self) -> bool {
        let Some(mut measuring) = self.inner.lock().measuring.pop_front() else { return false };
        // The read may run on another thread, so it takes `measuring` and gives it back.
        let read_slice = move || (measuring.step(), measuring);
        let Some((step, mut measuring)) = self.read_pools().read_events(read_slice).await else {
            return false;
        };
        let mut inner = self.inner.lock();
        match step {
            Ok(Step::MoreSlices) => inner.measuring.push_front(measuring),
            Ok(Step::Finished) => inner.send_measured(&mut measuring),
            Err(error) => {
                for id in &measuring.watchers {
                    inner.hub.long_revision_failed(*id, measuring.revision());
                }
                // If the revision was compacted instead, the next pass tells the clients.
                if let Unreadable::Fault(fault) = error {
                    inner.end_all_streams(&fault);
                    return false;
                }
            }
        }
        true
    }
}

impl Inner {
    /// Queues the responses for a long revision that has been measured. Its watchers continue with
    /// the next revision, except those that must first get all their fragments.
    fn send_measured(&mut self, measuring: &mut Measuring) {
        let context = Arc::clone(&self.context);
        let revision = measuring.revision();
        for group in measuring.finish(&self.memory) {
            for id in &group.watchers {
                self.send_long_revision(&context, *id, revision, &group);
            }
        }
        for id in &measuring.watchers {
            if !self.in_fragments.contains_key(id) {
                self.hub.long_revision_sent(*id, revision);
                self.notify_caught_up(*id);
                self.send_gathered_if_due(*id);
            }
        }
    }

    /// Queues a long revision for one watcher of `group`. The events come from memory if they were
    /// kept and the outbox has space. Otherwise they are read from the store again: in fragments if
    /// the watcher accepts them, or else for one message.
    fn send_long_revision(
        &mut self,
        context: &Arc<Context>,
        id: WatcherId,
        revision: i64,
        group: &Measured,
    ) {
        let Some((owner, worker_state)) = self.owner(id) else { return };
        owner.got_events = true;
        context.telemetry.metrics.events.inc_by(group.count);
        if let Some(chunk) = &group.kept
            && owner.outbox.has_space(worker_state.memory.supply())
        {
            let is_alone_on_stream = false;
            owner.send_joined(worker_state, chunk.clone(), revision, is_alone_on_stream);
            self.gathering.insert(id);
            return;
        }

        owner.send_gathered(worker_state, revision - 1);
        let header = owner.next_header(worker_state, revision);
        let count = usize::try_from(group.count).unwrap_or_default();
        let memory = owner.stream_client.memory.empty_like();
        if !owner.accepts_fragments {
            owner
                .outbox
                .push_events(long::single_response(header, owner.watch_id, group, memory), count);
            return;
        }
        let (completed, outcome) = oneshot::channel();
        let fragments = Fragments {
            header,
            watch_id: owner.watch_id,
            spec: group.spec.clone(),
            events: group.events.clone(),
            unsent_bytes: group.total_bytes,
            longest_event_bytes: group.longest_event_bytes,
            memory,
            context: Arc::clone(context),
            completed,
        };
        owner.outbox.push_fragments(fragments.into_stream(), count);
        self.in_fragments.insert(id, InFragments { revision, outcome });
    }

    /// Resumes the watchers whose last fragment of a long revision has been sent, and removes the
    /// watchers whose revision was compacted meanwhile.
    pub(super) fn continue_after_fragments(&mut self) {
        for (id, mut sending) in std::mem::take(&mut self.in_fragments) {
            match sending.outcome.try_recv() {
                Ok(()) => {
                    self.hub.long_revision_sent(id, sending.revision);
                    self.notify_caught_up(id);
                }
                Err(TryRecvError::Empty) => {
                    self.in_fragments.insert(id, sending);
                }
                Err(TryRecvError::Closed) => {
                    self.hub.cancel(id);
                    self.remove(id);
                }
            }
        }
    }
}
