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
/// A write that waits longer than this, while flushes fail, does not return.
const TIMEOUT_MS: i64 = 10_000;

/// Runs until the member ends. It must not run on a thread that writes to the store.
pub(crate) async fn watch(status: Arc<MemberStatus>, store: Store, faults: mpsc::Sender<Fault>) {
    let mut failures = 0;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let DiskCall { operation, since_us } = status.disk_call();
        let age_ms = clock::monotonic_ms() - since_us / 1000;
        if is_forever(operation, age_ms, store.engine().stall(), &mut failures) {
            let why = "a write waits for a flush that has failed; free some space";
            // This fails only when the member is ending already.
            drop(faults.send(Fault::full(why)).await);
            return;
        }
    }
}

/// Whether the write waits for a failed flush. `before` keeps the number of failures before the
/// write.
fn is_forever(operation: Operation, age_ms: i64, stall: Stall, before: &mut u64) -> bool {
    let Stall { is_stopped, failures } = stall;
    if operation != Operation::StoreWrite || !is_stopped {
        *before = failures;
    }
    failures > *before && age_ms > TIMEOUT_MS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_that_waits_for_a_failed_flush_is_noticed() {
        const LATER: i64 = TIMEOUT_MS + 1;
        let mut before = 0;
        for (why, operation, age_ms, (is_stopped, failures), expected) in [
            ("an old failure", Operation::None, LATER, (false, 3), false),
            ("a slow disk", Operation::StoreWrite, LATER, (true, 3), false),
            ("it may yet recover", Operation::StoreWrite, TIMEOUT_MS, (true, 4), false),
            ("writes go on", Operation::StoreWrite, LATER, (false, 4), false),
            ("another one begins", Operation::StoreWrite, 0, (true, 5), false),
            ("it waits for what failed", Operation::StoreWrite, LATER, (true, 5), true),
        ] {
            let stall = Stall { is_stopped, failures };
            assert_eq!(is_forever(operation, age_ms, stall, &mut before), expected, "{why}");
        }
    }
}
