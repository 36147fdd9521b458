//! Ends the member when RocksDB deadlocks on a full disk.
//!
//! When RocksDB's memtables are full, a write waits for a flush. If that flush finds no space on
//! the disk, RocksDB tries it again, but first waits for the writes that have begun. So neither
//! proceeds, even if space is freed meanwhile. A restart helps: the memtables are then empty, and
//! the freed ballast gives space.

use std::sync::Arc;
use std::time::Duration;

use metastore_domain::Fault;
use tokio::sync::mpsc;

use crate::clock;
use crate::replica::{DiskCall, MemberStatus, Operation};
use crate::store::Store;
use crate::store::engine::Stall;

const INTERVAL: Duration = Duration::from_secs(1);
/// A write counts as deadlocked if it has waited for longer than this, and a flush has failed
/// meanwhile.
const TIMEOUT_MS: i64 = 10_000;

/// Checks for the deadlock once a second, and reports it to `faults`. This must not run on a thread
/// that writes to the store, because that thread would be blocked too.
pub(crate) async fn watch(status: Arc<MemberStatus>, store: Store, faults: mpsc::Sender<Fault>) {
    let mut failures_before = 0;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let DiskCall { operation, since_us } = status.disk_call();
        let age_ms = clock::monotonic_ms() - since_us / 1000;
        if detect_deadlock(operation, age_ms, store.engine().stall(), &mut failures_before) {
            let why = "a write waits for a flush that has failed; free some space";
            // This fails only when the member is ending already.
            drop(faults.send(Fault::full(why)).await);
            return;
        }
    }
}

/// Returns whether the current disk call, which began `age_ms` ago, is a write that waits for a
/// failed flush. While no write is stalled, this updates `failures_before` to RocksDB's count of
/// failures, so that only failures during the stall count.
fn detect_deadlock(
    operation: Operation,
    age_ms: i64,
    stall: Stall,
    failures_before: &mut u64,
) -> bool {
    let Stall { is_stopped, failures } = stall;
    let is_write_stalled = operation == Operation::StoreWrite && is_stopped;
    if !is_write_stalled {
        *failures_before = failures;
    }
    failures > *failures_before && age_ms > TIMEOUT_MS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_that_waits_for_a_failed_flush_is_noticed() {
        const LATER: i64 = TIMEOUT_MS + 1;
        let mut failures_before = 0;
        for (why, operation, age_ms, (is_stopped, failures), expected) in [
            ("an old failure", Operation::None, LATER, (false, 3), false),
            ("a slow disk", Operation::StoreWrite, LATER, (true, 3), false),
            ("it may yet recover", Operation::StoreWrite, TIMEOUT_MS, (true, 4), false),
            ("writes go on", Operation::StoreWrite, LATER, (false, 4), false),
            ("another one begins", Operation::StoreWrite, 0, (true, 5), false),
            ("it waits for what failed", Operation::StoreWrite, LATER, (true, 5), true),
        ] {
            let stall = Stall { is_stopped, failures };
            assert_eq!(
                detect_deadlock(operation, age_ms, stall, &mut failures_before),
                expected,
                "{why}"
            );
        }
    }
}
