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

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Phase {
    #[default]
    Starting,
    Opening,
    Replaying,
    Serving,
    Draining,
    Faulted,
    Migrating,
    Restoring,
}

/// A consistent view of the member: all fields describe the same moment. Do not add a field that
/// changes with every write, because each change copies the value and wakes all waiting tasks.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct MemberState {
    pub phase: Phase,
    /// Why the process stops. It is empty while the process goes on.
    pub fault: String,
    /// What the process waits for before it can serve, for example other members.
    pub waiting: Waiting,
    /// The bytes of memory that the process may have, or 0 if there is no limit.
    pub memory_limit: u64,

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

    pub role: Role,
    pub term: u64,
    /// It is 0 if no leader is known.
    pub leader: u64,
    pub leader_changes: u64,
    /// When an election began that replaces the known leader, as in a leadership transfer, on the
    /// monotonic clock. It is `None` while there is a leader, and if this member has lost its
    /// leader through a timeout.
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

    pub members: Arc<Vec<Member>>,
    /// The ids of members that were removed.
    pub removed: Arc<BTreeSet<u64>>,
    /// The feature level of the cluster.
    pub level: u32,
    pub alarms: Vec<Alarm>,
    pub standby: Option<Standby>,
    /// The newest attempt of this cluster, as a standby, to take over from its source.
    pub take_over: Option<TakeOver>,
    /// This cluster's part, as the source, in the take-over by a standby.
    pub hand_over: Option<HandOver>,

    /// The cluster can do without this member (`replica/cluster/spares.rs`).
    pub is_spare: bool,
    /// This member refuses clients, because its disk is full.
    pub refuses_for_space: bool,
    /// A majority with working disks has a leader, so a member whose disk hangs may send its
    /// clients away (`Voters::can_serve` in `domain/src/cluster/disks.rs`).
    pub can_others_serve: bool,
    /// This process has applied all that a leader had committed at some time after its start.
    pub has_caught_up: bool,
    /// This member has not caught up, and has been without a leader for at least a request timeout.
    pub finds_no_leader: bool,
    /// At the start, the log contained a change of users that was not known to be committed.
    pub has_users_in_log: bool,
    /// The cluster is configured as a standby, but is empty and is not a copy of its source
    /// (`server/standby/unwritten.rs`).
    pub refuses_as_empty_copy: bool,

    /// Which file is damaged, and how (`server/cluster/block_check.rs`).
    pub damage: Option<String>,
    /// A check of all blocks was requested, and has not ended yet.
    pub is_check_requested: bool,
    /// The log must not be truncated, because the snapshot that is on its way needs the entries
    /// that were applied since it was made.
    pub holds_log: bool,
    /// The id of the member whose snapshot this member has installed. It is 0 if there is none, and
    /// once a consistency check has confirmed the data (`replica/cluster/checksums.rs`).
    pub origin: u64,
    /// The data of this member differs from the data of the majority.
    pub is_different: bool,
    /// A majority has another history, so the log of this member is as wrong as its data.
    pub has_diverged: bool,
    /// This member has installed a snapshot, because its data differed from the majority's.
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
