//! Keeps compacted history on the disk while readers still need it.
//!
//! A compaction removes rows permanently, even from a RocksDB snapshot. A reader whose response
//! takes several reads therefore holds a [`HistoryGuard`], and [`super::Store::reclaim`] first
//! waits for all readers that started before it. It waits for a minute, and longer while the
//! readers make progress. It stops waiting when writes have used up a third of the free space,
//! because a slow client must not fill the disk.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// How often a compaction checks whether the readers have finished.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long a compaction waits for readers that make no progress.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Readers have made progress when they have read this many bytes together.
const PROGRESS_BYTES: usize = 4 << 20;
/// Progress extends the wait to at most this multiple of the timeout: 30 minutes.
const EXTENSION_MAX: u32 = 30;
/// A lack of disk space does not end the wait before this time. Most responses take less.
const WAIT_MIN_UNDER_PRESSURE: Duration = Duration::from_secs(1);

/// How urgently a compaction has to free its space.
#[derive(Debug, Clone, Copy)]
pub struct Pressure {
    /// Disk space is short, or a client waits for the space. The progress of readers then does not
    /// extend the wait.
    pub is_urgent: bool,
    /// Bytes that can be written before NOSPACE.
    pub free_bytes: u64,
}

impl Pressure {
    pub(super) const NONE: Self = Self { is_urgent: false, free_bytes: u64::MAX };
}

/// A guard that keeps a compaction from removing the history that was readable when the guard was
/// created. The compaction waits for the guard to be dropped, for a limited time.
#[derive(Debug, Clone)]
pub struct HistoryGuard(Arc<Generation>);

/// The state that is shared by all readers that started between two compactions.
#[derive(Debug, Default)]
struct Generation {
    /// Set when the compaction stops waiting for these readers.
    is_over: AtomicBool,
    /// The bytes that these readers have read together. The counter wraps around.
    bytes_read: AtomicUsize,
}

impl HistoryGuard {
    /// Whether a compaction has stopped waiting for this reader. If so, the reader's latest reads
    /// may have missed rows.
    pub fn is_over(&self) -> bool {
        self.0.is_over.load(Ordering::Acquire)
    }

    /// Reports that the reader has read `bytes` more, so that a compaction continues to wait.
    pub fn advance(&self, bytes: usize) {
        self.0.bytes_read.fetch_add(bytes, Ordering::Relaxed);
    }
}

/// The readers that started since the last compaction. Each [`HistoryGuard`] is a clone of the
/// `Arc`, so the reference count shows whether any reader is left.
#[derive(Debug, Default)]
pub(super) struct Readers(Mutex<Arc<Generation>>);

impl Readers {
    pub(super) fn keep(&self) -> HistoryGuard {
        HistoryGuard(Arc::clone(&self.0.lock()))
    }

    /// Starts a new generation, and waits until the readers of the previous generation have
    /// finished. Gives up if they make no progress for `timeout`, or if `pressure` is too high.
    pub(super) fn wait(&self, timeout: Duration, pressure: impl Fn() -> Pressure) {
        let previous = std::mem::take(&mut *self.0.lock());
        let bytes_read = || previous.bytes_read.load(Ordering::Relaxed);
        // One reference is `previous` itself.
        let has_readers = || Arc::strong_count(&previous) > 1;
        let since = Instant::now();
        let mut limits = WaitLimits::new(timeout, bytes_read(), pressure().free_bytes);
        while has_readers() {
            let keeps_waiting = limits.keep_waiting(since.elapsed(), bytes_read(), pressure());
            if !keeps_waiting {
                break;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        previous.is_over.store(true, Ordering::Release);
        // With a timeout of zero there was no wait, so no client has delayed anything.
        if has_readers() && !timeout.is_zero() {
            tracing::warn!(
                waited_s = since.elapsed().as_secs(),
                "a slow client has delayed reclaiming space; its list or watch may end as compacted"
            );
        }
    }
}

/// Decides how long a compaction waits.
struct WaitLimits {
    timeout: Duration,
    /// The time waited, and the bytes read, at the last progress.
    waited_at_progress: Duration,
    read_at_progress: usize,
    /// The wait ends when the free space falls to this value, two thirds of its initial size. Data
    /// that is overwritten during the wait is freed only by the next compaction, which may wait
    /// too. The two waits together use at most 5/9 of the space (1/3, plus 1/3 of the rest).
    free_bytes_min: u64,
}

impl WaitLimits {
    fn new(timeout: Duration, bytes_read: usize, free_bytes: u64) -> Self {
        Self {
            timeout,
            waited_at_progress: Duration::ZERO,
            read_at_progress: bytes_read,
            free_bytes_min: free_bytes / 3 * 2,
        }
    }

    /// Records the progress of the readers, and returns whether the compaction continues to wait.
    fn keep_waiting(&mut self, waited: Duration, bytes_read: usize, pressure: Pressure) -> bool {
        if pressure.free_bytes <= self.free_bytes_min && waited >= WAIT_MIN_UNDER_PRESSURE {
            return false;
        }
        if bytes_read.wrapping_sub(self.read_at_progress) >= PROGRESS_BYTES {
            self.waited_at_progress = waited;
            self.read_at_progress = bytes_read;
        }
        // The timeout counts from the last progress, or from the start if the space is urgent.
        let extension = if pressure.is_urgent { Duration::ZERO } else { self.waited_at_progress };
        waited < (self.timeout + extension).min(self.timeout * EXTENSION_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds that a compaction waits for a reader that reads `rate` bytes per second until
    /// the second `stops`. The space is urgently needed from the second `needed` on.
    fn waited(rate: usize, stops: usize, needed: usize) -> usize {
        let mut wait = WaitLimits::new(IDLE_TIMEOUT, 0, u64::MAX);
        let ends = |second: &usize| {
            let waited = Duration::from_secs(*second as u64);
            let pressure = Pressure { is_urgent: *second >= needed, ..Pressure::NONE };
            !wait.keep_waiting(waited, rate * stops.min(*second), pressure)
        };
        (0..10_000).find(ends).unwrap()
    }

    #[test]
    fn a_compaction_waits_while_readers_make_progress() {
        const NEVER: usize = usize::MAX;
        assert_eq!(waited(0, NEVER, NEVER), 60, "a client that does not read");
        assert_eq!(waited(60_000, NEVER, NEVER), 60, "one that reads too slowly");
        assert_eq!(waited(PROGRESS_BYTES, 300, NEVER), 360, "one that stops");
        assert_eq!(waited(100_000, NEVER, NEVER), 1800, "one that never ends");
        assert_eq!(waited(PROGRESS_BYTES, NEVER, 200), 200, "the disk becomes short");
        assert_eq!(waited(PROGRESS_BYTES, NEVER, 0), 60, "it was short from the start");
    }

    #[test]
    fn a_compaction_waits_until_a_third_of_the_free_space_is_used() {
        for (free, rate, expected) in [(600, 4, 50), (600, 1, 200), (600, 0, 1800), (0, 0, 1)] {
            let mut wait = WaitLimits::new(IDLE_TIMEOUT, 0, free);
            let ends = |second: &u16| {
                let read = PROGRESS_BYTES * usize::from(*second);
                let second = u64::from(*second);
                let pressure = Pressure { free_bytes: free - rate * second, ..Pressure::NONE };
                !wait.keep_waiting(Duration::from_secs(second), read, pressure)
            };
            assert_eq!((0..10_000).find(ends), Some(expected), "{free} bytes, {rate} a second");
        }
    }
}
