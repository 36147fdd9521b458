//! Runs at the end of each iteration: derives the replica's state from the state of raft, and
//! publishes it to the other threads.
//!
//! A new leader passes three stages. Raft gives it [`Role::Leader`]. When an entry of its term is
//! committed, [`RaftStatus::leads_with_commit`] is set. When it has also applied the entries of
//! earlier terms, it has *caught up*: [`Replica::leads`] is true, and [`Replica::leads_in`] returns
//! the term.

use metastore_domain::Fault;
use metastore_domain::vacancy::Vacancy;

use super::replica::Replica;
use crate::raft::{Follower, RaftStatus, Role};
use crate::replica::lease::keeper::Renewal;

impl Replica {
    /// Updates leadership, recovery and the right to renew leases, from the role and the applied
    /// index after an iteration.
    pub(super) fn update_from_raft(&mut self, raft_status: &RaftStatus) {
        let has_applied_all = self.applied.index >= self.replay_until.max(raft_status.commit);
        self.update_leadership(raft_status, has_applied_all);
        self.update_commit_progress(raft_status);
        // A sole voter knows all committed entries only after it has committed one in its new term.
        let knows_commit = raft_status.leads_with_commit || !raft_status.is_sole_voter;
        self.is_recovered |= has_applied_all && knows_commit;
        self.update_lease_renewal(raft_status);
        if self.is_recovered {
            self.alarm_log.log_changes(&self.alarms, &self.membership);
        }
    }

    /// Drops the leader's state if this member does not lead. Otherwise records whether the leader
    /// has caught up in its term, and publishes the progress of its followers.
    fn update_leadership(&mut self, raft_status: &RaftStatus, has_applied_all: bool) {
        if raft_status.role != Role::Leader {
            self.leadership = None;
        } else if !raft_status.leads_with_commit {
            self.leadership.get_or_insert_default().caught_up_in = None;
        } else if has_applied_all || self.leads_in() == Some(raft_status.term) {
            self.leadership.get_or_insert_default().caught_up_in = Some(raft_status.term);
            // A membership change or a leadership transfer must not wait for the next tick to see
            // a member that has just returned.
            self.publish_followers(self.driver.followers());
        }
    }

    /// Advances `commit_moved_at`, unless this member leads and its pending entries are stuck.
    fn update_commit_progress(&mut self, raft_status: &RaftStatus) {
        let is_all_committed = self.driver.last_index() == raft_status.commit;
        let has_advanced = self.last_commit < raft_status.commit;
        if !raft_status.leads_with_commit || is_all_committed || has_advanced {
            self.commit_moved_at = Some(self.now_ms);
        }
        self.last_commit = raft_status.commit;
    }

    /// Decides whether, and until when, this member may renew leases.
    fn update_lease_renewal(&mut self, raft_status: &RaftStatus) {
        // A new leader does not know how much time each lease has left. So it restarts all
        // deadlines as soon as clients can renew their leases.
        if self.leads() && !self.leases.is_kept_here() {
            self.leases.restart_deadlines(self.now_ms, self.config.election_timeout_ms);
            self.leases.set_led_term(raft_status.term);
        }
        if self.driver.is_transferring() {
            self.leadership.get_or_insert_default().renewal_right.suspend(self.now_ms);
        }
        let timeout_ms = self.config.election_timeout_ms;
        let renewal = if !self.leads() {
            Renewal::NotLeader
        } else if raft_status.is_sole_voter {
            Renewal::Always
        } else {
            let right = &self.leadership.get_or_insert_default().renewal_right;
            right.ends_at(timeout_ms).map_or(Renewal::Suspended, Renewal::Until)
        };
        // Each iteration lets the lease clock run for this time, so a longer pause of this member
        // does not count against the leases.
        let clock_span_ms = timeout_ms / 3;
        self.leases.set_renewal(renewal, self.now_ms, clock_span_ms);
    }

    /// On the leader: publishes the progress of the other members, also for the ranking of voters.
    pub(super) fn publish_followers(&self, followers: Vec<Follower>) {
        let replication = |voter: &Follower| {
            self.successors.replication(voter, self.spares.lacks_space(voter.id) == Some(true))
        };
        let voters = followers.iter().filter(|follower| follower.votes);
        self.status.candidates.set_voters(voters.map(replication).collect());
        self.status.set_followers(followers);
    }

    /// The best successor among the `eligible` voters, according to the progress that was last
    /// published.
    pub(super) fn best_successor(&self, eligible: &[u64]) -> Option<u64> {
        let ranked = self.status.candidates.ranked(self.config.member);
        ranked.iter().map(|candidate| candidate.id).find(|id| eligible.contains(id))
    }

    /// Publishes the *vacancy*, a voter that was added but has not started, if this member may give
    /// that voter's id to a new member without a log entry. This must be called in each iteration,
    /// before an entry of that iteration is acknowledged.
    pub(super) fn set_vacancy(&mut self, raft_status: &RaftStatus) -> Result<(), Fault> {
        let is_up_to_date = self.is_recovered && self.applied.index >= raft_status.commit;
        // Normally a leader assigns the id through a log entry. The vacancy is needed only if no
        // entry can be committed: there is no leader, or the vacant voter is one of only two
        // voters.
        let is_needed =
            |it: &Vacancy| is_up_to_date && (raft_status.leader == 0 || it.voters.len() == 2);
        let log_end = (self.driver.last_term(), self.driver.last_index());
        let mut vacancy = Vacancy::of(self.membership.members.values(), log_end).filter(is_needed);
        // The vacancy is derived from the applied entries, so a later entry may invalidate it.
        if let Some(found) = &vacancy
            && self.vacancy_scan.contests(found, &mut self.driver, self.applied)?
        {
            vacancy = None;
        }
        self.status.set_vacancy(vacancy);
        Ok(())
    }

    /// Publishes the role, the term, the leader and the indexes to the other threads.
    pub(super) fn publish(&self, raft_status: &RaftStatus) {
        // Another member may apply a committed entry, and respond to its client, before this leader
        // does. Even a sole voter must allow for that, because of learners and of members that were
        // just removed. If no other member is left, a removed member may have the entries up to
        // `last_index_at_member_change`.
        let others_applied_max = if self.driver.is_alone() {
            self.last_index_at_member_change
        } else {
            raft_status.commit
        };
        let reads_need_no_read_index = self.leads() && self.applied.index >= others_applied_max;
        // The leader's clock is published before the leader's id, because a request to the leader
        // needs that clock.
        self.status.set_leader_clock(self.leader_clock);
        self.status.set_indexes(raft_status, self.applied, reads_need_no_read_index);
        self.status.set_log_end(self.driver.last_term(), self.driver.last_index());
        let is_caught_up_leader =
            self.leads_in() == Some(raft_status.term) && raft_status.role == Role::Leader;
        let own_member = self.membership.members.get(&self.config.member);
        self.status.update(|state| {
            if raft_status.leader != 0 && raft_status.leader != state.leader {
                state.leader_changes += 1;
            }
            if raft_status.leader != 0 {
                state.voting_since = None;
            } else if state.leader != 0 && raft_status.term > state.term {
                // An election replaces the known leader, as in a leadership transfer.
                state.voting_since = Some(self.now_ms);
            }
            state.leader = raft_status.leader;
            state.role = raft_status.role;
            state.term = raft_status.term;
            state.has_current_members = is_caught_up_leader && !self.driver.is_changing_members();
            state.has_other_voters = !raft_status.is_sole_voter;
            state.is_joining = own_member.is_some_and(|member| member.is_joining);
            state.is_behind = self.behind_reports.is_confirmed(self.now_ms);
        });
    }

    /// Publishes the steady time, and the newest revision.
    pub(super) fn set_time(&self) {
        self.status.set_time(self.steady_time.now_ms(), self.revision);
    }
}
