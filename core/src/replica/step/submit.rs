//! Gets proposals into the log. A leader appends them to its own log, and a follower forwards them
//! to the leader.
//!
//! This member's proposals wait in `Replica::own_proposals` until they have an outcome, and each is
//! identified by a *counter*. The leader *stamps* each proposal with the time that the log records
//! for it ([`Stamp`]). That time is not `Replica::now_ms`, the monotonic clock for timeouts.

use std::time::Duration;

use metastore_domain::Command;

use super::replica::Replica;
use crate::raft::{Driver, EntryData, NotAppended, Proposal, RaftStatus, Role, payload};
use crate::replica::deadline::{CallTimes, Timeout};
use crate::replica::lease::keeper::LeaseKeeper;
use crate::replica::outputs::{Outcome, Outputs, ProposalOutcome, Unavailable};
use crate::replica::write::forwarded_proposals::entry_of;
use crate::replica::write::proposals::Arrival;
use crate::replica::write::proposer::Proposer;

/// The part of a proposal's timeout that does not depend on the election timeout.
const BASE_TIMEOUT_MS: i64 = 5000;
/// The leader appends forwarded proposals in parts of at most this many entries.
const PART_ENTRIES: usize = 500;

/// The times that the leader writes into the entries that it appends.
#[derive(Debug, Clone, Copy)]
struct Stamp {
    /// The time of `Replica::steady_time`, in milliseconds.
    proposed_at: i64,
    /// It is `None` unless the log is stored for backups.
    time_of_day: Option<metastore_backups::Reading>,
}

impl Stamp {
    /// Returns a copy of `entry` that contains these times.
    fn applied_to(self, entry: &EntryData) -> EntryData {
        // A change of members makes no revision, so it needs no time.
        if entry.changes_members {
            return entry.clone();
        }
        let payload = payload::with_proposed_at(&entry.payload, self.proposed_at);
        payload::with_time_of_day(EntryData { payload, ..*entry }, self.time_of_day)
    }
}

impl Replica {
    /// A proposal may enter the log for 5 seconds plus 1.5 election timeouts. That is half an
    /// election timeout less than the request timeout, so no proposal enters the log after its
    /// client was told "timed out". Both timeouts restart whenever a large change, which is applied
    /// in parts, makes progress.
    pub(super) fn timeout(&self) -> Timeout {
        let length_ms = BASE_TIMEOUT_MS + 3 * self.config.election_timeout_ms / 2;
        Timeout { now_ms: self.now_ms, length_ms, progress_ms: self.status.large_change_at() }
    }

    /// Puts the proposals that wait into the log if this member leads, or sends them to the leader.
    pub(super) fn submit_proposals(&mut self, raft_status: &RaftStatus, outputs: &mut Outputs) {
        // Membership changes and internal proposals are valid only in the term of the leader that
        // made them.
        let led_term = (raft_status.role == Role::Leader).then_some(raft_status.term);
        for counter in self.own_proposals.forget_outdated(led_term) {
            self.give_up(counter, Unavailable::LeaderFailed, outputs);
        }
        let timeout = self.timeout();
        for counter in self.own_proposals.expire(timeout) {
            let has_leader = raft_status.leader != 0;
            let why = if has_leader { Unavailable::TimedOut } else { Unavailable::NoLeader };
            self.give_up(counter, why, outputs);
        }

        if raft_status.role == Role::Leader {
            self.submit_as_leader(raft_status);
        } else {
            self.forward_to_leader(raft_status, timeout, outputs);
        }
    }

    /// Appends the waiting proposals, unless they have to wait longer.
    fn submit_as_leader(&mut self, raft_status: &RaftStatus) {
        self.append_second_entry_of_term();
        // Proposals wait until the log is ready for another sync, so that they share that sync.
        let can_sync_now = self.driver.sync_delay() == Some(Duration::ZERO);
        self.is_paced = !can_sync_now;
        // A new leader first applies the entries of earlier terms, so that the time with which it
        // stamps proposals continues from the newest time that the log has recorded.
        let has_caught_up = self.leads_in() == Some(raft_status.term);
        if has_caught_up
            && can_sync_now
            && !self.has_too_much_unapplied()
            && !self.driver.is_transferring()
            && self.is_worth_a_group(raft_status)
        {
            self.append_proposals(raft_status);
        }
    }

    /// Sends the waiting proposals to the leader, if there is one.
    fn forward_to_leader(
        &mut self,
        raft_status: &RaftStatus,
        timeout: Timeout,
        outputs: &mut Outputs,
    ) {
        let RaftStatus { term, leader, .. } = *raft_status;
        if self.forwards_to != Some((term, leader)) {
            self.forwards_to = Some((term, leader));
            self.own_proposals.resend_all(term);
        }
        if leader == 0 {
            return;
        }
        let clock = self.leader_clock.filter(|clock| clock.term == term);
        let forwarded = self.own_proposals.forward(term, clock, timeout);
        if !forwarded.is_empty() {
            let packet = outputs.packet_to(leader);
            packet.boot = self.config.boot;
            packet.forwarded.extend(forwarded);
        }
    }

    /// On a follower: asks the leader whether it lacks proposals, if one has waited for two
    /// heartbeats.
    pub(super) fn probe_leader_if_overdue(
        &mut self,
        raft_status: &RaftStatus,
        outputs: &mut Outputs,
    ) {
        let since_ms = self.now_ms - 2 * self.config.heartbeat_ms();
        if raft_status.leader != 0
            && let Some(newest) = self.own_proposals.probe_if_overdue(raft_status.term, since_ms)
        {
            let packet = outputs.packet_to(raft_status.leader);
            packet.boot = self.config.boot;
            packet.forwarded_until = Some(newest);
        }
    }

    /// Appends a no-op as the second entry of a term, if there is none yet.
    ///
    /// Members compare the checksums of these entries to detect logs with different histories
    /// (`raft/log/lineage.rs`). The first entry of a term is empty, but the second contains a
    /// random boot id, so it is unique. The first message of the term already needs the checksum.
    fn append_second_entry_of_term(&mut self) {
        if !self.driver.is_alone() && self.driver.lacks_second_entry() {
            // If the entry is refused, the next iteration tries again.
            self.append_no_op();
        }
    }

    /// On the leader: appends a command without effect, unless the log refuses entries.
    pub(super) fn append_no_op(&mut self) {
        let proposer = Proposer { member: self.config.member, boot: self.config.boot };
        let no_op = proposer.proposal(self.internal_counters.issue(), Command::NO_OP);
        let entry = payload::with_time_of_day(payload::entry(&no_op), self.time_of_day);
        let _tried = self.driver.propose(vec![entry]);
    }

    /// Whether the proposals that wait are worth a group of their own: each group costs every
    /// member a sync, a write and several messages. So they wait for the acknowledgements of
    /// earlier groups, unless they are at least half as many as the entries that wait for a quorum.
    /// (This resembles Nagle's algorithm, RFC 896.)
    fn is_worth_a_group(&self, raft_status: &RaftStatus) -> bool {
        let uncommitted = self.driver.last_index().saturating_sub(raft_status.commit);
        let forwarded = self.leadership.as_ref().map_or(0, |it| it.forwarded.waiting());
        let waiting = self.own_proposals.waiting() + forwarded;
        2 * waiting as u64 >= uncommitted
    }

    /// On the leader: appends the waiting proposals of this member, and then the forwarded
    /// proposals. Proposals that the log does not accept are put back.
    fn append_proposals(&mut self, raft_status: &RaftStatus) {
        if self.leadership.is_none() {
            return;
        }
        let stamp = Stamp { proposed_at: self.steady_time.now_ms(), time_of_day: self.time_of_day };
        // The log takes one change of members at a time.
        let mut may_change_members = !self.driver.is_changing_members();
        let appended = self.append_own(raft_status, stamp, &mut may_change_members);
        if appended == Err(NotAppended) {
            // The forwarded proposals wait too, because they must not overtake this member's
            // revocation of an expired lease.
            return;
        }
        self.append_forwarded(raft_status.term, stamp, &mut may_change_members);
    }

    /// Appends the waiting proposals of this member, or puts them back if the log refuses them.
    fn append_own(
        &mut self,
        raft_status: &RaftStatus,
        stamp: Stamp,
        may_change_members: &mut bool,
    ) -> Result<(), NotAppended> {
        let proposals = self.own_proposals.take_waiting(may_change_members);
        if proposals.is_empty() {
            return Ok(());
        }
        // Most proposals got the leader's timestamp when they arrived.
        let entries = proposals.iter().map(|proposal| {
            if proposal.is_stamped_in(raft_status.term) {
                proposal.data.clone()
            } else {
                stamp.applied_to(&proposal.data)
            }
        });
        let appended = append(&mut self.driver, &self.leases, entries.collect());
        match appended {
            // A sole voter never loses an entry to another leader, so it keeps no copy to resend.
            Ok(()) if raft_status.is_sole_voter => {}
            // The leader is this member. It keeps copies, in case a later leader drops the entries.
            Ok(()) => self.own_proposals.mark_given_to_leader(proposals, raft_status.term),
            Err(NotAppended) => self.own_proposals.put_back(proposals),
        }
        appended
    }

    /// Appends the proposals that followers have forwarded. It does so in parts, because the log
    /// may never have space for all of them at once. If the log refuses a part, that part and the
    /// later ones are put back.
    fn append_forwarded(&mut self, term: u64, stamp: Stamp, may_change_members: &mut bool) {
        let Some(leadership) = &mut self.leadership else { return };
        let mut proposals = leadership.forwarded.take(term, may_change_members);
        let mut appended_count = 0;
        for part in proposals.chunks(PART_ENTRIES) {
            let entries = part.iter().map(|it| stamp.applied_to(&entry_of(it, self.now_ms)));
            match append(&mut self.driver, &self.leases, entries.collect()) {
                Ok(()) => appended_count += part.len(),
                Err(NotAppended) => break,
            }
        }
        if appended_count < proposals.len() {
            proposals.drain(..appended_count);
            leadership.forwarded.put_back(proposals);
        }
    }

    /// Fails the proposal with `why`, and releases the disk space that it has reserved.
    pub(super) fn give_up(&mut self, counter: u64, why: Unavailable, outputs: &mut Outputs) {
        self.expiry.proposal_ended(counter);
        self.status.space.release([counter].into_iter());
        outputs.outcomes.push(ProposalOutcome { counter, outcome: Outcome::Unavailable(why) });
    }

    /// Queues a proposal of this member for the next iteration. On the leader, it gets its final
    /// timestamp now.
    pub(super) fn add_proposal(&mut self, mut proposal: Proposal, call: CallTimes) {
        // Invariant I8 of ARCHITECTURE.md: only the process that proposed an entry responds to it.
        debug_assert_eq!(
            (proposal.id.member, proposal.id.boot),
            (self.config.member, self.config.boot),
            "I8: a proposal of this process contains the id of another one"
        );
        proposal.proposed_at = self.steady_time.now_ms();
        // `stamped_in` is `None` unless this member leads and has applied the earlier terms.
        let arrival = Arrival { call, stamped_in: self.leads_in() };
        let time_of_day = if arrival.stamped_in.is_some() { self.time_of_day } else { None };
        let entry = payload::entry_with_time(&proposal, time_of_day);
        self.own_proposals.add(proposal.id.counter, entry, arrival);
    }
}

/// Appends entries to the leader's log, and tells `leases` of the revocations among them.
fn append(
    driver: &mut Driver,
    leases: &LeaseKeeper,
    entries: Vec<EntryData>,
) -> Result<(), NotAppended> {
    let mut revoked = Vec::new();
    for (entry, index) in entries.iter().zip(driver.last_index() + 1..) {
        if let Some(id) = payload::revoked_lease(entry) {
            revoked.push((id, index));
        }
    }
    driver.propose(entries)?;
    for (id, index) in revoked {
        leases.expect_revocation(id, index);
    }
    Ok(())
}
