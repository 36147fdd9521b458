//! Spreads a read of many values over several threads while they come from the disk.
//!
//! The values of a list lie all over the files, and RocksDB reads one block after the other. A disk
//! serves many reads in the time of one. Values in the page cache are read by the caller alone.

use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use crate::clock;

/// A thread gets reads that are expected to take at least this long: ten times its start.
const THREAD_WORK_US: u64 = 250;
const THREADS_MAX: usize = 16;

#[derive(Debug, Default)]
pub(super) struct ParallelReads {
    /// The recent time for one key, in microseconds.
    key_us: AtomicU64,
}

impl ParallelReads {
    /// Calls `read` for consecutive parts of `keys`, and returns the results in that order.
    pub(super) fn read<K: Sync, T: Send>(
        &self,
        keys: &[K],
        read: impl Fn(&[K]) -> T + Sync,
    ) -> Vec<T> {
        let part_len = keys.len().div_ceil(self.threads(keys.len())).max(1);
        let (own, others) = keys.split_at(part_len.min(keys.len()));
        thread::scope(|scope| {
            let start = |part| {
                let (builder, read) = (thread::Builder::new().name("read".to_owned()), &read);
                (part, builder.spawn_scoped(scope, move || read(part)).ok())
            };
            let started: Vec<_> = others.chunks(part_len).map(start).collect();
            let since_us = clock::monotonic_us();
            let mut results = vec![read(own)];
            self.note((clock::monotonic_us() - since_us).max(0).cast_unsigned(), own.len());
            for (part, thread) in started {
                // The system may have refused the thread.
                results.push(thread.and_then(|it| it.join().ok()).unwrap_or_else(|| read(part)));
            }
            results
        })
    }

    fn threads(&self, keys: usize) -> usize {
        let expected_us = self.key_us.load(Ordering::Relaxed).saturating_mul(keys as u64);
        ((expected_us / THREAD_WORK_US) as usize).clamp(1, THREADS_MAX)
    }

    /// The estimate moves slowly, because a read also looks slow if its thread had no processor.
    fn note(&self, took_us: u64, keys: usize) {
        let known_us = self.key_us.load(Ordering::Relaxed);
        let seen_us = (took_us / keys.max(1) as u64).min(2 * known_us + 8);
        self.key_us.store((3 * known_us + seen_us) / 4, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    fn after(times_us: &[u64]) -> ParallelReads {
        let reads = ParallelReads::default();
        times_us.iter().for_each(|key_us| reads.note(10 * key_us, 10));
        reads
    }

    #[test]
    fn threads_follow_the_time_of_the_disk_and_not_a_single_pause() {
        assert_eq!(after(&[8; 50]).threads(13), 1);
        assert_eq!(after(&[&[8; 50][..], &[20_000]].concat()).threads(13), 1);
        assert_eq!(after(&[100; 50]).threads(13), 5);
        assert_eq!(after(&[1000; 50]).threads(64), THREADS_MAX);
        assert_eq!(after(&[[1000; 50], [8; 50]].concat()).threads(13), 1);
    }

    #[test]
    fn results_are_in_the_order_of_the_keys() {
        for len in 0..40 {
            let keys: Vec<usize> = (0..len).collect();
            let parts = after(&[1000; 50]).read(&keys, |it| (it.to_vec(), thread::current().id()));
            let (parts, threads): (Vec<_>, HashSet<_>) = parts.into_iter().unzip();
            assert_eq!(parts.concat(), keys);
            assert_eq!(threads.len() > 1, len > 1);
        }
    }
}
