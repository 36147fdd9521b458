//! What this member has measured of itself during the last minute.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use metastore_domain::cluster::stall::Stall;
use metastore_domain::cluster::sustained::Sustained;
use metastore_messages::rpcs::{Class, Kind, Rpc};
use parking_lot::Mutex;
use tonic::Code;

/// A call that is given up earlier says more about its client than about this member.
const TIMEOUT_MIN: Duration = Duration::from_millis(250);

#[derive(Debug, Default)]
pub(crate) struct Measured {
    /// The calls that have timed out since the last sample.
    pub(crate) timed_out: AtomicU64,
    /// The last sample at which this member reached a leader, on the monotonic clock.
    pub(crate) leader_seen_ms: AtomicI64,
    /// The last sample at which a member had applied a new entry, on the same clock.
    pub(crate) progress_seen_ms: AtomicI64,
    pub(crate) levels: Mutex<Levels>,
}

/// The fields are those of `MemberFacts`.
#[derive(Debug, Default)]
pub(crate) struct Levels {
    pub sync_us: Sustained,
    pub throttled_permille: Sustained,
    pub timed_out_permille: Sustained,
    pub lag_ms: Sustained,
    pub stall: Stall,
}

/// Whether calls of this RPC should be quick. A lock or a defragmentation may take minutes.
pub(crate) fn is_quick(rpc: &Rpc) -> bool {
    ["etcdserverpb.KV", "etcdserverpb.Lease"].contains(&rpc.service)
        && rpc.kind == Kind::Unary
        && rpc.class != Class::Free
}

impl Measured {
    /// Counts a call that has ended, if its client or this member has given up waiting.
    pub(crate) fn note_call(&self, rpc: &Rpc, code: Code, took: Duration) {
        let is_given_up =
            matches!(code, Code::DeadlineExceeded | Code::Cancelled | Code::Unavailable);
        if is_given_up && took >= TIMEOUT_MIN && is_quick(rpc) {
            self.timed_out.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(crate) fn leader_seen_ms(&self) -> i64 {
        self.leader_seen_ms.load(Ordering::Relaxed)
    }

    pub(crate) fn progress_seen_ms(&self) -> i64 {
        self.progress_seen_ms.load(Ordering::Relaxed)
    }

    /// For how long this member has lacked entries and received none.
    pub(crate) fn stalled_ms(&self, now_ms: i64) -> u64 {
        self.levels.lock().stall.duration_ms(now_ms)
    }
}
