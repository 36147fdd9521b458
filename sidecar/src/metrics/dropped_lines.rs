//! Counts the lines that the sidecar's log has lost. The log begins before the metrics exist.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use tracing_appender::non_blocking::ErrorCounter;

static QUEUE: OnceLock<ErrorCounter> = OnceLock::new();
static FAILED: AtomicU64 = AtomicU64::new(0);

/// Includes the lines that do not fit into the queue of the writing thread.
pub fn count_queue(counter: ErrorCounter) {
    QUEUE.get_or_init(|| counter);
}

/// Standard error has refused a line.
pub fn count_failed() {
    FAILED.fetch_add(1, Ordering::Relaxed);
}

pub(super) fn total() -> u64 {
    FAILED.load(Ordering::Relaxed) + QUEUE.get().map_or(0, ErrorCounter::dropped_lines) as u64
}
