//! This member's measurements of its own health during the last minute. A periodic sampler
//! (`api/facts/sampler.rs`) updates them, and the member reports them as `MemberFacts`.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use metastore_domain::cluster::stall::Stall;
use metastore_domain::cluster::sustained::Sustained;
use metastore_messages::rpcs::{Class, Kind, Rpc};
use parking_lot::Mutex;
use tonic::Code;

/// A call that is abandoned sooner than this does not count as timed out, because it indicates an
/// impatient client rather than a slow member.
const TIMEOUT_MIN: Duration = Duration::from_millis(250);

#[derive(Debug, Default)]
pub(crate) struct Measured {
    /// The calls that have timed out since the last sample.
    pub(crate) timed_out: AtomicU64,
    /// The time of the last sample at which this member reached a leader, on the monotonic clock.
    pub(crate) leader_seen_ms: AtomicI64,
    /// The time of the last sample at which any member had applied a new entry, on the same clock.
    pub(crate) progress_seen_ms: AtomicI64,
    pub(crate) levels: Mutex<Levels>,
}

/// The values of the `MemberFacts` fields with the same names. [`Sustained`] smooths a value to the
/// level that it has kept for most of the last minute.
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
    /// Counts a finished call as timed out if it should have been quick, and the client or this
    /// member gave up waiting for it.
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

    /// How long this member has been behind without receiving any entry.
    pub(crate) fn stalled_ms(&self, now_ms: i64) -> u64 {
        self.levels.lock().stall.duration_ms(now_ms)
    }
}
