//! The facts about this member that change rarely, as one immutable value.

use std::collections::BTreeSet;
use std::sync::Arc;

use arc_swap::{ArcSwap, Guard};
use metastore_domain::alarm::Alarm;
use metastore_domain::cluster::member::Member;
use metastore_domain::role::{self, HandOver, Standby, TakeOver};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::waiting::Waiting;
use crate::raft::Role;

/// What the process is doing, from its start to its stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Phase {
    #[default]
    Starting,
    /// The store and the log are being opened.
    Opening,
    /// The log entries that the store lacks are being applied.
    Replaying,
    Serving,
    /// The member is about to stop, and lets the requests under way finish.
    Draining,
    /// An error has stopped the member; see [`MemberState::fault`].
    Faulted,
    /// During the start, data of an older storage format is being converted.
    Migrating,
    /// During the start, the data is being restored from a backup or from another cluster.
    Restoring,
}

/// A consistent view of the member: all fields describe the same moment. Do not add a field that
/// changes with every write, because each change copies the value and wakes all waiting tasks.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct MemberState {
    // These fields describe the process.
    pub phase: Phase,
    /// Why the process stops. It is empty while the process goes on.
    pub fault: String,
    /// What the process waits for before it can serve, for example other members.
    pub waiting: Waiting,
    /// The bytes of memory that the process may have, or 0 if there is no limit.
    pub memory_limit: u64,

    // These fields describe the disk.
    /// Whether the process may write to the data directory.
    pub is_writable: bool,
    /// The size of the ballast files, which reserve disk space for an emergency.
    pub ballast_bytes: u64,
    /// The free bytes of the volume below which writes that need space are refused.
    pub keep_free_bytes: u64,
    /// How long the synced test writes took before the store was opened, or 0.
    pub probed_sync_us: u64,
    /// Since when the space of compacted history is being reclaimed, on the monotonic clock.
    pub reclaiming_since: Option<i64>,

    // These fields describe this member's place in raft.
    pub role: Role,
    pub term: u64,
    /// The leader's id, or 0 if no leader is known.
    pub leader: u64,
    pub leader_changes: u64,
    /// When a new term deposed the known leader, as in a leadership transfer, on the monotonic
    /// clock. It is reset when a leader is known again. Losing the leader through a timeout does
    /// not set it.
    pub voting_since: Option<i64>,
    /// This member leads, and has applied all changes of members that its log contains.
    pub has_current_members: bool,
    pub has_other_voters: bool,
    /// This member replaces a lost one, and does not vote yet.
    pub is_joining: bool,
    /// The leader no longer has the log entries that this member needs next.
    pub is_behind: bool,
    /// Another member has reported that this one was removed from the cluster.
    pub is_removed: bool,

    // These fields describe the replicated state of the cluster.
    pub members: Arc<Vec<Member>>,
    /// The ids of members that were removed.
    pub removed: Arc<BTreeSet<u64>>,
    pub alarms: Vec<Alarm>,
    pub standby: Option<Standby>,
    /// The newest attempt of this cluster, as a standby, to take over from its source.
    pub take_over: Option<TakeOver>,
    /// This cluster's part, as the source, in the take-over by a standby.
    pub hand_over: Option<HandOver>,

    // These fields describe whether this member should serve clients.
    /// The cluster can keep serving without this member (`replica/cluster/spares.rs`).
    pub is_spare: bool,
    /// This member refuses clients, because its disk is full.
    pub refuses_for_space: bool,
    /// A majority with working disks has a leader, so a member whose disk hangs may send its
    /// clients away (`Voters::can_serve` in `domain/src/cluster/disks.rs`).
    pub can_others_serve: bool,
    /// This member has applied every write that was acknowledged before this process started.
    pub has_caught_up: bool,
    /// This member has not caught up, and has been without a leader for at least a request timeout.
    pub finds_no_leader: bool,
    /// At the start, the log contained a change of users that was not known to be committed. Until
    /// this member has caught up, the rights that it knows may therefore be outdated.
    pub had_uncommitted_auth_change: bool,
    /// This member refuses clients, because the cluster is configured as a standby, but is empty
    /// and is not a copy of its source (`server/standby/unwritten.rs`).
    pub refuses_as_empty_copy: bool,
    /// The source of this standby requires a user, and this member lacks the source's users
    /// (`server/standby/access.rs`).
    pub lacks_source_users: bool,

    // These fields describe damage and its repair.
    /// Which file is damaged, and how (`server/cluster/block_check.rs`).
    pub damage: Option<String>,
    /// A check of all blocks was requested, and has not ended yet.
    pub is_check_requested: bool,
    /// The log must not be truncated, because the snapshot that is on its way needs the entries
    /// that were applied since it was made.
    pub holds_log: bool,
    /// The id of the member from which this member's data was copied by a snapshot. A consistency
    /// check counts the two as one vote (`replica/cluster/consistency_check.rs`). It is 0 if the
    /// data is not such a copy, or once a check has confirmed it.
    pub origin: u64,
    /// The data of this member differs from the data of the majority.
    pub is_different: bool,
    /// A majority has another history, so the log of this member is as wrong as its data.
    pub has_diverged: bool,
    /// The data of this member differed from the majority's, and was replaced by a snapshot.
    pub was_different: bool,
}

impl MemberState {
    /// Whether this member has just started, and has a leader to catch up with, or expects one.
    pub fn is_catching_up(&self) -> bool {
        !self.has_caught_up && (self.leader != 0 || !self.finds_no_leader)
    }

    pub fn take_over_is(&self, phase: role::Phase) -> bool {
        self.take_over.is_some_and(|take_over| take_over.phase == phase)
    }

    /// Whether lease expiry is suspended, because the source of this standby may still renew the
    /// leases.
    pub fn suspends_leases(&self) -> bool {
        self.standby.is_some() || self.take_over_is(role::Phase::Settling)
    }
}

/// The newest [`MemberState`]. Readers take no lock.
#[derive(Debug, Default)]
pub(super) struct Published {
    current: ArcSwap<MemberState>,
    /// Writers change this copy, so an update without an effect allocates nothing.
    next: Mutex<MemberState>,
    pub(super) changes: Notify,
}

impl Published {
    pub(super) fn load(&self) -> Guard<Arc<MemberState>> {
        self.current.load()
    }

    pub(super) fn update<T>(&self, change: impl FnOnce(&mut MemberState) -> T) -> T {
        let mut next = self.next.lock();
        let result = change(&mut next);
        if *next != **self.current.load() {
            self.current.store(Arc::new(next.clone()));
            self.changes.notify_waiters();
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn only_a_change_notifies_and_a_reader_keeps_the_value_that_it_has_loaded() {
        let published = Published::default();
        let before = published.load();
        let mut changed = Box::pin(published.changes.notified());
        published.update(|state| state.leader = 0);
        assert!((&mut changed).now_or_never().is_none());
        published.update(|state| (state.leader, state.term) = (7, 2));
        assert!(changed.now_or_never().is_some());
        assert_eq!((before.leader, before.term), (0, 0));
        assert_eq!((published.load().leader, published.load().term), (7, 2));
    }
}
