//! Brings the values that a reader needs next into the page cache.
//!
//! The values of a list (a range read) are scattered over the files, and RocksDB reads one block
//! after the other. A disk serves many concurrent reads in the time of one, so a fixed pool of
//! threads reads the next values and discards them. The reader never waits for the pool, and reads
//! every value itself.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{Builder, JoinHandle};

use parking_lot::{Condvar, Mutex};

use super::interface::Purpose;
use crate::disk::cache_misses::blocks_read;
use crate::disk::sharing::log_needs_share;

const THREADS: usize = 16;
/// At most this many threads read for lists while the raft log needs its share of the disk, that
/// is, while the log is in use on a slow volume. Each read in flight delays a sync of the log. With
/// fewer threads, lists would get less than half the throughput of a typical cloud volume.
const LIST_THREADS_WHILE_SHARING: usize = 4;
/// A longer queue loses its oldest keys, which their reader has probably passed.
const QUEUE_MAX: usize = 256;
/// Each value that had to come from the disk (a miss) allows this many values to be read ahead.
/// Without misses nothing is read ahead, because that would double the cost of a cached value.
const TOKENS_PER_MISS: usize = 8;
/// Converts the kernel's count of 512-byte blocks into misses. A miss reads at least 4 KiB but may
/// read more, so the misses of a read of many values may be overestimated.
const BLOCKS_PER_MISS: usize = 8;

/// The pool. Its threads are created by [`Self::start`], and end when the pool is dropped.
#[derive(Debug, Default)]
pub(super) struct ReadAhead {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

#[derive(Debug, Default)]
struct Shared {
    queue: Mutex<Queue>,
    queue_changed: Condvar,
    /// A token bucket: the number of values that may be read ahead, at most [`QUEUE_MAX`]. All
    /// readers share it, so a cached list can use the tokens of a cold one.
    tokens: AtomicUsize,
}

#[derive(Debug, Default)]
struct Queue {
    /// The keys for watchers. They go first, because a watcher that reads more slowly than clients
    /// write never catches up.
    for_events: VecDeque<Vec<u8>>,
    for_lists: VecDeque<Vec<u8>>,
    /// The number of threads that are reading for lists.
    list_reads: usize,
    is_closed: bool,
}

impl Queue {
    /// Chooses the queue for the next read, or returns `None` if no read may begin now.
    /// `is_sharing` tells whether the raft log needs its share of the disk.
    fn next_purpose(&self, is_sharing: bool) -> Option<Purpose> {
        if !self.for_events.is_empty() {
            return Some(Purpose::Events);
        }
        let is_limited = is_sharing && self.list_reads >= LIST_THREADS_WHILE_SHARING;
        (!self.for_lists.is_empty() && !is_limited).then_some(Purpose::List)
    }

    fn keys(&mut self, purpose: Purpose) -> &mut VecDeque<Vec<u8>> {
        match purpose {
            Purpose::Events => &mut self.for_events,
            Purpose::List => &mut self.for_lists,
        }
    }
}

impl ReadAhead {
    /// Starts the threads, which call `read` with each key. Reads also work without them, so it is
    /// no error if the system refuses one.
    pub(super) fn start(&mut self, read: impl Fn(&[u8]) + Clone + Send + 'static) {
        for _ in 0..THREADS {
            let shared = Arc::clone(&self.shared);
            let read = read.clone();
            let builder = Builder::new().name("read-ahead".to_owned());
            if let Ok(thread) = builder.spawn(move || shared.work(read)) {
                self.threads.push(thread);
            }
        }
    }

    /// Queues as many keys as there are tokens. If there are too few tokens, the last keys are
    /// queued, because the reader is about to read the first keys itself.
    pub(super) fn request(&self, keys: &[&[u8]], purpose: Purpose) {
        let granted = self.shared.take_tokens(keys.len());
        let (_left_out, keys) = keys.split_at(keys.len() - granted);
        if keys.is_empty() {
            return;
        }
        let mut queue = self.shared.queue.lock();
        let queued = queue.keys(purpose);
        queued.extend(keys.iter().map(|key| key.to_vec()));
        let excess = queued.len().saturating_sub(QUEUE_MAX);
        queued.drain(..excess);
        drop(queue);
        self.shared.queue_changed.notify_one();
    }

    /// Runs a read of `count` values on this thread, and records how much it has used the disk.
    pub(super) fn run_and_record_misses<T>(&self, count: usize, read: impl FnOnce() -> T) -> T {
        let before = blocks_read();
        let result = read();
        self.shared.record_misses(count, blocks_read().saturating_sub(before));
        result
    }
}

impl Drop for ReadAhead {
    fn drop(&mut self) {
        self.shared.queue.lock().is_closed = true;
        self.shared.queue_changed.notify_all();
        // The threads keep the database open, and the caller may want to open it again.
        for thread in self.threads.drain(..) {
            drop(thread.join());
        }
    }
}

impl Shared {
    fn work(&self, read: impl Fn(&[u8])) {
        let mut blocks_before = blocks_read();
        let mut finished = None;
        while let Some((key, purpose)) = self.take_next(finished) {
            read(&key);
            finished = Some(purpose);
            let blocks_after = blocks_read();
            self.record_misses(1, blocks_after.saturating_sub(blocks_before));
            blocks_before = blocks_after;
        }
    }

    /// Waits for the next key to read, or returns `None` when the queue is closed. `finished` is
    /// the purpose of this thread's previous read, which stops counting as in flight.
    fn take_next(&self, finished: Option<Purpose>) -> Option<(Vec<u8>, Purpose)> {
        let mut queue = self.queue.lock();
        if finished == Some(Purpose::List) {
            queue.list_reads -= 1;
        }
        let purpose = loop {
            if queue.is_closed {
                return None;
            }
            match queue.next_purpose(log_needs_share()) {
                Some(purpose) => break purpose,
                None => self.queue_changed.wait(&mut queue),
            }
        };
        let key = queue.keys(purpose).pop_front()?;
        if purpose == Purpose::List {
            queue.list_reads += 1;
        }
        let has_more = queue.next_purpose(log_needs_share()).is_some();
        drop(queue);
        // Each thread wakes the next one, so that the reader pays for only one wake-up.
        if has_more {
            self.queue_changed.notify_one();
        }
        Some((key, purpose))
    }

    /// Adds the tokens for a read of `count` values that took `blocks` from the disk.
    fn record_misses(&self, count: usize, blocks: usize) {
        let misses = blocks.div_ceil(BLOCKS_PER_MISS).min(count);
        self.fetch_update_tokens(|tokens| (tokens + misses * TOKENS_PER_MISS).min(QUEUE_MAX));
    }

    /// Takes up to `wanted` tokens, and returns how many it has taken.
    fn take_tokens(&self, wanted: usize) -> usize {
        let available = self.fetch_update_tokens(|tokens| tokens.saturating_sub(wanted));
        available.min(wanted)
    }

    /// Applies `update` to the number of tokens, and returns the previous number. If the number
    /// stays the same, nothing is written.
    fn fetch_update_tokens(&self, update: impl Fn(usize) -> usize) -> usize {
        let new_if_different = |old| Some(update(old)).filter(|new| *new != old);
        match self.tokens.try_update(Ordering::Relaxed, Ordering::Relaxed, new_if_different) {
            Ok(previous) | Err(previous) => previous,
        }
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
    fn read_ahead_is_proportional_to_the_values_that_came_from_the_disk() {
        const KEYS: usize = 64;
        let pool = ReadAhead::default();
        let queued_after = |count, blocks| {
            pool.shared.record_misses(count, blocks);
            pool.request(&[&b"key"[..]; KEYS], Purpose::List);
            pool.shared.queue.lock().for_lists.drain(..).count()
        };
        assert_eq!(queued_after(KEYS, 0), 0);
        assert_eq!(queued_after(KEYS, BLOCKS_PER_MISS), TOKENS_PER_MISS);
        assert_eq!(queued_after(KEYS, 0), 0, "a single miss does not slow down a cached list");
        assert_eq!(queued_after(1, 1000 * BLOCKS_PER_MISS), TOKENS_PER_MISS, "one large value");
        assert_eq!(queued_after(1000, 1000 * BLOCKS_PER_MISS), KEYS);
        let later: usize = (0..100).map(|_| queued_after(KEYS, 0)).sum();
        assert_eq!(later, QUEUE_MAX - KEYS);
    }

    #[test]
    fn a_full_queue_keeps_the_newest_keys() {
        let pool = ReadAhead::default();
        for keys in [&[&b"old"[..]; QUEUE_MAX][..], &[b"new"]] {
            pool.shared.tokens.store(QUEUE_MAX, Ordering::Relaxed);
            pool.request(keys, Purpose::List);
        }
        let keys = &pool.shared.queue.lock().for_lists;
        assert_eq!((keys.len(), keys.back()), (QUEUE_MAX, Some(&b"new".to_vec())));
    }

    #[test]
    fn events_go_first_and_lists_leave_the_log_its_share() {
        let mut queue = Queue { list_reads: LIST_THREADS_WHILE_SHARING, ..Queue::default() };
        queue.for_lists.push_back(b"listed".to_vec());
        assert_eq!(queue.next_purpose(false), Some(Purpose::List));
        assert_eq!(queue.next_purpose(true), None);
        queue.list_reads -= 1;
        assert_eq!(queue.next_purpose(true), Some(Purpose::List));
        queue.list_reads = THREADS;
        queue.for_events.push_back(b"watched".to_vec());
        assert_eq!(queue.next_purpose(true), Some(Purpose::Events));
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
        pool.shared.tokens.store(THREADS, Ordering::Relaxed);
        pool.request(&[&b"key"[..]; THREADS], Purpose::Events);
        for _ in 0..THREADS {
            assert_eq!(results.recv_timeout(HANG).unwrap(), b"key");
        }
        drop(pool);
        assert_eq!(Arc::strong_count(&all_reading), 1);
    }
}
