//! Takes old segments out of the log on a thread of its own. Each costs a sync of the directory,
//! and a long log has hundreds: the consensus thread must not wait for them.

use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::JoinHandle;

use metastore_domain::Fault;
use parking_lot::Mutex;

use super::directory::LogDirectory;
use super::segment::Segment;

/// Truncations that may wait; there is about one each second. With more, the next one blocks.
const WAITING_MAX: usize = 64;

enum Task {
    Retire(Vec<Segment>),
    /// The sender is dropped when all earlier tasks are done.
    Flush(#[expect(dead_code, reason = "dropping it is the signal")] SyncSender<()>),
}

/// The thread `log-retire`.
#[derive(Debug)]
pub(super) struct Retirer {
    /// `None` tells the thread to end.
    tasks: Option<SyncSender<Task>>,
    fault: Arc<Mutex<Option<Fault>>>,
    thread: Option<JoinHandle<()>>,
}

impl Retirer {
    pub(super) fn start(directory: LogDirectory) -> Result<Self, Fault> {
        let (tasks, queued) = sync_channel(WAITING_MAX);
        let fault = Arc::<Mutex<Option<Fault>>>::default();
        let found = Arc::clone(&fault);
        // The oldest segment goes first, and none after a fault: a gap in the log would be damage.
        let work = move || {
            for task in &queued {
                if let Task::Retire(segments) = task
                    && let Err(fault) =
                        segments.into_iter().try_for_each(|it| directory.retire(&it))
                {
                    *found.lock() = Some(fault);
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

    /// Queues the oldest segments of the log. Returns the fault of earlier ones.
    pub(super) fn retire(&self, segments: Vec<Segment>) -> Result<(), Fault> {
        if !segments.is_empty() {
            self.send(Task::Retire(segments));
        }
        self.check()
    }

    /// Waits until all queued segments are gone.
    pub(super) fn flush(&self) -> Result<(), Fault> {
        let (done, is_done) = sync_channel(0);
        self.send(Task::Flush(done));
        let _dropped = is_done.recv();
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
            // A panic of the thread has ended the process.
            drop(thread.join());
        }
    }
}
