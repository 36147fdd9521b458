//! Brings the values that a reader needs next into the page cache.
//!
//! The values of a list lie all over the files, and RocksDB reads one block after the other. A disk
//! serves many reads in the time of one, so a fixed pool of threads reads the next values and
//! discards them. The reader never waits for the pool, and reads every value itself.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{Builder, JoinHandle};

use parking_lot::{Condvar, Mutex};

const THREADS: usize = 16;
/// A longer queue loses its oldest keys, which their reader has probably passed.
const QUEUE_MAX: usize = 256;
/// Read-ahead doubles the cost of a cached value. So it stops when the readers have read this many
/// values, and none of them came from the disk.
const VALUES_AFTER_MISS: usize = 256;

/// It has no threads before [`Self::start`]. They end when this is dropped.
#[derive(Debug, Default)]
pub(super) struct ReadAhead {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

#[derive(Debug, Default)]
struct Shared {
    queue: Mutex<Queue>,
    changed: Condvar,
    /// What remains of [`VALUES_AFTER_MISS`].
    values_left: AtomicUsize,
}

#[derive(Debug, Default)]
struct Queue {
    keys: VecDeque<Vec<u8>>,
    is_closed: bool,
}

impl ReadAhead {
    /// Starts the threads, which call `read` with each key. Reads also work without them, so it is
    /// no error if the system refuses one.
    pub(super) fn start(&mut self, read: impl Fn(&[u8]) + Clone + Send + 'static) {
        for _ in 0..THREADS {
            let shared = Arc::clone(&self.shared);
            let read = read.clone();
            let builder = Builder::new().name("read-ahead".to_owned());
            self.threads.extend(builder.spawn(move || shared.work(read)).ok());
        }
    }

    /// Queues the keys, unless recent values were cached.
    pub(super) fn request(&self, keys: &[&[u8]]) {
        if keys.is_empty() || self.shared.values_left.load(Ordering::Relaxed) == 0 {
            return;
        }
        let mut queue = self.shared.queue.lock();
        queue.keys.extend(keys.iter().map(|key| key.to_vec()));
        let excess = queue.keys.len().saturating_sub(QUEUE_MAX);
        queue.keys.drain(..excess);
        drop(queue);
        self.shared.changed.notify_one();
    }

    /// Runs a read of `count` values on this thread, and records whether it has used the disk.
    pub(super) fn observe<T>(&self, count: usize, read: impl FnOnce() -> T) -> T {
        let before = blocks_read();
        let result = read();
        if blocks_read() == before {
            self.shared.record_hits(count);
        } else {
            self.shared.record_miss();
        }
        result
    }
}

impl Drop for ReadAhead {
    fn drop(&mut self) {
        self.shared.queue.lock().is_closed = true;
        self.shared.changed.notify_all();
        // The threads keep the database open, and the caller may want to open it again.
        for thread in self.threads.drain(..) {
            drop(thread.join());
        }
    }
}

impl Shared {
    fn work(&self, read: impl Fn(&[u8])) {
        let mut blocks = blocks_read();
        while let Some(key) = self.next() {
            read(&key);
            let before = std::mem::replace(&mut blocks, blocks_read());
            if blocks != before {
                self.record_miss();
            }
        }
    }

    /// Waits for a key. Returns `None` when the queue is closed.
    fn next(&self) -> Option<Vec<u8>> {
        let mut queue = self.queue.lock();
        self.changed.wait_while(&mut queue, |queue| queue.keys.is_empty() && !queue.is_closed);
        if queue.is_closed {
            return None;
        }
        let key = queue.keys.pop_front();
        let has_more = !queue.keys.is_empty();
        drop(queue);
        // Each thread wakes the next one, so that the reader pays for only one wake-up.
        if has_more {
            self.changed.notify_one();
        }
        key
    }

    fn record_miss(&self) {
        self.values_left.store(VALUES_AFTER_MISS, Ordering::Relaxed);
    }

    fn record_hits(&self, count: usize) {
        let reduce = |left: usize| (left > 0).then(|| left.saturating_sub(count));
        let _before = self.values_left.fetch_update(Ordering::Relaxed, Ordering::Relaxed, reduce);
    }
}

/// The blocks that this thread has read from a disk. Unlike the duration of a read, this number
/// does not grow because the processors are busy.
#[expect(unsafe_code, reason = "there is no safe call for the resource usage of a thread")]
fn blocks_read() -> libc::c_long {
    // SAFETY: `rusage` contains only numbers, and `getrusage` writes nothing but this struct.
    unsafe {
        let mut usage: libc::rusage = std::mem::zeroed();
        libc::getrusage(libc::RUSAGE_THREAD, &raw mut usage);
        usage.ru_inblock
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;
    use std::sync::mpsc::sync_channel;
    use std::time::Duration;

    use super::*;

    const HANG: Duration = Duration::from_secs(60);

    #[test]
    fn keys_are_queued_only_soon_after_a_read_from_the_disk() {
        let pool = ReadAhead::default();
        let queued = || {
            pool.request(&[b"key"]);
            pool.shared.queue.lock().keys.drain(..).count()
        };
        assert_eq!(queued(), 0);
        pool.shared.record_miss();
        pool.shared.record_hits(VALUES_AFTER_MISS - 1);
        assert_eq!(queued(), 1);
        pool.shared.record_hits(2);
        assert_eq!(queued(), 0);
    }

    #[test]
    fn a_full_queue_keeps_the_newest_keys() {
        let pool = ReadAhead::default();
        pool.shared.record_miss();
        pool.request(&[&b"old"[..]; QUEUE_MAX]);
        pool.request(&[b"new"]);
        let keys = &pool.shared.queue.lock().keys;
        assert_eq!((keys.len(), keys.back()), (QUEUE_MAX, Some(&b"new".to_vec())));
    }

    #[test]
    fn all_threads_read_at_the_same_time_and_end_with_the_pool() {
        let all_reading = Arc::new(Barrier::new(THREADS));
        let (done, results) = sync_channel(THREADS);
        let held = Arc::clone(&all_reading);
        let mut pool = ReadAhead::default();
        pool.start(move |key| {
            held.wait();
            done.send(key.to_vec()).unwrap();
        });
        pool.shared.record_miss();
        pool.request(&[&b"key"[..]; THREADS]);
        for _ in 0..THREADS {
            assert_eq!(results.recv_timeout(HANG).unwrap(), b"key");
        }
        drop(pool);
        assert_eq!(Arc::strong_count(&all_reading), 1);
    }
}
