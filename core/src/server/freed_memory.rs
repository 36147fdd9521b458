//! Makes the allocators return freed memory to the operating system.
//!
//! Core has two allocators: mimalloc for Rust, and the C library's malloc for RocksDB. Both keep
//! freed memory for reuse, which saves page faults. With many clients, that can be a hundred
//! megabytes that no memory budget accounts for. Neither allocator has a timer, so the thread
//! `trim` calls them:
//!
//! * Each second, mimalloc returns the pages that have been free for its purge delay. Busy threads
//!   do the same while they allocate, so they lose no page that they would have used again.
//! * When core becomes idle, malloc returns its free pages, once.
//! * While core is near its memory limit, both return their free pages at once.

use std::sync::{Arc, OnceLock};
use std::thread::sleep;
use std::time::{Duration, Instant};

use metastore_domain::Fault;
use mimalloc::sys::{mi_option_arena_purge_mult, mi_option_purge_delay};
use rustix::time::{ClockId, clock_gettime};

use super::threads::spawn;
use crate::api::facts::resident_bytes;
use crate::api::limits::Budget;

/// How often the memory is compared with the limit, if there is one.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
const COLLECT_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a trim is this many times as long as the trim, because trimming locks RocksDB's
/// heap.
const TRIM_PAUSE_FACTOR: u32 = 20;
const TRIM_PAUSE_MAX: Duration = Duration::from_secs(1);
/// Core is idle if it uses less than [`IDLE_CPU_TIME`] in a period of this length.
const IDLE_PERIOD: Duration = Duration::from_secs(5);
/// This is 5 % of a processor, which covers heartbeats, probes and scrapes.
const IDLE_CPU_TIME: Duration = Duration::from_millis(250);
/// The CPU time that core must use between two trims for idleness. A member that stays idle is
/// thus trimmed only seldom.
const CPU_TIME_BETWEEN_TRIMS: Duration = Duration::from_millis(500);

/// Returns the memory that RocksDB has freed to the operating system.
#[expect(unsafe_code, reason = "there is no safe call that trims glibc's heap")]
pub(super) fn trim() {
    // SAFETY: the function takes only a number.
    unsafe { libc::malloc_trim(0) };
}

/// Starts the thread `trim`. Core is near its limit while the resident memory and the memory
/// charged to `client_budget` together reach half of `limit_bytes`.
///
/// The charges approximate the clients' socket buffers, which count towards the limit but are not
/// resident. `client_budget` is set only once the data is open.
pub(super) fn start(
    limit_bytes: Option<u64>,
    client_budget: Arc<OnceLock<Arc<Budget>>>,
) -> Result<(), Fault> {
    if limit_bytes.is_some() {
        // mimalloc keeps freed pages for the purge delay, which is one second, times this factor.
        // Its default is 4.
        mimalloc::option_set(mi_option_arena_purge_mult, 1);
    }
    let usual_delay = mimalloc::option_get(mi_option_purge_delay);
    let interval = if limit_bytes.is_some() { CHECK_INTERVAL } else { COLLECT_INTERVAL };
    let is_near = move |limit_bytes: u64| {
        let charged_bytes = client_budget.get().map_or(0, |budget| budget.total_used() as u64);
        resident_bytes() + charged_bytes >= limit_bytes / 2
    };
    // This needs its own thread, because a restore or a migration occupies the only blocking thread
    // of the main runtime.
    spawn("trim".to_owned(), move || {
        let mut collected_at = Instant::now();
        let mut idleness = Idleness::new(collected_at);
        loop {
            if limit_bytes.is_some_and(&is_near) {
                return_all_and_pause();
                continue;
            }
            mimalloc::option_set(mi_option_purge_delay, usual_delay);
            if collected_at.elapsed() >= COLLECT_INTERVAL {
                collected_at = Instant::now();
                mimalloc::collect(false);
                if idleness.is_trim_due(collected_at, cpu_time()) {
                    trim();
                }
            }
            sleep(interval);
        }
    })?;
    Ok(())
}

fn return_all_and_pause() {
    // The new delay applies only to pages that are freed from now on.
    mimalloc::collect(true);
    mimalloc::option_set(mi_option_purge_delay, 0);
    let began = Instant::now();
    trim();
    sleep((began.elapsed() * TRIM_PAUSE_FACTOR).clamp(CHECK_INTERVAL, TRIM_PAUSE_MAX));
}

/// The CPU time of all threads since the start.
fn cpu_time() -> Duration {
    clock_gettime(ClockId::ProcessCPUTime).try_into().unwrap_or_default()
}

/// Decides from the CPU time of the process when it has become idle after some work.
struct Idleness {
    period_began: Instant,
    cpu_time_before_period: Duration,
    cpu_time_at_trim: Duration,
}

impl Idleness {
    const fn new(now: Instant) -> Self {
        Self {
            period_began: now,
            cpu_time_before_period: Duration::ZERO,
            cpu_time_at_trim: Duration::ZERO,
        }
    }

    /// If the result is `true`, the caller must trim.
    fn is_trim_due(&mut self, now: Instant, cpu_time: Duration) -> bool {
        if now.duration_since(self.period_began) < IDLE_PERIOD {
            return false;
        }
        let is_idle = cpu_time < self.cpu_time_before_period + IDLE_CPU_TIME;
        self.period_began = now;
        self.cpu_time_before_period = cpu_time;
        let is_due = is_idle && cpu_time >= self.cpu_time_at_trim + CPU_TIME_BETWEEN_TRIMS;
        if is_due {
            self.cpu_time_at_trim = cpu_time;
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_purge_delay_is_one_second() {
        assert_eq!(mimalloc::option_get(mi_option_purge_delay), 1000, "mimalloc's default");
    }

    /// The seconds at which a trim is due, if core uses these milliseconds of CPU time in each.
    fn trims(used_ms: impl IntoIterator<Item = u64>) -> Vec<u64> {
        let start = Instant::now();
        let mut idleness = Idleness::new(start);
        let mut cpu_time = Duration::ZERO;
        let mut due = Vec::new();
        for (second, ms) in (1..).zip(used_ms) {
            cpu_time += Duration::from_millis(ms);
            if idleness.is_trim_due(start + Duration::from_secs(second), cpu_time) {
                due.push(second);
            }
        }
        due
    }

    #[test]
    fn a_busy_member_is_never_trimmed() {
        assert!(trims([60; 600]).is_empty());
        assert!(trims([[900, 0, 0, 0]; 100].concat()).is_empty(), "its pauses are short");
    }

    #[test]
    fn a_member_is_trimmed_once_each_time_that_it_becomes_idle() {
        let work_and_rest = [&[900; 10][..], &[1; 90]].concat();
        assert_eq!(trims(work_and_rest.repeat(2)), [15, 115]);
    }
}
