//! Syncs the active segment (the newest file of the raft log) on background threads, so that the
//! consensus thread can continue meanwhile. On a slow disk, several syncs may overlap
//! (`sync_pacing.rs`).
//!
//! Each thread opens the file separately. Linux reports a failed write only once for each open
//! file. If the threads shared one, a later sync could consume the error, and an earlier sync would
//! wrongly report success.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, TryRecvError, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

use metastore_domain::Fault;
use parking_lot::Mutex;

use crate::clock;
use crate::disk::faults::io_fault;
use crate::raft::log::interface::SYNCS_MAX;

/// A sync that has ended.
#[derive(Debug)]
pub(super) struct Synced {
    pub result: io::Result<()>,
    /// All bytes before this offset were synced. This field and `took_us` are 0 for a sync that
    /// [`Syncer::request_other_file`] has started.
    pub end: u64,
    pub took_us: u64,
}

/// Syncs a file whose records end at offset `end`.
pub(super) fn sync(file: &File, end: u64) -> Synced {
    let since = clock::monotonic_us();
    let result = file.sync_data();
    let took_us = (clock::monotonic_us() - since).max(0).cast_unsigned();
    Synced { result, end, took_us }
}

enum Request {
    /// The records of the active segment before this offset.
    Records(Arc<File>, u64),
    /// Another file or a directory, with its metadata.
    Whole(Arc<File>),
}

/// What a thread calls after each sync.
type Wake = Arc<Mutex<Option<Box<dyn Fn() + Send>>>>;

/// Distributes syncs among the threads named `log-sync`. Results are taken in the order in which
/// the syncs were requested.
pub(super) struct Syncer {
    threads: Vec<Thread>,
    /// The syncs whose results are not taken yet, the oldest first.
    under_way: VecDeque<StartedSync>,
    wake: Wake,
}

#[derive(Debug)]
struct StartedSync {
    /// The index in [`Syncer::threads`].
    thread: usize,
    /// The sync covers the records before this offset. It is 0 if the file is not the active
    /// segment.
    end: u64,
}

struct Thread {
    /// The active segment.
    file: Option<Arc<File>>,
    requests: SyncSender<Request>,
    results: Receiver<Synced>,
    handle: JoinHandle<()>,
}

fn thread_ended_fault() -> Fault {
    Fault::system("a thread log-sync has ended; start core again")
}

impl std::fmt::Debug for Syncer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Syncer").field("under_way", &self.under_way).finish_non_exhaustive()
    }
}

impl Drop for Syncer {
    /// Waits for the threads: no sync may be under way when the files are opened again.
    fn drop(&mut self) {
        for Thread { requests, handle, .. } in self.threads.drain(..) {
            drop(requests);
            if handle.join().is_err() {
                tracing::error!(
                    "a thread that syncs the raft log has panicked; please report this bug"
                );
            }
        }
    }
}

impl Syncer {
    /// Starts the threads. `path` is the active segment, and `sync_records` syncs it.
    pub(super) fn start(
        path: &Path,
        sync_records: impl Fn(&File, u64) -> Synced + Clone + Send + 'static,
    ) -> Result<Self, Fault> {
        let wake = Wake::default();
        let threads =
            (0..SYNCS_MAX).map(|_| Thread::start(sync_records.clone(), Arc::clone(&wake)));
        let threads = threads.collect::<Result<_, _>>()?;
        let mut syncer = Self { threads, under_way: VecDeque::new(), wake };
        syncer.open(path)?;
        Ok(syncer)
    }

    /// Syncs the segment at `path` from now on. To be called before records are appended to it.
    pub(super) fn open(&mut self, path: &Path) -> Result<(), Fault> {
        for thread in &mut self.threads {
            // The previous segment is released first, even if the new one then fails to open.
            thread.file = None;
            let opened = File::options().write(true).open(path);
            let file = opened.map_err(|error| io_fault(path, "open", &error))?;
            thread.file = Some(Arc::new(file));
        }
        Ok(())
    }

    /// Sets the function that a thread calls whenever it has finished a sync.
    pub(super) fn wake_when_done(&self, wake: Box<dyn Fn() + Send>) {
        *self.wake.lock() = Some(wake);
    }

    pub(super) fn under_way(&self) -> usize {
        self.under_way.len()
    }

    /// The offset up to which the newest sync under way reaches.
    pub(super) fn requested_end(&self) -> Option<u64> {
        self.under_way.back().map(|it| it.end)
    }

    /// Starts to sync the records before the offset `end`. Fewer than [`SYNCS_MAX`] syncs must be
    /// under way.
    pub(super) fn request(&mut self, end: u64) -> Result<(), Fault> {
        // An idle thread with an open file is missing only if that condition is broken, or if
        // `open` has failed. Both cases are reported like a thread that has ended.
        let is_idle = |number: &usize| self.under_way.iter().all(|it| it.thread != *number);
        let idle = self.threads.iter().enumerate().find(|(number, _)| is_idle(number));
        let (number, thread) = idle.ok_or_else(thread_ended_fault)?;
        let file = thread.file.clone().ok_or_else(thread_ended_fault)?;
        thread.requests.send(Request::Records(file, end)).map_err(|_gone| thread_ended_fault())?;
        self.under_way.push_back(StartedSync { thread: number, end });
        Ok(())
    }

    /// Starts to sync a file other than the active segment. Call this only when no sync is under
    /// way.
    pub(super) fn request_other_file(&mut self, file: Arc<File>) -> Result<(), Fault> {
        let thread = self.threads.first().ok_or_else(thread_ended_fault)?;
        thread.requests.send(Request::Whole(file)).map_err(|_gone| thread_ended_fault())?;
        self.under_way.push_back(StartedSync { thread: 0, end: 0 });
        Ok(())
    }

    /// Takes the result of the oldest sync. Returns `None` if no sync is under way, or if the
    /// oldest does not end within `timeout`.
    pub(super) fn take(&mut self, timeout: Duration) -> Result<Option<Synced>, Fault> {
        let oldest = self.under_way.front().and_then(|it| self.threads.get(it.thread));
        let Some(thread) = oldest else { return Ok(None) };
        // `recv_timeout` would spin for a while, even with a timeout of 0.
        let result = match thread.results.try_recv() {
            Ok(done) => Ok(done),
            Err(TryRecvError::Empty) if timeout.is_zero() => return Ok(None),
            Err(_) => thread.results.recv_timeout(timeout),
        };
        match result {
            Ok(done) => {
                self.under_way.pop_front();
                Ok(Some(done))
            }
            Err(RecvTimeoutError::Timeout) => Ok(None),
            Err(RecvTimeoutError::Disconnected) => Err(thread_ended_fault()),
        }
    }
}

impl Thread {
    fn start(
        sync_records: impl Fn(&File, u64) -> Synced + Send + 'static,
        wake: Wake,
    ) -> Result<Self, Fault> {
        // A thread gets no new request before its previous result is taken.
        let (requests, request_receiver) = sync_channel(1);
        let (result_sender, results) = sync_channel(1);
        let work = move || {
            while let Ok(request) = request_receiver.recv() {
                let synced = match request {
                    Request::Records(file, end) => sync_records(&file, end),
                    Request::Whole(file) => Synced { result: file.sync_all(), end: 0, took_us: 0 },
                };
                if result_sender.send(synced).is_err() {
                    return;
                }
                if let Some(wake) = &*wake.lock() {
                    wake();
                }
            }
        };
        let handle = std::thread::Builder::new().name("log-sync".to_owned()).spawn(work);
        let handle = handle.map_err(|error| {
            Fault::system(format!(
                "cannot start the thread log-sync: {error}; allow core more threads"
            ))
        })?;
        Ok(Self { file: None, requests, results, handle })
    }
}
