//! The thread `apply`. It runs the replica's jobs, each of which applies a group of committed
//! entries, so that the consensus thread can continue with heartbeats, lease renewals and appends.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, sync_channel};
use std::time::Instant;

use metastore_domain::Fault;

use crate::api::Context;
use crate::replica::Job;
use crate::server::threads::spawn;

/// A handle to the thread, which runs at most one job at a time. The thread ends when the handle is
/// dropped.
pub(super) struct ApplyThread {
    jobs: SyncSender<Job>,
    results: Receiver<Result<Job, Fault>>,
    is_busy: bool,
}

impl ApplyThread {
    pub(super) fn start(context: Arc<Context>) -> Result<Self, Fault> {
        let (jobs, given) = sync_channel(1);
        let (result, results) = sync_channel(1);
        spawn("apply".to_owned(), move || {
            for job in given {
                if result.send(run(job, &context)).is_err() {
                    return;
                }
                context.replica.inbox.wake();
            }
        })?;
        Ok(Self { jobs, results, is_busy: false })
    }

    pub(super) fn submit(&mut self, job: Job) -> Result<(), Fault> {
        self.is_busy = true;
        self.jobs.send(job).map_err(|_gone| thread_ended_fault())
    }

    /// Returns the finished job, if there is one. If a job is still running and `wait` is set, this
    /// blocks until that job has finished.
    pub(super) fn take_finished(&mut self, wait: bool) -> Result<Option<Job>, Fault> {
        let must_wait = wait && self.is_busy;
        let result = match self.results.try_recv() {
            Err(TryRecvError::Empty) if !must_wait => return Ok(None),
            Err(_) => self.results.recv().map_err(|_gone| thread_ended_fault())?,
            Ok(result) => result,
        };
        self.is_busy = false;
        result.map(Some)
    }
}

/// Runs a job on the calling thread.
pub(super) fn run(mut job: Job, context: &Context) -> Result<Job, Fault> {
    let since = Instant::now();
    job.run()?;
    context.telemetry.metrics.durations.record_apply(since.elapsed());
    Ok(job)
}

fn thread_ended_fault() -> Fault {
    Fault::system("the thread apply has ended; start core again")
}
