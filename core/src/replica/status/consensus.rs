//! The raft state of this member: role, term, leader, indexes, and the progress of other members.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use metastore_domain::cluster::admission::Roster;
use metastore_domain::vacancy::Vacancy;
use metastore_messages::peer::Progress;

use super::MemberStatus;
use super::numbers::LatePeriod;
use crate::raft::{Follower, RaftStatus, Role};
use crate::replica::status::delays::Late;
use crate::store::Applied;

/// `MemberStatus` keeps at most this many periods in which the cluster waited for a slow member.
const LATE_MAX: usize = 32;

impl MemberStatus {
    pub fn role(&self) -> Role {
        self.state().role
    }

    pub fn term(&self) -> u64 {
        self.state().term
    }

    /// Returns 0 if no leader is known.
    pub fn leader(&self) -> u64 {
        self.state().leader
    }

    pub fn commit_index(&self) -> u64 {
        self.consensus.commit_index.load(Ordering::Relaxed)
    }

    /// The newest committed entry of the leader, as far as it is known here.
    pub fn leader_commit_index(&self) -> u64 {
        self.consensus.leader_commit_index.load(Ordering::Relaxed).max(self.commit_index())
    }

    pub(in crate::replica) fn set_leader_commit(&self, index: u64) {
        self.consensus.leader_commit_index.fetch_max(index, Ordering::Relaxed);
    }

    /// The commit index that the current leader has reported. `None` without a leader, and until
    /// this member's log has an entry of the current term, which shows that the leader of this term
    /// has reached it.
    pub fn reported_commit(&self) -> Option<u64> {
        let (last_term, _) = self.log_end();
        let state = self.state();
        let has_reported = state.leader != 0 && last_term == state.term;
        has_reported.then(|| self.leader_commit_index())
    }

    /// The index of the last applied entry. State that is read after this call, such as the member
    /// list, is at least as new as that entry.
    pub fn applied_index(&self) -> u64 {
        self.consensus.applied_index.load(Ordering::Acquire)
    }

    /// The term of the last applied entry. A read after this call sees all writes of earlier terms.
    pub fn applied_term(&self) -> u64 {
        self.consensus.applied_term.load(Ordering::Acquire)
    }

    pub(in crate::replica) fn set_applied_term(&self, term: u64) {
        self.consensus.applied_term.store(term, Ordering::Release);
    }

    /// The term of the newest durable entry. 0: not known yet.
    pub fn synced_term(&self) -> u64 {
        self.consensus.synced_term.load(Ordering::SeqCst)
    }

    /// This must be called before the messages that waited for a sync are sent. Other members rely
    /// on this member having acknowledged no entry of a later term than the published one.
    pub(in crate::replica) fn set_synced_term(&self, term: u64) {
        self.consensus.synced_term.store(term, Ordering::SeqCst);
    }

    /// Term and index of the newest entry in the log.
    pub fn log_end(&self) -> (u64, u64) {
        *self.consensus.log_end.lock()
    }

    /// Publishes the newest entry of the log. This must be called before that entry is
    /// acknowledged.
    pub(in crate::replica) fn set_log_end(&self, term: u64, index: u64) {
        *self.consensus.log_end.lock() = (term, index);
    }

    /// The other members, as this member's raft has tracked them while it led. The list is not
    /// cleared when this member loses the leadership.
    pub fn followers(&self) -> Vec<Follower> {
        self.contents.lists.lock().followers.clone()
    }

    pub(in crate::replica) fn set_followers(&self, followers: Vec<Follower>) {
        self.contents.lists.lock().followers = followers;
    }

    /// Returns the facts that are needed to check a membership change. `own` is the id of this
    /// member. Returns `None` unless this member leads and has applied all membership changes in
    /// its log, because its member list may be outdated until then.
    pub fn roster(&self, own: u64, is_connected: impl Fn(u64) -> bool) -> Option<Roster> {
        let state = self.state();
        if !state.has_current_members {
            return None;
        }
        let ids = state.members.iter().map(|member| member.id);
        Some(Roster {
            leader: own,
            connected: ids.filter(|id| is_connected(*id)).collect(),
            members: state.members.to_vec(),
            matched: self.followers().iter().map(|peer| (peer.id, peer.matched)).collect(),
            commit: self.commit_index(),
        })
    }

    /// Returns the *vacancy*, if there is one: a voter that was added to the member list but has
    /// not started. This member may give that voter's id to a new member without a log entry,
    /// provided that enough voters confirm the vacancy (`domain/src/vacancy.rs`).
    pub fn vacancy(&self) -> Option<Vacancy> {
        self.contents.lists.lock().vacancy.clone()
    }

    pub(in crate::replica) fn set_vacancy(&self, vacancy: Option<Vacancy>) {
        self.contents.lists.lock().vacancy = vacancy;
    }

    /// The replication progress of followers and learners, from the leader's last report. Unlike
    /// [`Self::followers`], it is also updated on a follower.
    pub fn progress(&self) -> Vec<Progress> {
        self.contents.lists.lock().progress.clone()
    }

    pub(in crate::replica) fn set_progress(&self, progress: Vec<Progress>) {
        self.contents.lists.lock().progress = progress;
    }

    /// Records that the cluster has been waiting for each of `members` until `now_ms`. If a wait
    /// overlaps a recorded period of the same member, that period is extended. Otherwise a new
    /// period is added, and the oldest period is dropped if the list is full.
    pub(in crate::replica) fn record_late(&self, members: &[Late], now_ms: i64) {
        let periods = &mut self.contents.lists.lock().late_periods;
        for late in members {
            let overlapping = periods.iter_mut().find(|period| {
                period.late.member == late.member && late.since_ms <= period.until_ms
            });
            if let Some(period) = overlapping {
                period.until_ms = now_ms;
            } else {
                periods.truncate(LATE_MAX - 1);
                periods.push_front(LatePeriod { late: *late, until_ms: now_ms });
            }
        }
    }

    /// The names of the members for which the cluster waited between `from_ms` and `to_ms`.
    pub fn late_members(&self, from_ms: i64, to_ms: i64) -> Vec<String> {
        let members = self.members();
        let lists = self.contents.lists.lock();
        let overlapping = lists
            .late_periods
            .iter()
            .filter(|it| it.late.since_ms <= to_ms && it.until_ms >= from_ms);
        let ids: BTreeSet<_> = overlapping.map(|period| period.late.member).collect();
        let name = |id: &u64| match members.iter().find(|member| member.id == *id) {
            Some(member) if !member.name.is_empty() => member.name.clone(),
            _ => format!("{id:x}"),
        };
        ids.iter().map(name).collect()
    }

    /// Bytes of the entries that were applied since the start.
    pub fn applied_bytes(&self) -> u64 {
        self.consensus.applied_bytes.load(Ordering::Relaxed)
    }

    pub(in crate::replica) fn add_applied_bytes(&self, bytes: usize) {
        self.consensus.applied_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Publishes the commit index, the applied index, and whether reads are linearizable without a
    /// ReadIndex request.
    ///
    /// `is_caught_up` means that this member has applied all committed entries at least once since
    /// it became the leader, and that no other member can have applied more.
    pub(in crate::replica) fn set_indexes(
        &self,
        raft_status: &RaftStatus,
        applied: Applied,
        is_caught_up: bool,
    ) {
        let consensus = &self.consensus;
        consensus.commit_index.store(raft_status.commit, Ordering::Relaxed);
        consensus.applied_index.store(applied.index, Ordering::Release);
        // A write is acknowledged only after it is applied. So once a sole voter has applied the
        // writes that were acknowledged before its start, its store always contains all
        // acknowledged writes.
        let is_linear = raft_status.is_sole_voter && raft_status.leads_with_commit && is_caught_up;
        self.revisions.has_all_acknowledged_writes.store(is_linear, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_leader_reports_what_is_committed_with_an_entry_of_its_term() {
        let status = MemberStatus::new();
        let publish = |leader, term, index| {
            let raft_status = RaftStatus {
                role: Role::Follower,
                term: 7,
                leader,
                commit: index,
                is_sole_voter: false,
                leads_with_commit: false,
            };
            status.update(|state| (state.leader, state.term) = (leader, raft_status.term));
            status.set_indexes(&raft_status, Applied { index, term }, false);
            status.set_log_end(term, index);
            status.reported_commit()
        };
        status.set_leader_commit(60);
        assert_eq!(publish(0, 7, 50), None, "there is no leader");
        assert_eq!(publish(2, 6, 50), None, "the leader of this term has sent nothing yet");
        assert_eq!(publish(2, 7, 51), Some(60));
    }
}
