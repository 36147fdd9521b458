//! The queue of a worker's new events that cannot be delivered yet, because the previous values of
//! their keys are still being read into the page cache (`preload.rs`).

use std::collections::VecDeque;
use std::sync::Arc;

use crate::api::worker::mailbox;
use crate::replica::EventBatch;

#[derive(Debug, Default)]
pub(super) struct WaitingEvents {
    batches: VecDeque<Arc<EventBatch>>,
    bytes: usize,
}

impl WaitingEvents {
    pub(super) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// The oldest batch comes first.
    pub(super) fn batches(&self) -> impl DoubleEndedIterator<Item = &Arc<EventBatch>> {
        self.batches.iter()
    }

    /// Appends a batch. Returns `false` if the queue now exceeds the memory limit, which is the
    /// same as for a worker's mailbox. The caller must then drop all waiting events.
    pub(super) fn push(&mut self, batch: &Arc<EventBatch>) -> bool {
        self.bytes += mailbox::memory_of(batch);
        self.batches.push_back(Arc::clone(batch));
        self.bytes <= mailbox::event_bytes_max()
    }

    /// Removes the oldest batch, unless it is newer than `revision`.
    pub(super) fn pop_until(&mut self, revision: i64) -> Option<Arc<EventBatch>> {
        let batch = self.batches.pop_front_if(|batch| batch.revision <= revision)?;
        self.bytes -= mailbox::memory_of(&batch);
        Some(batch)
    }
}
