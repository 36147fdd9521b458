//! What follows from the state of raft after an iteration, and what other threads see of it.

use metastore_domain::Fault;
use metastore_domain::vacancy::Vacancy;

use super::replica::Replica;
use crate::raft::{Follower, RaftStatus, Role};
use crate::replica::lease::keeper::Renewal;

impl Replica {
    /// Updates leadership, recovery and the right to renew leases, from the role and the applied
    /// index after an iteration.
    pub(super) fn follow_iteration(&mut self, raft_status: &RaftStatus) {
        let leads = raft_status.leads_with_commit;
        let has_all = self.applied.index >= self.replay_until.max(raft_status.commit);
        if raft_status.role != Role::Leader {
            self.leadership = None;
        } else if !leads {
            self.leadership.get_or_insert_default().caught_up_in = None;
        } else if has_all && self.leads_in() != Some(raft_status.term) {
            self.leadership.get_or_insert_default().caught_up_in = Some(raft_status.term);
            // A membership change or a leadership transfer may need the followers before the next
            // tick.
            self.publish_followers(&self.driver.followers());
        }

        let is_all_committed = self.driver.last_index() == raft_status.commit;
        let has_advanced = self.last_commit < raft_status.commit;
        if !leads || is_all_committed || has_advanced {
            self.commit_moved_at = Some(self.now_ms);
        }
        self.last_commit = raft_status.commit;
        self.is_recovered |= has_all && (leads || !raft_status.is_sole_voter);

        // A new leader does not know how much time each lease has left. So it restarts all
        // deadlines as soon as clients can renew their leases.
        if self.leads() && !self.leases.is_kept_here() {
            self.leases.restart_deadlines(self.now_ms, self.config.election_timeout_ms);
            self.leases.set_led_term(raft_status.term);
        }
        let step_ms = self.config.election_timeout_ms / 3;
        let has_slept = self.now_ms - self.followed_at > step_ms;
        self.followed_at = self.now_ms;
        if leads && has_slept {
            // After a pause another member may lead. No lease is renewed until a quorum confirms
            // the leadership.
            self.read_index.confirm_leadership();
        }
        let renewal = if !self.leads() {
            Renewal::NotLeader
        } else if raft_status.is_sole_voter {
            Renewal::Always
        } else if self.read_index.is_confirming() || self.driver.is_transferring() {
            Renewal::Suspended
        } else {
            Renewal::Until(self.now_ms + step_ms)
        };
        self.leases.set_renewal(renewal, self.now_ms, step_ms);

        if self.is_recovered {
            self.alarm_log.follow(&self.alarms, &self.membership);
        }
    }

    /// On the leader: publishes the progress of the other members, also for the ranking of voters.
    pub(super) fn publish_followers(&self, followers: &[Follower]) {
        let replication = |voter: &Follower| {
            self.successors.replication(voter, self.spares.lacks_space(voter.id) == Some(true))
        };
        let voters = followers.iter().filter(|follower| follower.votes);
        self.status.candidates.set_voters(voters.map(replication).collect());
        self.status.set_followers(followers.to_vec());
    }

    /// The best voter among `eligible`, by what was last published.
    pub(super) fn best_successor(&self, eligible: &[u64]) -> Option<u64> {
        let ranked = self.status.candidates.ranked(self.config.member);
        ranked.iter().map(|candidate| candidate.id).find(|id| eligible.contains(id))
    }

    /// Publishes the vacancy of an announced voter, if this member may assign its id. To be called
    /// in each iteration, before an entry of that iteration is acknowledged.
    pub(super) fn set_vacancy(&mut self, raft_status: &RaftStatus) -> Result<(), Fault> {
        let has_applied_all = self.is_recovered && self.applied.index >= raft_status.commit;
        // A leader binds the id with an entry, unless no entry can be committed without the vacant
        // voter.
        let is_needed =
            |it: &Vacancy| has_applied_all && (raft_status.leader == 0 || it.voters.len() == 2);
        let log_end = (self.driver.last_term(), self.driver.last_index());
        let mut vacancy = Vacancy::of(self.membership.members.values(), log_end).filter(is_needed);
        if let Some(found) = &vacancy
            && self.scan.contests(found, &mut self.driver, self.applied)?
        {
            vacancy = None;
        }
        self.status.set_vacancy(vacancy);
        Ok(())
    }

    pub(super) fn publish(&self, raft_status: &RaftStatus) {
        // A learner may apply a committed entry, and respond for it, before its leader does. So may
        // a member that was just removed.
        let shared = if self.driver.is_alone() { self.last_shared } else { raft_status.commit };
        let is_ahead_of_all = self.applied.index >= shared;
        // The leader's id comes last, because a request to the leader needs its clock.
        self.status.set_leader_clock(self.leader_clock);
        self.status.set_indexes(raft_status, self.applied, self.leads() && is_ahead_of_all);
        self.status.set_log_end(self.driver.last_term(), self.driver.last_index());
        let leads = self.leads_in() == Some(raft_status.term) && raft_status.role == Role::Leader;
        let own = self.membership.members.get(&self.config.member);
        self.status.update(|state| {
            if raft_status.leader != 0 && raft_status.leader != state.leader {
                state.leader_changes += 1;
            }
            if raft_status.leader != 0 {
                state.voting_since = None;
            } else if state.leader != 0 && raft_status.term > state.term {
                state.voting_since = Some(self.now_ms);
            }
            state.leader = raft_status.leader;
            state.role = raft_status.role;
            state.term = raft_status.term;
            state.has_current_members = leads && !self.driver.is_changing_members();
            state.has_other_voters = !raft_status.is_sole_voter;
            state.is_joining = own.is_some_and(|member| member.is_joining);
            state.is_behind = self.behind.is_confirmed(self.now_ms);
        });
    }

    pub(super) fn set_time(&self) {
        self.status.set_time(self.time.now_ms(), self.revision);
    }
}
