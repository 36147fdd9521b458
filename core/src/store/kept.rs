//! Keeps compacted history on the disk while readers still need it.
//!
//! A compaction removes rows for good, also from a RocksDB snapshot. So a reader whose response
//! takes several reads holds a [`Kept`], and [`super::Store::reclaim`] waits for all readers that
//! came before it. It waits a minute, and longer while they make progress, but only until a third
//! of the free space is used up: a slow client must not fill the disk.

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
/// Readers get this time even on a full disk. Most responses take less.
const GRACE: Duration = Duration::from_secs(1);

/// How urgently a compaction has to free its space.
#[derive(Debug, Clone, Copy)]
pub struct Pressure {
    /// The disk is short, or a client waits for the space. The progress of readers does not count.
    pub is_needed: bool,
    /// Bytes that can be written before NOSPACE.
    pub free_bytes: u64,
}

impl Pressure {
    pub(super) const NONE: Self = Self { is_needed: false, free_bytes: u64::MAX };
}

/// A guard that keeps a compaction from removing the history that was readable when the guard was
/// created. The compaction waits for the guard to be dropped, for a limited time.
#[derive(Debug, Clone)]
pub struct Kept(Arc<Generation>);

/// The readers between two compactions.
#[derive(Debug, Default)]
struct Generation {
    is_over: AtomicBool,
    /// Wraps around.
    bytes_read: AtomicUsize,
}

impl Kept {
    /// Whether a compaction has stopped waiting for this reader. What was read since then may lack
    /// rows.
    pub fn is_over(&self) -> bool {
        self.0.is_over.load(Ordering::Acquire)
    }

    /// Reports that the reader has read `bytes` more, so that a compaction continues to wait.
    pub fn advance(&self, bytes: usize) {
        self.0.bytes_read.fetch_add(bytes, Ordering::Relaxed);
    }
}

/// The readers since the last compaction. Each [`Kept`] is a clone of the `Arc`, so its count says
/// whether there are any left.
#[derive(Debug, Default)]
pub(super) struct Readers(Mutex<Arc<Generation>>);

impl Readers {
    pub(super) fn keep(&self) -> Kept {
        Kept(Arc::clone(&self.0.lock()))
    }

    /// Waits for the readers that came before, until they have made no progress for `timeout`, or
    /// the `pressure` is too high.
    pub(super) fn wait(&self, timeout: Duration, pressure: impl Fn() -> Pressure) {
        let before = std::mem::take(&mut *self.0.lock());
        let read = || before.bytes_read.load(Ordering::Relaxed);
        let since = Instant::now();
        let mut wait = Wait::new(timeout, read(), pressure().free_bytes);
        while Arc::strong_count(&before) > 1 && wait.goes_on(since.elapsed(), read(), pressure()) {
            std::thread::sleep(POLL_INTERVAL);
        }
        before.is_over.store(true, Ordering::Release);
        if Arc::strong_count(&before) > 1 && !timeout.is_zero() {
            tracing::warn!(
                waited_s = since.elapsed().as_secs(),
                "a slow client has delayed reclaiming space; its list or watch may end as compacted"
            );
        }
    }
}

/// Decides how long a compaction waits.
struct Wait {
    timeout: Duration,
    /// The time waited, and the bytes read, at the last progress.
    waited_at_progress: Duration,
    read_at_progress: usize,
    /// The wait ends at this many free bytes. Only the next compaction frees what is overwritten
    /// meanwhile, after a wait of its own. So the two together take at most 5/9 of the space.
    free_min: u64,
}

impl Wait {
    fn new(timeout: Duration, bytes_read: usize, free_bytes: u64) -> Self {
        Self {
            timeout,
            waited_at_progress: Duration::ZERO,
            read_at_progress: bytes_read,
            free_min: free_bytes / 3 * 2,
        }
    }

    fn goes_on(&mut self, waited: Duration, bytes_read: usize, pressure: Pressure) -> bool {
        if pressure.free_bytes <= self.free_min && waited >= GRACE {
            return false;
        }
        if bytes_read.wrapping_sub(self.read_at_progress) >= PROGRESS_BYTES {
            self.waited_at_progress = waited;
            self.read_at_progress = bytes_read;
        }
        let extension = if pressure.is_needed { Duration::ZERO } else { self.waited_at_progress };
        waited < (self.timeout + extension).min(self.timeout * EXTENSION_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds that a compaction waits for a reader of `rate` bytes per second, which stops at
    /// the second `stops`. The space is needed from the second `needed` on.
    fn waited(rate: usize, stops: usize, needed: usize) -> usize {
        let mut wait = Wait::new(IDLE_TIMEOUT, 0, u64::MAX);
        let ends = |second: &usize| {
            let waited = Duration::from_secs(*second as u64);
            let pressure = Pressure { is_needed: *second >= needed, ..Pressure::NONE };
            !wait.goes_on(waited, rate * stops.min(*second), pressure)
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
            let mut wait = Wait::new(IDLE_TIMEOUT, 0, free);
            let ends = |second: &u16| {
                let read = PROGRESS_BYTES * usize::from(*second);
                let second = u64::from(*second);
                let pressure = Pressure { free_bytes: free - rate * second, ..Pressure::NONE };
                !wait.goes_on(Duration::from_secs(second), read, pressure)
            };
            assert_eq!((0..10_000).find(ends), Some(expected), "{free} bytes, {rate} a second");
        }
    }
}
