//! Declares [`MemberStatus`], the numbers and lists that the threads of a member publish.
//!
//! The fields are grouped by subject. The accessors of each group are in the sibling file of that
//! name, except that those of `Time` are in `revisions.rs`. A field whose name ends with `_at` or
//! `_since` is a time in milliseconds of the monotonic clock.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU8, AtomicU64, AtomicUsize, Ordering};

use arc_swap::{ArcSwap, Guard};
use metastore_domain::auth::Tables;
use metastore_domain::kv::tally::{OperationCounts, Tally};
use metastore_domain::machine::marks::Mark;
use metastore_domain::vacancy::{LogEnd, Vacancy};
use metastore_messages::peer::Progress;
use parking_lot::Mutex;
use tokio::sync::futures::Notified;

use super::state::{MemberState, Published};
use crate::raft::Follower;
use crate::replica::deadline::LeaderClock;
use crate::replica::status::candidates::Candidates;
use crate::replica::status::delays::Late;
use crate::replica::status::quotas::PrefixQuotas;
use crate::replica::status::reservations::SpaceReservations;
use crate::replica::status::scale::Scale;
use crate::replica::status::sent_snapshots::SentSnapshots;
use crate::replica::status::sidecar::Sidecar;
use crate::replica::status::stored_log::StoredLog;

/// The status that the threads of this member share: its [`MemberState`], and counters.
///
/// Two counters need not be from the same moment. Only the revisions are ordered: the `writing`
/// revision is never behind the rows that a reader can see, and the `visible` revision is never
/// ahead of them.
#[derive(Debug, Default)]
pub struct MemberStatus {
    state: Published,
    pub(super) revisions: Revisions,
    pub(super) consensus: Consensus,
    pub(super) contents: Contents,
    pub(super) time: Time,
    pub(super) process: Process,
    pub(super) liveness: Liveness,
    pub(super) disk: Disk,

    /// Space on the disk that proposals have reserved.
    pub space: SpaceReservations,
    pub quotas: PrefixQuotas,
    pub sent_snapshots: SentSnapshots,
    pub stored_log: StoredLog,
    pub candidates: Candidates,
    pub scale: Scale,
    pub sidecar: Sidecar,

    // These numbers describe the current load, whereas `counters` contains totals.
    pub watch_streams: AtomicUsize,
    pub watchers: AtomicUsize,
    pub lagging_watchers: AtomicUsize,
    pub connections: Arc<AtomicUsize>,
    pub connections_max: AtomicUsize,
    pub pending_proposals: AtomicUsize,
    pub counters: Counters,
}

/// Totals since the start, for the metrics.
#[derive(Debug, Default)]
pub struct Counters {
    pub ranges: AtomicU64,
    pub puts: AtomicU64,
    pub deletes: AtomicU64,
    pub txns: AtomicU64,
    pub expired_leases: AtomicU64,
    pub late_heartbeats: AtomicU64,
}

impl Counters {
    /// Adds the operations of some requests to the totals. Each item is the tally of one request,
    /// and whether this member is the one that responds to the client.
    pub(in crate::replica) fn add(&self, requests: impl IntoIterator<Item = (Tally, bool)>) {
        let mut sum = OperationCounts::default();
        for (tally, responds) in requests {
            sum.add(tally, responds);
        }
        for (counter, count) in [
            (&self.ranges, sum.ranges),
            (&self.puts, sum.puts),
            (&self.deletes, sum.deletes),
            (&self.txns, sum.txns),
        ] {
            if count > 0 {
                counter.fetch_add(count, Ordering::Relaxed);
            }
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Revisions {
    /// The newest revision that may be reported to clients.
    pub(super) visible: AtomicI64,
    /// The newest revision whose rows are written, or are being written.
    pub(super) writing: AtomicI64,
    pub(super) compacted: AtomicI64,
    /// When a change that is too large for one write to the store last had a part applied, or 0 if
    /// that has never happened.
    pub(super) large_change_at: AtomicI64,
    /// Whether a read of the local store is linearizable without a ReadIndex request.
    pub(super) has_all_acknowledged_writes: AtomicBool,
}

#[derive(Debug, Default)]
pub(super) struct Consensus {
    /// The term of the newest durable entry, or 0 if it is not known yet.
    pub(super) synced_term: AtomicU64,
    pub(super) commit_index: AtomicU64,
    pub(super) leader_commit_index: AtomicU64,
    pub(super) applied_index: AtomicU64,
    pub(super) applied_term: AtomicU64,
    /// The term and the index of the newest entry in the log.
    pub(super) log_end: Mutex<LogEnd>,
    /// Bytes of the entries that were applied since the start.
    pub(super) applied_bytes: AtomicU64,
}

#[derive(Debug, Default)]
pub(super) struct Contents {
    pub(super) keys: AtomicI64,
    /// Bytes of the live keys and of the history that can be read.
    pub(super) logical_bytes: AtomicI64,
    /// The disk space that is needed to delete all keys, because each delete writes history.
    pub(super) delete_all_bytes: AtomicI64,
    /// Bytes of history that can be read.
    pub(super) kept_bytes: AtomicI64,
    /// Bytes of all history that was ever compacted.
    pub(super) compacted_bytes: AtomicI64,
    pub(super) lists: Mutex<Lists>,
    pub(super) auth: ArcSwap<Tables>,
    /// The number of simple auth tokens, which are stored, unlike JWTs.
    pub(super) simple_tokens: AtomicUsize,
    pub(super) simple_token_bytes: AtomicUsize,
}

/// Lists that change rarely.
#[derive(Debug, Default)]
pub(super) struct Lists {
    /// The voter that was added to the member list but has never started, if there is one.
    pub(super) vacancy: Option<Vacancy>,
    /// The replication progress of the other members, from when this member last was the leader.
    pub(super) followers: Vec<Follower>,
    /// The replication progress of followers and learners, from the leader's last report.
    pub(super) progress: Vec<Progress>,
    /// Newest first.
    pub(super) late_periods: VecDeque<LatePeriod>,
    /// The *time marks*, oldest first. Each is a pair of a steady time (see [`Time`]) and the
    /// revision that was the newest at that time.
    pub(super) marks: Arc<Vec<Mark>>,
}

/// A period in which the cluster waited for a slow member.
#[derive(Debug)]
pub(super) struct LatePeriod {
    /// The member, and the start of the period.
    pub(super) late: Late,
    pub(super) until_ms: i64,
}

/// The *steady time* is the store's own clock, which a change of the time of day does not move.
#[derive(Debug, Default)]
pub(super) struct Time {
    pub(super) steady_ms: AtomicI64,
    /// The newest revision that was readable when `steady_ms` was last published.
    pub(super) settled_revision: AtomicI64,
    /// The steady time at which `settled_revision` last changed.
    pub(super) settled_steady_ms: AtomicI64,
    /// The clock that a leader has last sent to this member.
    pub(super) leader_clock: Mutex<Option<LeaderClock>>,
}

#[derive(Debug, Default)]
pub(super) struct Process {
    /// The progress of a long step of the start, such as the replay of the log, out of
    /// `replay_total`.
    pub(super) replay_done: AtomicU64,
    pub(super) replay_total: AtomicU64,
    /// When the sidecar last called on the admin socket.
    pub(super) admin_called_at: AtomicI64,
    pub(super) warnings: Mutex<Vec<String>>,
}

#[derive(Debug, Default)]
pub(super) struct Liveness {
    /// When the consensus loop last ticked.
    pub(super) ticked_at: AtomicI64,
    pub(super) applied_at: AtomicI64,
    /// The current disk call of the consensus thread.
    pub(super) consensus: SharedDiskCall,
    /// The current disk call of the job that applies entries.
    pub(super) apply: SharedDiskCall,
    /// When the background sync of the log began, or 0 if no sync is under way.
    pub(super) syncing_since: AtomicI64,
    /// Whether the last periodic test read of the store, at `local_read_at`, succeeded.
    pub(super) local_read_ok: AtomicBool,
    pub(super) local_read_at: AtomicI64,
}

/// The disk call that one thread is executing, in a form that other threads can read.
#[derive(Debug, Default)]
pub(super) struct SharedDiskCall {
    /// The discriminant of an [`Operation`](super::Operation).
    pub(super) operation: AtomicU8,
    pub(super) since_us: AtomicI64,
}

#[derive(Debug, Default)]
pub(super) struct Disk {
    pub(super) quota_bytes: AtomicI64,
    pub(super) last_sync_us: AtomicU64,
    pub(super) last_write_us: AtomicU64,
}

impl MemberStatus {
    /// The status of a member that has not opened its store.
    pub fn new() -> Self {
        let status = Self::default();
        // As in etcd, an empty store is at revision 1, and −1 means that nothing is compacted.
        status.revisions.visible.store(1, Ordering::Relaxed);
        status.revisions.writing.store(1, Ordering::Relaxed);
        status.revisions.compacted.store(-1, Ordering::Relaxed);
        status
    }

    /// Returns the current state. Do not keep the result across an `await`.
    pub fn state(&self) -> Guard<Arc<MemberState>> {
        self.state.load()
    }

    /// Applies `change` to the state. If the state has changed, publishes it and wakes the waiting
    /// tasks.
    pub fn update<T>(&self, change: impl FnOnce(&mut MemberState) -> T) -> T {
        self.state.update(change)
    }

    /// Completes at the next change of the state or of the users, or at [`Self::notify`].
    pub fn changed(&self) -> Notified<'_> {
        self.state.changes.notified()
    }

    /// Wakes the tasks that wait in [`Self::changed`], for conditions that depend on more than the
    /// state.
    pub fn notify(&self) {
        self.state.changes.notify_waiters();
    }
}
