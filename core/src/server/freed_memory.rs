//! Makes the allocators return freed memory at once while core is near its memory limit.
//!
//! Core has two allocators: mimalloc for Rust, and the C library's malloc for RocksDB. Both keep
//! freed memory for reuse, which saves page faults. With many clients, that can be a hundred
//! megabytes that no memory budget accounts for.
#![expect(unsafe_code, reason = "there are no safe calls that tune the allocators")]

use std::ffi::{c_int, c_long};
use std::sync::{Arc, OnceLock};
use std::thread::sleep;
use std::time::{Duration, Instant};

use metastore_domain::Fault;
// This links the functions below into programs that use another allocator, such as the tests.
use mimalloc as _;

use super::threads::spawn;
use crate::api::facts::resident_bytes;
use crate::api::limits::Budget;

/// The number of the option `mi_option_purge_delay`, whose value is the milliseconds for which
/// mimalloc keeps freed pages.
const PURGE_DELAY_OPTION: c_int = 15;
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The pause after a trim is this many times as long as the trim, because trimming locks RocksDB's
/// heap.
const TRIM_PAUSE_FACTOR: u32 = 20;
const TRIM_PAUSE_MAX: Duration = Duration::from_secs(1);

// SAFETY: these are the signatures in mimalloc.h and malloc.h. The functions take only numbers.
unsafe extern "C" {
    safe fn mi_option_get(option: c_int) -> c_long;
    safe fn mi_option_set(option: c_int, value: c_long);
    safe fn mi_collect(force: bool);
    safe fn malloc_trim(pad: usize) -> c_int;
}

/// Returns the memory that RocksDB has freed to the operating system.
pub(super) fn trim() {
    malloc_trim(0);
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
    let usual_delay = mi_option_get(PURGE_DELAY_OPTION);
    // This needs its own thread, because a restore or a migration occupies the only blocking thread
    // of the main runtime.
    spawn("trim".to_owned(), move || {
        loop {
            let charged_bytes = client_budget.get().map_or(0, |budget| budget.total_used() as u64);
            if resident_bytes() + charged_bytes < limit_bytes / 2 {
                mi_option_set(PURGE_DELAY_OPTION, usual_delay);
                sleep(CHECK_INTERVAL);
                continue;
            }
            // With a delay of 0, mimalloc no longer looks for pages that were freed earlier, so
            // those pages are collected first.
            mi_collect(true);
            mi_option_set(PURGE_DELAY_OPTION, 0);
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
    fn the_number_of_the_option_is_that_of_the_purge_delay() {
        assert_eq!(mi_option_get(PURGE_DELAY_OPTION), 1000, "mimalloc's default");
    }
}
