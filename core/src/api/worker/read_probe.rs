//! Tests whether this member can serve linearizable reads. Each serving thread makes such a read
//! once a second, on the same path as a client's read, and reports it to `readiness.rs`.
//!
//! Knowing a leader would prove less, because heartbeats also reach a member that cannot send.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::context::Context;
use super::state::Worker;
use crate::clock;
use crate::replica::{Operation, Phase, Role};

const INTERVAL: Duration = Duration::from_secs(1);

impl Worker {
    /// Repeats the read for this thread. Never returns.
    pub async fn probe_reads(self: Arc<Self>) {
        let Context { replica, readiness, .. } = &*self.context;
        self.context.until(|state| state.phase == Phase::Serving).await;
        let note_read = readiness.register();
        loop {
            if !replica.status.has_all_acknowledged_writes() {
                let mut read_index = pin!(self.join_read_round());
                while timeout(INTERVAL, &mut read_index).await.is_err() {
                    if detect_overload(&self.context) {
                        note_read();
                    }
                }
            }
            if replica.reader.get(b"\0").is_ok() {
                note_read();
            }
            sleep(INTERVAL).await;
        }
    }
}

/// Returns whether the pending read waits behind writes that delay the leader too. No other member
/// would serve the read sooner, so this member stays ready for as long as it applies these writes.
/// On the leader, this also records the overload in the member's readiness.
fn detect_overload(context: &Context) -> bool {
    let status = &context.replica.status;
    let readiness = &context.readiness;
    let is_recent = |at_ms: i64| clock::monotonic_ms() - at_ms <= INTERVAL.as_millis() as i64;
    // A transaction that compares large ranges reads for a long time before it writes.
    let is_applying =
        is_recent(status.applied_at()) || status.disk_call().operation == Operation::StoreRead;
    if is_applying && status.role() == Role::Leader {
        readiness.note_overload();
    }
    // No request times out behind a large change (`request_timeout.rs`).
    (is_applying && readiness.is_leader_overloaded())
        || status.large_change_at().is_some_and(is_recent)
}
