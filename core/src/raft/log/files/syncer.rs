//! Syncs the active segment (the newest file of the raft log) on background threads, so that the
//! consensus thread can continue meanwhile. On a slow disk, several syncs may overlap.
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

/// The threads `log-sync`. Results are taken in the order in which the syncs were requested.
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

/// A disk counts as slow if a sync usually takes at least this long. Syncs overlap only on a slow
/// disk.
const SLOW_US: u64 = 1000;

/// Decides when a sync of the log may start while others are under way.
///
/// A network disk takes milliseconds for a sync, but can perform several at once. Without overlap,
/// a write would first have to wait for the previous sync. On a fast disk that wait is short, and
/// additional syncs would only cost CPU time and page writes.
#[derive(Debug, Default)]
pub(super) struct Pacing {
    /// The usual duration of a sync, or 0 before the first one. It is close to the lowest recent
    /// duration, because a busy CPU makes some syncs look slow.
    usual_us: u64,
    /// When the newest sync started, on the monotonic clock.
    started_at_us: i64,
}

impl Pacing {
    pub(super) fn record_start(&mut self, now_us: i64) {
        self.started_at_us = now_us;
    }

    /// Updates the usual duration. It falls at once, but rises by only about an eighth per sync.
    pub(super) fn record_duration(&mut self, took_us: u64) {
        // The added 1 lets a duration below 8 microseconds rise too.
        let highest = if self.usual_us == 0 { took_us } else { self.usual_us * 9 / 8 + 1 };
        self.usual_us = took_us.min(highest);
    }

    pub(super) fn is_slow(&self) -> bool {
        self.usual_us >= SLOW_US
    }

    /// The time since the newest sync started.
    pub(super) fn since_start_us(&self, now_us: i64) -> u64 {
        (now_us - self.started_at_us).max(0).cast_unsigned()
    }

    /// Returns the time until another sync may start, or `None` if a running sync must end first.
    /// The starts are spread evenly over the usual duration. Otherwise a few small batches would
    /// occupy all threads, and later writes would have to wait.
    pub(super) fn delay(&self, under_way: usize, now_us: i64) -> Option<Duration> {
        if under_way == 0 {
            return Some(Duration::ZERO);
        }
        let left_us =
            (self.usual_us / SYNCS_MAX as u64).saturating_sub(self.since_start_us(now_us));
        (self.is_slow() && under_way < SYNCS_MAX).then(|| Duration::from_micros(left_us))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(syncs_us: &[u64]) -> Pacing {
        let mut pacing = Pacing::default();
        syncs_us.iter().for_each(|took_us| pacing.record_duration(*took_us));
        pacing.record_start(10_000);
        pacing
    }

    #[test]
    fn syncs_overlap_evenly_on_a_slow_disk() {
        let delay = |under_way, now_us| after(&[2000]).delay(under_way, now_us);
        assert_eq!(delay(0, 10_000), Some(Duration::ZERO));
        assert_eq!(delay(1, 10_100), Some(Duration::from_micros(400)));
        assert_eq!(delay(SYNCS_MAX - 1, 10_600), Some(Duration::ZERO));
        assert_eq!(delay(SYNCS_MAX, 20_000), None);
    }

    #[test]
    fn a_few_slow_syncs_do_not_make_a_disk_slow() {
        assert_eq!(after(&[300, 9000, 9000, 9000]).delay(1, 20_000), None);
        assert!(after(&[&[300][..], &[2000; 20]].concat()).is_slow());
        assert!(!after(&[2000, 300]).is_slow());
    }
}
