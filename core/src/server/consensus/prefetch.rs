//! The thread `prefetch`. It reads in advance the rows that the next job will look up. A job
//! applies a group of committed entries.

use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::JoinHandle;

use metastore_domain::Fault;

use crate::replica::Prefetch;
use crate::server::threads::spawn;

/// The length of the queue: one prefetch for the running job, and one for the next job.
const WAITING_MAX: usize = 2;

pub(super) struct PrefetchThread {
    reads: SyncSender<Prefetch>,
    thread: JoinHandle<()>,
}

impl PrefetchThread {
    pub(super) fn start() -> Result<Self, Fault> {
        let (reads, given) = sync_channel(WAITING_MAX);
        let thread = spawn("prefetch".to_owned(), || given.into_iter().for_each(Prefetch::run))?;
        Ok(Self { reads, thread })
    }

    /// Queues a prefetch. It is dropped if the queue is full, and the job then reads its rows
    /// itself.
    pub(super) fn submit(&self, prefetch: Prefetch) {
        drop(self.reads.try_send(prefetch));
    }

    /// Stops the thread, and waits until it no longer uses the store.
    pub(super) fn stop(self) {
        drop(self.reads);
        drop(self.thread.join());
    }
}
