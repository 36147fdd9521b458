//! Syncs a segment on a thread of its own, so that the consensus thread can apply entries
//! meanwhile.

use std::fs::File;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, TryRecvError, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::Mutex;

use crate::clock;
use crate::domain::Fault;

/// A sync that takes longer is not waited for: the disk may hang.
const TIMEOUT: Duration = Duration::from_millis(100);

/// A sync that has ended.
#[derive(Debug)]
pub(super) struct Synced {
    pub result: io::Result<()>,
    /// All bytes before this offset were synced.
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

/// What the thread calls after each sync.
type Wake = Arc<Mutex<Option<Box<dyn Fn() + Send>>>>;

/// The thread `log-sync`. It has at most one sync to do.
pub(super) struct Syncer {
    /// `None` tells the thread to end.
    requests: Option<SyncSender<(Arc<File>, u64)>>,
    results: Receiver<Synced>,
    /// Whether a sync was requested whose result has not been taken yet.
    is_requested: bool,
    /// Whether the sync that was requested takes longer than [`TIMEOUT`].
    is_late: bool,
    wake: Wake,
    thread: Option<JoinHandle<()>>,
}

fn ended() -> Fault {
    Fault::system("the thread log-sync has ended; start core again")
}

impl std::fmt::Debug for Syncer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Syncer").field("is_requested", &self.is_requested).finish_non_exhaustive()
    }
}

impl Drop for Syncer {
    /// Waits for the thread: no sync may be under way when the files are opened again.
    fn drop(&mut self) {
        self.requests = None;
        if let Some(Err(_panic)) = self.thread.take().map(JoinHandle::join) {
            tracing::error!(
                "the thread that syncs the raft log has panicked; please report this bug"
            );
        }
    }
}

impl Syncer {
    pub(super) fn start() -> Result<Self, Fault> {
        Self::start_with(sync)
    }

    pub(super) fn start_with(
        sync: impl Fn(&File, u64) -> Synced + Send + 'static,
    ) -> Result<Self, Fault> {
        let (requests, requested) = sync_channel::<(Arc<File>, u64)>(1);
        let (result, results) = sync_channel(1);
        let wake = Wake::default();
        let woken = Arc::clone(&wake);
        let work = move || {
            while let Ok((file, end)) = requested.recv() {
                if result.send(sync(&file, end)).is_err() {
                    return;
                }
                if let Some(wake) = &*woken.lock() {
                    wake();
                }
            }
        };
        let thread = std::thread::Builder::new().name("log-sync".to_owned()).spawn(work).map_err(
            |error| {
                Fault::system(format!(
                    "cannot start the thread log-sync: {error}; allow core more threads"
                ))
            },
        )?;
        let requests = Some(requests);
        Ok(Self {
            requests,
            results,
            is_requested: false,
            is_late: false,
            wake,
            thread: Some(thread),
        })
    }

    pub(super) fn wake_when_done(&self, wake: Box<dyn Fn() + Send>) {
        *self.wake.lock() = Some(wake);
    }

    /// Takes the result of the sync that was requested, without waiting. The `bool` is `false`
    /// while the sync is under way.
    pub(super) fn poll(&mut self) -> Result<(bool, Option<Synced>), Fault> {
        if !self.is_requested {
            return Ok((true, None));
        }
        match self.results.try_recv() {
            Ok(done) => {
                self.is_requested = false;
                Ok((true, Some(done)))
            }
            Err(TryRecvError::Empty) => Ok((false, None)),
            Err(TryRecvError::Disconnected) => Err(ended()),
        }
    }

    /// Like [`Self::poll`], but waits up to 100 ms for the result, once for each sync.
    pub(super) fn poll_with_timeout(&mut self) -> Result<(bool, Option<Synced>), Fault> {
        if self.is_requested && !self.is_late {
            match self.results.recv_timeout(TIMEOUT) {
                Ok(done) => {
                    self.is_requested = false;
                    return Ok((true, Some(done)));
                }
                Err(RecvTimeoutError::Timeout) => self.is_late = true,
                Err(RecvTimeoutError::Disconnected) => return Err(ended()),
            }
        }
        self.poll()
    }

    /// Starts to sync a file whose records end at `end`. Does nothing while another sync runs.
    pub(super) fn request(&mut self, file: &Arc<File>, end: u64) -> Result<(), Fault> {
        if std::mem::replace(&mut self.is_requested, true) {
            return Ok(());
        }
        self.is_late = false;
        let request = (Arc::clone(file), end);
        match self.requests.as_ref().map(|requests| requests.send(request)) {
            Some(Ok(())) => Ok(()),
            Some(Err(_)) | None => Err(ended()),
        }
    }

    /// Waits for the sync that was requested. `None`: none was requested, or the thread has ended.
    pub(super) fn wait(&mut self) -> Option<Synced> {
        std::mem::take(&mut self.is_requested).then(|| self.results.recv().ok()).flatten()
    }
}
