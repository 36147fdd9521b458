//! Decides whether the store is busy with writes, using a leaky bucket of the written bytes.
//!
//! A busy store skips optional compactions. RocksDB's own compactions keep it tidy, and additional
//! ones would slow it down.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use parking_lot::Mutex;

/// The bucket leaks this many bytes each second.
const BYTES_PER_SECOND: f64 = 65_536.0;
/// The bucket also leaks this many bytes for each flush that core requests.
const BYTES_PER_FLUSH: u64 = 4 << 20;
/// A store is busy while the bucket is more than half full.
const BUCKET_BYTES: u64 = 64 << 20;

#[derive(Debug, Default)]
pub(super) struct WriteLoad {
    /// This counter and the next are reset by each call of [`Self::measure_is_busy`].
    written_bytes: AtomicU64,
    flushes: AtomicU64,
    /// This is `None` before the first measurement.
    bucket: Mutex<Option<Bucket>>,
}

#[derive(Debug, Clone, Copy)]
struct Bucket {
    measured_at: Instant,
    bytes: u64,
}

impl WriteLoad {
    pub(super) fn record_write(&self, bytes: usize) {
        self.written_bytes.fetch_add(bytes as u64, Relaxed);
    }

    pub(super) fn record_flush(&self) {
        self.flushes.fetch_add(1, Relaxed);
    }

    /// Updates the bucket with the writes and flushes since the last call, and returns whether the
    /// store is busy. Writes before the first call do not count, because they replay the raft log.
    pub(super) fn measure_is_busy(&self, now: Instant) -> bool {
        let written = self.written_bytes.swap(0, Relaxed);
        let flushed = self.flushes.swap(0, Relaxed) * BYTES_PER_FLUSH;
        let mut bucket = self.bucket.lock();
        let bytes = match *bucket {
            None => 0,
            Some(Bucket { measured_at, bytes }) => {
                let leaked = ((now - measured_at).as_secs_f64() * BYTES_PER_SECOND) as u64;
                (bytes + written).saturating_sub(flushed + leaked).min(BUCKET_BYTES)
            }
        };
        *bucket = Some(Bucket { measured_at: now, bytes });
        bytes > BUCKET_BYTES / 2
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_store_is_busy_only_with_large_flushes_in_quick_succession() {
        let load = WriteLoad::default();
        let mut now = Instant::now();
        let mut is_busy_after = |flushes, mib: usize, seconds| {
            for _ in 0..flushes {
                load.record_write(mib << 20);
                load.record_flush();
                now += Duration::from_secs(seconds);
            }
            load.measure_is_busy(now)
        };
        assert!(!is_busy_after(1, 200, 1), "a replay");
        assert!(!is_busy_after(1000, 3, 0));
        assert!(!is_busy_after(1000, 100, 3600));
        assert!(is_busy_after(1000, 8, 1));
        assert!(is_busy_after(2, 0, 60), "a pause");
        assert!(!is_busy_after(1, 0, 600));
    }
}
