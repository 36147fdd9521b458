//! Retires old segments (files of the raft log) on a background thread: each is deleted or kept for
//! reuse. Each segment costs a sync of the directory, and a long log has hundreds of segments, so
//! the consensus thread must not wait for this.

use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::JoinHandle;

use metastore_domain::Fault;
use parking_lot::Mutex;

use super::directory::LogDirectory;
use super::segment::Segment;

/// The capacity of the queue of tasks. Each truncation of the log adds a task, about once a second.
/// If the queue is full, the caller blocks.
const WAITING_MAX: usize = 64;

enum Task {
    Retire(Vec<Segment>),
    /// The sender is dropped when all earlier tasks are done.
    Flush(#[expect(dead_code, reason = "dropping it is the signal")] SyncSender<()>),
}

/// The thread `log-retire`.
#[derive(Debug)]
pub(super) struct Retirer {
    /// The queue of the thread. Dropping the sender ends the thread.
    tasks: Option<SyncSender<Task>>,
    /// The error that has stopped the thread, if any.
    fault: Arc<Mutex<Option<Fault>>>,
    thread: Option<JoinHandle<()>>,
}

impl Retirer {
    pub(super) fn start(directory: LogDirectory) -> Result<Self, Fault> {
        let (tasks, queued) = sync_channel(WAITING_MAX);
        let fault = Arc::<Mutex<Option<Fault>>>::default();
        let shared_fault = Arc::clone(&fault);
        // Segments are retired from the oldest on, and the thread stops at the first error.
        // Continuing would leave a gap in the log, which the next start would report as damage.
        let work = move || {
            for task in &queued {
                // A `Flush` needs no work: dropping it wakes the caller.
                let Task::Retire(segments) = task else { continue };
                if let Err(fault) = segments.into_iter().try_for_each(|it| directory.retire(&it)) {
                    *shared_fault.lock() = Some(fault);
                    return;
                }
            }
        };
        let thread = std::thread::Builder::new().name("log-retire".to_owned()).spawn(work);
        let thread = thread.map_err(|error| {
            Fault::system(format!(
                "cannot start the thread log-retire: {error}; allow core more threads"
            ))
        })?;
        Ok(Self { tasks: Some(tasks), fault, thread: Some(thread) })
    }

    /// Queues `segments`, which must be the oldest of the log. Returns an error if the thread has
    /// failed on an earlier segment.
    pub(super) fn retire(&self, segments: Vec<Segment>) -> Result<(), Fault> {
        if !segments.is_empty() {
            self.send(Task::Retire(segments));
        }
        self.check()
    }

    /// Waits until all queued segments are gone.
    pub(super) fn flush(&self) -> Result<(), Fault> {
        let (sender, receiver) = sync_channel(0);
        self.send(Task::Flush(sender));
        let _dropped = receiver.recv();
        self.check()
    }

    fn send(&self, task: Task) {
        if let Some(tasks) = &self.tasks {
            // This fails only after a fault, which `check` returns.
            drop(tasks.send(task));
        }
    }

    fn check(&self) -> Result<(), Fault> {
        match &*self.fault.lock() {
            Some(fault) => Err(fault.clone()),
            None => Ok(()),
        }
    }
}

impl Drop for Retirer {
    /// Waits for the thread: no file may vanish while the log is opened again.
    fn drop(&mut self) {
        self.tasks = None;
        if let Some(thread) = self.thread.take() {
            // The result can be ignored, because a panic of the thread would have ended the
            // process.
            drop(thread.join());
        }
    }
}
