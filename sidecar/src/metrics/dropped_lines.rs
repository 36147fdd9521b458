//! Counts the log lines that the sidecar has lost. The counters are statics, because logging starts
//! before the metrics are created.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use tracing_appender::non_blocking::ErrorCounter;

static QUEUE: OnceLock<ErrorCounter> = OnceLock::new();
static FAILED: AtomicU64 = AtomicU64::new(0);

/// Registers the log writer's own counter of the lines that did not fit into its queue, so that the
/// total includes them.
pub fn register_queue_counter(counter: ErrorCounter) {
    QUEUE.get_or_init(|| counter);
}

/// Counts a line that could not be written to standard error.
pub fn count_failed() {
    FAILED.fetch_add(1, Ordering::Relaxed);
}

pub(super) fn total() -> u64 {
    FAILED.load(Ordering::Relaxed) + QUEUE.get().map_or(0, ErrorCounter::dropped_lines) as u64
}
