//! Handles the packets of other members. A packet contains raft messages and metastore's own
//! fields, such as forwarded proposals, ReadIndex requests and checksums.
//!
//! Every program that reaches the peer port can claim to be a member. So this member checks the
//! role of the sender: a follower obeys only the leader, and the leader takes proposals and
//! ReadIndex requests only from members. A ReadIndex response is the exception: it is recognized by
//! the number of its request, and not by its sender.

use std::fmt::Display;

use metastore_domain::Fault;
use metastore_messages::peer::{Entry, Forwarded, LateMember, Packet, ReadIndex};

use super::packet_fields::{FollowerFields, LeaderFields};
use super::replica::Replica;
use crate::disk::faults::damaged;
use crate::raft::wire::{self, Refused};
use crate::raft::{EntryData, RaftStatus, Role, payload};
use crate::replica::cluster::consistency_check::SECTIONS_MAX;
use crate::replica::cluster::read_index::Requester;
use crate::replica::deadline::LeaderClock;
use crate::replica::outputs::Outputs;
use crate::replica::status::delays::Late;

impl Replica {
    /// Passes the raft messages of a packet to raft, and then handles its other fields according to
    /// the roles of this member and the sender.
    pub(super) fn take_packet(
        &mut self,
        from: u64,
        mut packet: Packet,
        outputs: &mut Outputs,
    ) -> Result<(), Fault> {
        // More packets may come until the connection of a refused sender is closed.
        if outputs.refused.contains(&from) {
            return Ok(());
        }
        self.delays.record_packet(from, self.now_ms);
        let is_member = self.membership.members.contains_key(&from);
        let mut entries = packet.messages.iter().flat_map(|message| &message.entries);
        if let Err(fault) = entries.try_for_each(check_entry) {
            refuse(from, "entry", fault.cause(), outputs);
            return Ok(());
        }
        // Members report whether their disks are full. A leader uses that to decide which members
        // are *spare*: the cluster can do without a spare member if its disk is full.
        if is_member && let Some(lacks_space) = packet.lacks_space {
            self.spares.record_space(from, lacks_space);
        }

        for message in std::mem::take(&mut packet.messages) {
            let has_space = self.reserve_space_for(&message);
            if !has_space {
                // The leader sends the entries again.
                continue;
            }
            let term = message.term;
            let clock = message.leader_clock;
            match self.driver.step(from, message) {
                Ok(()) => self.follow_clock(from, term, clock),
                // The leader knows of entries that this member has acknowledged but no longer has,
                // so this member's own disk has lost them.
                Err(lost @ Refused::Lost { .. }) if is_member => return Err(damaged(lost)),
                Err(Refused::OtherHistory { has_majority }) if is_member => {
                    self.handle_other_history(from, has_majority, outputs);
                    return Ok(());
                }
                Err(refused) => {
                    refuse(from, "raft message", refused, outputs);
                    return Ok(());
                }
            }
        }

        self.handle_packet_fields(from, is_member, packet, outputs);
        Ok(())
    }

    /// Handles the fields of a packet other than its raft messages.
    fn handle_packet_fields(
        &mut self,
        from: u64,
        is_member: bool,
        packet: Packet,
        outputs: &mut Outputs,
    ) {
        if let Some(response) = packet.read_index {
            self.handle_read_index_response(response);
        }
        let raft_status = self.driver.raft_status();
        let is_leader = raft_status.role == Role::Leader;
        let is_from_leader = raft_status.leader == from;
        if is_member {
            // While a member receives a snapshot, the log entries that follow it must be kept.
            let first_needed = packet.keep_for_snapshot;
            let sent_snapshots = &self.status.sent_snapshots;
            sent_snapshots.record_report(from, is_from_leader, first_needed, self.now_ms);
        }
        if is_leader {
            if is_member {
                self.handle_follower_packet(from, packet.into(), &raft_status, outputs);
            } else if !packet.forwarded.is_empty() {
                // The sender may have been added by an entry that is not applied here yet. Closing
                // the connection makes it resend its proposals when it reconnects.
                refuse(from, "proposal", "the sender is not a member yet", outputs);
            }
        } else if is_from_leader {
            self.handle_leader_packet(is_member, packet.into(), &raft_status, outputs);
        }
    }

    /// Handles the response to a ReadIndex request that this member sent as a follower.
    ///
    /// The current roles do not matter. The request went only to the leader of that time, and the
    /// queue ignores a number that this process has not issued; the numbers begin at a random
    /// value. The index covers every write that was acknowledged before the request was sent, and
    /// that remains true if another member leads by now.
    fn handle_read_index_response(&mut self, response: ReadIndex) {
        let ReadIndex { question: request_number, index } = response;
        // `complete` returns the responses for other members that waited for this request. There
        // are none, because a follower's request covers only its own reads.
        self.read_index.complete(request_number, index);
    }

    /// Notes the reading of the leader's clock that has come with a message of `term`.
    fn follow_clock(&mut self, from: u64, term: u64, reading: Option<i64>) {
        let Some(leader_ms) = reading else { return };
        let raft_status = self.driver.raft_status();
        if raft_status.leader == from && raft_status.term == term {
            self.leader_clock = Some(LeaderClock::heard(term, leader_ms, self.now_ms));
        }
    }

    /// Handles a member whose log has a different history. That happens if the volumes of several
    /// members were restored from copies of different moments. If the history of `from` is shared
    /// by a majority, this member must adopt it.
    fn handle_other_history(&mut self, from: u64, has_majority: bool, outputs: &mut Outputs) {
        if has_majority {
            self.status.update(|state| state.has_diverged = true);
            outputs.differs_from_majority = true;
        }
        let is_first_report = self.other_histories.insert(from);
        if is_first_report {
            tracing::error!(
                member = format!("{from:x}"),
                "another member has a different history, as after a restore of copies from different moments; the \
                 history of a majority wins, so start all members"
            );
        }
    }

    /// On a follower: handles what the leader reports and requests. The leader is obeyed even if it
    /// is not in the member list, because the list of a follower that lags may be outdated.
    fn handle_leader_packet(
        &mut self,
        is_leader_listed: bool,
        fields: LeaderFields,
        raft_status: &RaftStatus,
        outputs: &mut Outputs,
    ) {
        let RaftStatus { leader, term, .. } = *raft_status;
        // This report makes this member replace its data, so unlike the other fields, it requires a
        // listed leader.
        if is_leader_listed && let Some(index) = fields.wrong_data_at {
            self.handle_difference(leader, index, outputs);
        }
        if let Some(is_spare) = fields.is_spare {
            self.spares.record_verdict(term, is_spare);
        }
        self.status.set_leader_commit(fields.commit);
        if let Some(first_missing) = fields.resend_from {
            self.own_proposals.resend(first_missing);
        }
        if !fields.progress.is_empty() {
            let mut progress = fields.progress;
            // The sender must not decide how much memory the list takes.
            progress.truncate(self.membership.members.len());
            self.status.set_progress(progress);
        }
        if !fields.late_members.is_empty() {
            let late = |member: LateMember| Late {
                member: member.id,
                since_ms: self.now_ms.saturating_sub_unsigned(member.for_ms),
            };
            let late: Vec<_> = fields.late_members.into_iter().map(late).collect();
            self.status.record_late(&late, self.now_ms);
        }
        if fields.is_behind {
            self.behind_reports.record_report(self.now_ms);
            // The leader reports that it no longer has the entries that this member needs. It may
            // have an outdated view of this member's log, so this member acknowledges its entries
            // again.
            outputs.packet_to(leader).messages.push(self.driver.acknowledge());
        }
        if let Some(keep_from) = fields.keep_from {
            self.keep_from = Some(keep_from);
        }
    }

    /// On the leader: handles the proposals, the ReadIndex request and the checksums of a member.
    fn handle_follower_packet(
        &mut self,
        from: u64,
        fields: FollowerFields,
        raft_status: &RaftStatus,
        outputs: &mut Outputs,
    ) {
        if let Some(matched) = self.driver.matched(from) {
            // Replication times are measured in microseconds, so `now_ms` is too coarse.
            self.replications.record_ack(from, matched, (self.config.clock)());
        }
        let data = |proposal: &Forwarded| EntryData {
            changes_members: proposal.changes_members,
            payload: proposal.payload.clone(),
        };
        if let Err(fault) = fields.proposals.iter().try_for_each(|it| payload::validate(&data(it)))
        {
            refuse(from, "proposal", fault.cause(), outputs);
            return;
        }

        let leadership = self.leadership.get_or_insert_default();
        if !fields.proposals.is_empty() || fields.forwarded_until.is_some() {
            leadership.forwarded.add(from, fields.boot_id, fields.proposals, raft_status.term);
        }
        if let Some(newest) = fields.forwarded_until
            && let Some(first_missing) = leadership.forwarded.missing(from, newest)
        {
            outputs.packet_to(from).resend_from = Some(first_missing);
        }

        if let Some(request_number) = fields.read_index_request {
            self.handle_read_index_request(from, request_number, raft_status, outputs);
        }

        if let Some(repaired_at) = fields.repaired_at {
            let leadership = self.leadership.get_or_insert_default();
            leadership.consistency.record_repaired(from, repaired_at);
        }
        for section in fields.section_checksums.into_iter().take(SECTIONS_MAX) {
            self.compare_section(from, fields.data_origin, section, outputs);
        }
    }

    /// On the leader: answers a follower's ReadIndex request at once if that is safe, and queues it
    /// otherwise.
    fn handle_read_index_request(
        &mut self,
        from: u64,
        request_number: u64,
        raft_status: &RaftStatus,
        outputs: &mut Outputs,
    ) {
        if raft_status.leads_with_commit && self.driver.is_majority_with(from) {
            // When the follower sent the request, it had voted in no later term. The follower and
            // this leader are a majority, so there was no later leader, and this member knows every
            // entry that was committed until then.
            outputs.packet_to(from).read_index =
                Some(ReadIndex { question: request_number, index: raft_status.commit });
        } else {
            self.read_index.add(Requester::Member { id: from, request: request_number });
        }
    }
}

/// Refuses an entry that does not decode. Accepts an empty entry: each term begins with one.
fn check_entry(entry: &Entry) -> Result<(), Fault> {
    if entry.data.is_empty() {
        return Ok(());
    }
    let changes_members = wire::changes_members(entry);
    let payload = entry.data.clone();
    payload::decode_entry(&EntryData { changes_members, payload }).map(drop)
}

/// Logs why a packet is refused, and requests that the connection of its sender is closed.
fn refuse(from: u64, part: &str, reason: impl Display, outputs: &mut Outputs) {
    let member = format!("{from:x}");
    tracing::error!(
        member,
        part,
        %reason,
        "a packet is refused, and the connection of its sender is closed; the data of this member is not \
         affected; check the sender's version and log"
    );
    outputs.refused.push(from);
}
