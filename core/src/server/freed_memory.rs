//! Makes the allocators return freed memory at once while core is near its memory limit.
//!
//! Core has two allocators: mimalloc for Rust, and the C library's malloc for RocksDB. Both keep
//! freed memory for reuse, which saves page faults. With many clients, that can be a hundred
//! megabytes that no memory budget accounts for.

use std::sync::{Arc, OnceLock};
use std::thread::sleep;
use std::time::{Duration, Instant};

use metastore_domain::Fault;
use mimalloc::sys::{mi_option_arena_purge_mult, mi_option_purge_delay};

use super::threads::spawn;
use crate::api::facts::resident_bytes;
use crate::api::limits::Budget;

const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The pause after a trim is this many times as long as the trim, because trimming locks RocksDB's
/// heap.
const TRIM_PAUSE_FACTOR: u32 = 20;
const TRIM_PAUSE_MAX: Duration = Duration::from_secs(1);

/// Returns the memory that RocksDB has freed to the operating system.
#[expect(unsafe_code, reason = "there is no safe call that trims glibc's heap")]
pub(super) fn trim() {
    // SAFETY: the function takes only a number.
    unsafe { libc::malloc_trim(0) };
}

/// Starts the thread `trim`, which returns freed memory to the operating system while the resident
/// memory and the memory charged to `client_budget` together reach half of `limit_bytes`.
///
/// The charges approximate the clients' socket buffers, which count towards the limit but are not
/// resident. `client_budget` is set only once the data is open.
pub(super) fn start(
    limit_bytes: u64,
    client_budget: Arc<OnceLock<Arc<Budget>>>,
) -> Result<(), Fault> {
    // mimalloc keeps freed pages for the purge delay, which is one second, times this factor.
    mimalloc::option_set(mi_option_arena_purge_mult, 1);
    let usual_delay = mimalloc::option_get(mi_option_purge_delay);
    // This needs its own thread, because a restore or a migration occupies the only blocking thread
    // of the main runtime.
    spawn("trim".to_owned(), move || {
        loop {
            let charged_bytes = client_budget.get().map_or(0, |budget| budget.total_used() as u64);
            if resident_bytes() + charged_bytes < limit_bytes / 2 {
                mimalloc::option_set(mi_option_purge_delay, usual_delay);
                sleep(CHECK_INTERVAL);
                continue;
            }
            // The new delay applies only to pages that are freed from now on.
            mimalloc::collect(true);
            mimalloc::option_set(mi_option_purge_delay, 0);
            let began = Instant::now();
            trim();
            sleep((began.elapsed() * TRIM_PAUSE_FACTOR).clamp(CHECK_INTERVAL, TRIM_PAUSE_MAX));
        }
    })?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_purge_delay_is_one_second() {
        assert_eq!(mimalloc::option_get(mi_option_purge_delay), 1000, "mimalloc's default");
    }
}
