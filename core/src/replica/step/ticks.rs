//! What a member does on each tick of the consensus clock. Every member publishes the state of
//! replication and checks its disk space. The leader also transfers the leadership if its disk
//! hangs, requests repairs, promotes joining members and revokes expired leases.

use std::sync::atomic::Ordering;

use metastore_domain::Command;
use metastore_domain::cluster::member::Member;
use metastore_domain::cluster::membership::MemberChange;
use metastore_messages::peer::{LateMember, Progress};

use super::replica::Replica;
use crate::raft::{Follower, RaftStatus, Role};
use crate::replica::cluster::consistency_check::CAUGHT_UP_LAG_MAX;
use crate::replica::cluster::slow_leader::{LogState, Verdict};
use crate::replica::deadline::CallTimes;
use crate::replica::lease::expiry::KeyCounts;
use crate::replica::outputs::Outputs;
use crate::replica::write::proposer::Proposer;

/// Every 500 ms a member checks its disk's alarm. The leader also checks for expired leases, and
/// reports the followers' progress.
const PERIODIC_CHECK_MS: i64 = 500;
/// How often the leader checks, between two checkpoints of a lease, whether the next one is due.
const POLLS_PER_CHECKPOINT: i64 = 30;
/// A call to the store counts as stuck after this many election timeouts, plus the time for a
/// flush, because a write may have to wait for a flush.
const STORE_STUCK_ELECTION_TIMEOUTS: i64 = 3;
/// The time for a flush is estimated as this many syncs. A flush takes one sync for each column
/// family, and a few more.
const FLUSH_SYNCS: i64 = 20;

/// The state that the steps of one tick share.
struct Tick<'t> {
    raft_status: &'t RaftStatus,
    followers: &'t [Follower],
    /// This tick also does the work that is due every [`PERIODIC_CHECK_MS`].
    is_periodic: bool,
}

/// The part of a leader that makes no progress.
#[derive(Clone, Copy)]
enum StuckPart {
    /// The transfer is restarted `repeats` times if it times out.
    Log {
        repeats: u32,
    },
    Store,
}

impl Replica {
    /// One tick of the consensus clock.
    pub fn tick(&mut self, outputs: &mut Outputs) {
        self.count_late_heartbeats();
        let failed_transfer = self.driver.tick();
        self.status.set_ticked_at(self.now_ms);
        self.leases.forget_revocations(self.applied.index);
        let raft_status = self.driver.raft_status();
        let followers = self.driver.followers();
        self.successors.tick(self.now_ms, raft_status.commit, failed_transfer);

        let is_periodic = self.now_ms >= self.periodic_check_at + PERIODIC_CHECK_MS;
        let tick = Tick { raft_status: &raft_status, followers: &followers, is_periodic };
        self.publish_replication(&tick, outputs);
        self.check_disk_space(&tick);
        if raft_status.role == Role::Leader {
            self.tick_as_leader(&tick, outputs);
        } else {
            self.probe_leader_if_overdue(&raft_status, outputs);
        }
        if is_periodic {
            self.periodic_check_at = self.now_ms;
            self.propose_upkeep_if_leader();
        }
    }

    fn publish_replication(&mut self, tick: &Tick<'_>, outputs: &mut Outputs) {
        if tick.raft_status.role == Role::Leader {
            self.publish_followers(tick.followers.to_vec());
        }
        self.publish_awaited_members(tick.raft_status, tick.followers, outputs);
    }

    fn check_disk_space(&mut self, tick: &Tick<'_>) {
        self.react_to_disk_space(tick.raft_status, tick.followers);
        if tick.is_periodic {
            self.propose_disk_alarms(tick.raft_status, tick.followers);
        }
    }

    fn tick_as_leader(&mut self, tick: &Tick<'_>, outputs: &mut Outputs) {
        self.leadership.get_or_insert_default().renewal_right.tick();
        self.transfer_leadership_if_stuck(tick.raft_status.commit, tick.followers);
        if tick.is_periodic {
            self.publish_progress(tick.raft_status, tick.followers);
        }
        self.request_repair(outputs);
    }

    /// Updates the metric of late heartbeats. A leader sends a heartbeat to each member at each
    /// tick. As in etcd, a heartbeat is late if more than two intervals have passed since the
    /// previous one.
    fn count_late_heartbeats(&self) {
        let ticked_at = self.status.ticked_at();
        if self.leads() && self.now_ms - ticked_at > 2 * self.config.heartbeat_ms() {
            let others = self.membership.members.len().saturating_sub(1);
            self.status.counters.late_heartbeats.fetch_add(others as u64, Ordering::Relaxed);
        }
    }

    /// Transfers the leadership if this member's log syncs far more slowly than the logs of the
    /// others, or if the apply job is stuck in a call to the store.
    fn transfer_leadership_if_stuck(&mut self, commit: u64, followers: &[Follower]) {
        if self.driver.is_transferring() {
            return;
        }
        let timeout_ms = self.config.election_timeout_ms;
        let log = LogState {
            syncing_since_ms: self.syncing_since,
            durable: self.driver.durable(),
            commit,
            last: self.driver.last_index(),
        };
        let slow_leader = &mut self.leadership.get_or_insert_default().slow_leader;
        let is_log_stuck = match slow_leader.judge(log, self.now_ms, timeout_ms) {
            Verdict::Probe => {
                // The time that the others take to commit this entry shows whether they are faster.
                self.append_no_op();
                return;
            }
            Verdict::Transfer => true,
            Verdict::Stay => false,
        };
        let repeats = slow_leader.transfer_repeats(timeout_ms);
        let flush_ms = FLUSH_SYNCS * (self.status.last_sync_us() / 1000).cast_signed();
        let is_store_stuck =
            self.status.apply_call_ms() > STORE_STUCK_ELECTION_TIMEOUTS * timeout_ms + flush_ms;
        if is_log_stuck {
            self.transfer_leadership_because(StuckPart::Log { repeats }, followers);
        } else if is_store_stuck {
            self.transfer_leadership_because(StuckPart::Store, followers);
        }
    }

    /// Transfers the leadership to a voter that has entries beyond the one at which this member is
    /// stuck. Does nothing if there is no such voter.
    fn transfer_leadership_because(&mut self, stuck: StuckPart, followers: &[Follower]) {
        let stuck_at = match stuck {
            StuckPart::Log { .. } => self.driver.durable(),
            StuckPart::Store => self.applied.index,
        };
        let eligible =
            followers.iter().filter(|it| it.votes && it.is_active && it.matched > stuck_at);
        let eligible: Vec<_> = eligible.map(|voter| voter.id).collect();
        let Some(successor) = self.best_successor(&eligible) else { return };
        match stuck {
            StuckPart::Log { repeats } => {
                tracing::warn!(
                    "a sync of the log takes longer than an election timeout, so the leadership is transferred"
                );
                self.driver.transfer(successor, repeats);
            }
            StuckPart::Store => {
                tracing::warn!(
                    "a call to the store takes several election timeouts, so the leadership is transferred"
                );
                let repeats = 0;
                self.driver.transfer(successor, repeats);
            }
        }
    }

    /// Publishes the members for which the cluster waits. The leader sends the list to its
    /// followers.
    fn publish_awaited_members(
        &mut self,
        raft_status: &RaftStatus,
        followers: &[Follower],
        outputs: &mut Outputs,
    ) {
        if self.driver.is_alone() {
            return;
        }
        let voters = followers.iter().filter(|it| it.votes).map(|it| (it.id, it.matched));
        let voters = voters.chain([(self.config.member, self.driver.durable())]);
        let late = self.delays.tick(self.now_ms, raft_status, voters, self.driver.last_index());
        if late.is_empty() {
            return;
        }
        if raft_status.role == Role::Leader {
            let reported = late.iter().map(|late| LateMember {
                id: late.member,
                for_ms: (self.now_ms - late.since_ms).unsigned_abs(),
            });
            for follower in followers {
                outputs.packet_to(follower.id).late_members = reported.clone().collect();
            }
        }
        self.status.record_late(&late, self.now_ms);
    }

    /// Publishes the followers' progress, so that an operator sees it at any member. It is also
    /// left in `unsent_progress`, which `iteration.rs` sends with the next raft messages.
    fn publish_progress(&mut self, raft_status: &RaftStatus, followers: &[Follower]) {
        let first_in_log = self.driver.first_index();
        // A follower's position is unknown until its first response.
        let known = followers.iter().filter(|it| it.matched > 0);
        let progress = known.map(|follower| Progress {
            id: follower.id,
            lag: raft_status.commit.saturating_sub(follower.matched),
            is_behind: follower.matched + 1 < first_in_log,
        });
        let progress: Vec<_> = progress.collect();
        self.unsent_progress.clone_from(&progress);
        self.status.set_progress(progress);
    }

    /// On the leader: proposes the steps of a join, lease checkpoints, and the revocation of
    /// expired leases.
    fn propose_upkeep_if_leader(&mut self) {
        let is_leader = self.leases.is_kept_here();
        if !is_leader {
            return;
        }
        if let Some(change) = self.next_join_step() {
            self.propose_internal(Command::ChangeMember(change));
        }
        // No lease expires while an alarm refuses all writes, because each revocation would be
        // refused and proposed again. Nor does a lease expire while the source of a standby may
        // still renew it.
        let refuses_all_writes = self.alarms.check_not_corrupt().is_err();
        if refuses_all_writes || self.status.state().suspends_leases() {
            return;
        }
        self.propose_due_checkpoints();
        self.is_expiry_due = true;
        let nothing_counted = KeyCounts::default();
        self.revoke_expired(&nothing_counted);
    }

    fn propose_due_checkpoints(&mut self) {
        let interval_ms = self.config.lease_checkpoint_ms;
        if self.now_ms < self.lease_checkpoints_polled_at + interval_ms / POLLS_PER_CHECKPOINT {
            return;
        }
        self.lease_checkpoints_polled_at = self.now_ms;
        let mut due = self.leases.due_for_checkpoint(self.now_ms, interval_ms);
        // Leases that are being revoked are left out. A checkpoint names only the id, so after the
        // revocation it could shorten a new lease that is granted with the same id.
        let waiting = self.own_proposals.waiting_revocations();
        due.retain(|(id, _)| !waiting.contains(id) && !self.leases.is_being_revoked(*id));
        if !due.is_empty() {
            self.propose_internal(Command::LeaseCheckpoint(due));
        }
    }

    /// Proposes the revocation of expired leases if `is_expiry_due` is set, and clears that flag.
    /// This needs the state machine, so while an apply job is running, the flag stays set and the
    /// end of the job calls this again. `counted` says how many keys of each expired lease the disk
    /// has space to delete, if the job has counted them.
    pub(super) fn revoke_expired(&mut self, counted: &KeyCounts) {
        let Some(applier) = &self.applier else { return };
        let was_due = std::mem::take(&mut self.is_expiry_due);
        if !was_due || !self.leases.is_kept_here() {
            return;
        }
        let leases = &applier.machine.leases;
        let waiting = self.own_proposals.waiting_revocations();
        let counters = &mut self.internal_counters;
        let due = self.expiry.run_round(self.now_ms, leases, &waiting, counted, counters);
        for (counter, command) in due {
            self.propose_numbered(counter, command);
        }
    }

    /// Returns the next change for a learner that is joining. If it has the URL of an old member,
    /// as after the loss of a volume, the old member is removed first. The learner is promoted when
    /// it has caught up.
    fn next_join_step(&self) -> Option<MemberChange> {
        let members = &self.membership.members;
        let joining = || members.values().filter(|member| member.is_joining);
        if joining().next().is_none() || self.driver.is_changing_members() {
            return None;
        }
        let predecessor =
            |new: &Member| members.values().find(|it| !it.is_joining && it.is_at(&new.peer_urls));
        if let Some(old) = joining().find_map(predecessor) {
            return Some(MemberChange::Remove { id: old.id });
        }
        let last = self.driver.last_index();
        let followers = self.driver.followers();
        let mut caught_up = followers
            .iter()
            .filter(|it| it.is_active && it.matched > 0 && it.matched + CAUGHT_UP_LAG_MAX > last);
        let next = caught_up.find(|it| joining().any(|member| member.id == it.id))?;
        Some(MemberChange::Promote { id: next.id })
    }

    /// Proposes a command of this member. Nothing waits for its outcome.
    pub(super) fn propose_internal(&mut self, command: Command) {
        let counter = self.internal_counters.issue();
        self.propose_numbered(counter, command);
    }

    fn propose_numbered(&mut self, counter: u64, command: Command) {
        let proposer = Proposer { member: self.config.member, boot: self.config.boot };
        let call = CallTimes::without_deadline(self.now_ms);
        self.add_proposal(proposer.proposal(counter, command), call);
    }
}
