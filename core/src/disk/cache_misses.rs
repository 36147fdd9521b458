//! Tells whether reads have recently missed the page cache, and waited for the disk.
//!
//! RocksDB cannot tell in advance whether a row is in the page cache. So callers use recent misses
//! to predict that the next read will block too.

use std::cell::Cell;
use std::sync::atomic::{AtomicI64, Ordering};

use metastore_messages::failpoints::Limit;

use crate::clock;

/// Only a read that takes at least this long is checked for a miss, which costs a system call. A
/// faster read has not delayed other clients noticeably.
const SLOW_US: i64 = 200;
/// A miss counts as recent for at least this long.
const RECENT_US: i64 = 1_000_000;
/// On a very slow disk, a miss counts as recent for this many times the duration of the read.
const RECENT_FACTOR: i64 = 4;

thread_local! {
    /// [`blocks_read`] after this thread's last slow read.
    static BLOCKS_AFTER_SLOW_READ: Cell<usize> = const { Cell::new(0) };
}

/// Tracks the misses of a group of reads, such as the reads of one connection.
#[derive(Debug, Default)]
pub struct CacheMisses {
    recent_until_us: AtomicI64,
}

impl CacheMisses {
    pub fn are_recent(&self) -> bool {
        let now_us = clock::monotonic_us();
        now_us < self.recent_until_us.load(Ordering::Relaxed) || is_simulated(now_us)
    }

    /// Runs `read` on this thread, and records a miss if it has waited for the disk.
    pub fn track<T>(&self, read: impl FnOnce() -> T) -> T {
        self.track_for_both(None, read)
    }

    /// As [`Self::track`], but records the miss in `other` too.
    pub fn track_for_both<T>(&self, other: Option<&Self>, read: impl FnOnce() -> T) -> T {
        let began_us = clock::monotonic_us();
        let result = read();
        let ended_us = clock::monotonic_us();
        let took_us = ended_us - began_us;
        if took_us < SLOW_US {
            return result;
        }
        // To save a system call, the count is not taken before each read. Blocks that the thread
        // has read since its last slow read are therefore attributed to this one.
        let blocks = blocks_read();
        let blocks_before = BLOCKS_AFTER_SLOW_READ.replace(blocks);
        if blocks != blocks_before {
            let until_us = ended_us + RECENT_US.max(RECENT_FACTOR * took_us);
            if let Some(other) = other {
                other.recent_until_us.fetch_max(until_us, Ordering::Relaxed);
            }
            self.recent_until_us.fetch_max(until_us, Ordering::Relaxed);
        }
        result
    }
}

/// Whether a test has asked for a simulated miss at this time: during one second of each interval.
/// Tests use small stores, which would otherwise never miss. `usize::MAX` means that no interval is
/// set.
fn is_simulated(now_us: i64) -> bool {
    let interval = Limit::MissIntervalSeconds.or(usize::MAX);
    interval != usize::MAX && ((now_us / 1_000_000) as usize).is_multiple_of(interval)
}

/// The blocks of 512 bytes that this thread has read from a disk. Unlike the duration of a read,
/// this number does not grow because the processors are busy.
#[expect(unsafe_code, reason = "there is no safe call for the resource usage of a thread")]
pub fn blocks_read() -> usize {
    // SAFETY: `rusage` contains only numbers, and `getrusage` writes nothing but this struct.
    unsafe {
        let mut usage: libc::rusage = std::mem::zeroed();
        libc::getrusage(libc::RUSAGE_THREAD, &raw mut usage);
        usize::try_from(usage.ru_inblock).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_slow_read_is_a_miss_only_if_the_thread_has_read_from_the_disk() {
        let all = CacheMisses::default();
        let own = CacheMisses::default();
        let are_recorded_after = |blocks| {
            all.track_for_both(Some(&own), || {
                std::thread::sleep(Duration::from_millis(1));
                BLOCKS_AFTER_SLOW_READ.set(blocks_read().wrapping_sub(blocks));
            });
            [&all, &own].map(|misses| misses.recent_until_us.load(Ordering::Relaxed) > 0)
        };
        assert_eq!(are_recorded_after(0), [false, false]);
        assert_eq!(are_recorded_after(8), [true, true]);
    }
}
