//! Tells a busy store from a quiet one, with a leaky bucket of the written bytes.
//!
//! RocksDB's own compactions keep a busy store tidy, and more of them would slow it down.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use parking_lot::Mutex;

/// What a quiet store may write in a second, and for each flush that core asks for.
const BYTES_PER_SECOND: f64 = 65_536.0;
const BYTES_PER_FLUSH: u64 = 4 << 20;
/// A store is busy while the bucket is more than half full.
const BUCKET_BYTES: u64 = 64 << 20;

#[derive(Debug, Default)]
pub(super) struct WriteLoad {
    /// Both count from the last [`Self::is_busy`].
    written_bytes: AtomicU64,
    flushes: AtomicU64,
    /// `None` before the first such call.
    bucket: Mutex<Option<Bucket>>,
}

#[derive(Debug, Clone, Copy)]
struct Bucket {
    measured_at: Instant,
    bytes: u64,
}

impl WriteLoad {
    pub(super) fn wrote(&self, bytes: usize) {
        self.written_bytes.fetch_add(bytes as u64, Relaxed);
    }

    pub(super) fn flushed(&self) {
        self.flushes.fetch_add(1, Relaxed);
    }

    /// Writes before the first call do not count, because they replay the log.
    pub(super) fn is_busy(&self, now: Instant) -> bool {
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
                load.wrote(mib << 20);
                load.flushed();
                now += Duration::from_secs(seconds);
            }
            load.is_busy(now)
        };
        assert!(!is_busy_after(1, 200, 1), "a replay");
        assert!(!is_busy_after(1000, 3, 0));
        assert!(!is_busy_after(1000, 100, 3600));
        assert!(is_busy_after(1000, 8, 1));
        assert!(is_busy_after(2, 0, 60), "a pause");
        assert!(!is_busy_after(1, 0, 600));
    }
}
