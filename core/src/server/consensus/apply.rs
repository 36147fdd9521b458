//! The thread `apply`: runs the jobs of the replica, so that heartbeats, renewals of leases
//! and appends go on meanwhile.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, sync_channel};
use std::time::Instant;

use metastore_domain::Fault;

use crate::api::Context;
use crate::replica::Job;
use crate::server::threads::spawn;

/// The thread ends when this is dropped. It has at most one job.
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

    pub(super) fn give(&mut self, job: Job) -> Result<(), Fault> {
        self.is_busy = true;
        self.jobs.send(job).map_err(|_gone| ended())
    }

    /// The job that has run. `None`: there is none, or it still runs and `wait` is not set.
    pub(super) fn take(&mut self, wait: bool) -> Result<Option<Job>, Fault> {
        let result = match self.results.try_recv() {
            Err(TryRecvError::Empty) if !(wait && self.is_busy) => return Ok(None),
            Err(_) => self.results.recv().map_err(|_gone| ended())?,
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
    context.telemetry.metrics.durations.applied(since.elapsed());
    Ok(job)
}

fn ended() -> Fault {
    Fault::system("the thread apply has ended; start core again")
}
