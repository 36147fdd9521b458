//! The replica's part in the consistency check. Each member computes a checksum of the changes in
//! each *section*, a fixed number of log entries, and sends it to the leader. The leader compares
//! the checksums, and tells a member that differs from the majority to fetch a snapshot. If no
//! majority agrees, the leader raises the alarm CORRUPT.

use std::collections::BTreeMap;

use metastore_domain::Command;
use metastore_domain::alarm::{AlarmCause, AlarmKind};
use metastore_messages::peer::SectionSum;

use super::replica::Replica;
use crate::raft::{RaftStatus, Role};
use crate::replica::cluster::consistency_check::{Finding, Remedy, Vote, find_difference};
use crate::replica::outputs::Outputs;

impl Replica {
    /// Sends the leader the new section checksums. Without a leader, they wait until one is
    /// elected.
    pub(super) fn send_checksums(&mut self, raft_status: &RaftStatus, outputs: &mut Outputs) {
        if raft_status.leader == 0 {
            return;
        }
        let origin = self.status.state().origin;
        for section in self.own_sums.take_unsent(raft_status.term, raft_status.leader) {
            if raft_status.role == Role::Leader {
                self.compare_section(self.config.member, origin, section, outputs);
            } else {
                let packet = outputs.packet_to(raft_status.leader);
                packet.section_sums.push(section);
                packet.origin = origin;
            }
        }
    }

    /// On the leader: compares a section checksum with those of the other members. `origin` is the
    /// [`Vote::origin`] of the member's data.
    pub(super) fn compare_section(
        &mut self,
        member: u64,
        origin: u64,
        section: SectionSum,
        outputs: &mut Outputs,
    ) {
        let at = section.index;
        let check = &mut self.leadership.get_or_insert_default().consistency;
        let finding = check.add(member, origin, section, &self.membership.members);
        self.act_on(finding, at, outputs);
    }

    /// On the leader: compares the members' hashes of all their data. `hashes` is keyed by member
    /// id.
    pub(super) fn compare_hashes(&mut self, hashes: &BTreeMap<u64, Vote>, outputs: &mut Outputs) {
        let finding = find_difference(hashes, self.membership.members.len());
        self.act_on(finding, self.applied.index, outputs);
    }

    /// Starts a repair or refuses writes, depending on the result of a comparison. `at` is the
    /// newest entry that the compared data may include.
    fn act_on(&mut self, finding: Option<Finding>, at: u64, outputs: &mut Outputs) {
        match finding {
            None => {}
            Some(Finding::Differ(wrong)) => {
                let members: Vec<_> = wrong.iter().map(|id| self.describe_member(*id)).collect();
                tracing::error!(
                    ?members,
                    "the data of these members differs from the majority's, and is replaced by a snapshot; \
                     check their disks and memory"
                );
                // Hashes may arrive just after this member has stepped down. It still reports the
                // finding once.
                self.leadership.get_or_insert_default().consistency.record_wrong(wrong, at);
                self.request_repair(outputs);
            }
            Some(Finding::Undecided) => {
                tracing::error!(
                    "the members have different data, and no majority agrees which is right; \
                     see docs/operations/recovery.md#clear-the-corrupt-alarm"
                );
                self.refuse_writes();
            }
        }
    }

    /// Tells a member with wrong data to fetch a snapshot, or refuses writes if every quorum needs
    /// that member. This is repeated on each tick, because a packet may be lost.
    pub(super) fn request_repair(&mut self, outputs: &mut Outputs) {
        let Some(leadership) = &mut self.leadership else { return };
        let own = self.config.member;
        let last = self.driver.last_index();
        match leadership.consistency.next_remedy(own, &self.driver.followers(), last) {
            None => {}
            Some(Remedy::Tell { member, .. }) if member == own => {
                outputs.differs_from_majority = true;
            }
            Some(Remedy::Tell { member, at }) => outputs.packet_to(member).different_at = at,
            Some(Remedy::RefuseWrites { member }) => {
                tracing::error!(
                    member = self.describe_member(member),
                    "a member has wrong data and every quorum needs it, so writes are refused; \
                     see docs/operations/recovery.md#clear-the-corrupt-alarm"
                );
                self.refuse_writes();
            }
        }
    }

    /// Handles the leader's report that this member's data was wrong at the entry `at`. If this
    /// member has since installed a snapshot that includes that entry, it confirms the repair, and
    /// the leader stops repeating the report. Otherwise it requests a snapshot through `outputs`.
    pub(super) fn handle_difference(&mut self, leader: u64, at: u64, outputs: &mut Outputs) {
        let is_repaired = self.status.state().was_different && at <= self.applied_at_open;
        if is_repaired {
            // Sending the index back is the confirmation.
            outputs.packet_to(leader).different_at = at;
        } else {
            outputs.differs_from_majority = true;
        }
    }

    /// The name and the id of a member.
    fn describe_member(&self, id: u64) -> String {
        let member = self.membership.members.get(&id);
        format!("{} ({id:x})", member.map_or("", |member| &member.name))
    }

    fn refuse_writes(&mut self) {
        if !self.alarms.is_raised(AlarmKind::Corrupt) {
            let member = self.config.member;
            let kind = AlarmKind::Corrupt;
            let cause = AlarmCause::Comparison;
            self.propose_internal(Command::RaiseAlarm { member, kind, cause });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use metastore_domain::cluster::member::Member;
    use metastore_messages::peer::{Entry, Message, Packet};

    use super::*;
    use crate::raft::log::memory::MemoryLog;
    use crate::replica::{
        FIRST_BASE, Input, LeaseKeeper, MemberStatus, ReplicaConfig, WriteSizes, bootstrap,
    };
    use crate::store::Store;
    use crate::store::engine::memory::MemoryEngine;

    /// The raft-rs message type `MsgAppend`.
    const APPEND: u32 = 3;
    const SECTION: u64 = 4;

    /// The first of three members.
    fn member() -> Replica {
        let store = Store::new(Arc::new(MemoryEngine::default()));
        let members = (1..=3).map(|id| Member { id, ..Member::default() });
        bootstrap(&store, members.collect()).unwrap();
        let log = MemoryLog::starting_at(FIRST_BASE.index, FIRST_BASE.term);
        let config = ReplicaConfig {
            compared_entries: SECTION,
            sizes: WriteSizes { part_keys: 100, part_bytes: 1000, apart_bytes: 1000 },
            ..ReplicaConfig::TEST
        };
        let status = Arc::new(MemberStatus::new());
        let leases = Arc::new(LeaseKeeper::default());
        Replica::open(config, store, Box::new(log), status, leases).unwrap()
    }

    /// Has the member apply the entries after `before` up to `last` in one iteration, and returns
    /// the ends of the sections that it reports to `leader`.
    fn reported_after(
        replica: &mut Replica,
        (term, leader): (u64, u64),
        (before, last): (u64, u64),
    ) -> Vec<u64> {
        let entry = |_index| Entry { term: FIRST_BASE.term, ..Entry::default() };
        let append = Message {
            kind: APPEND,
            term,
            index: before,
            log_term: FIRST_BASE.term,
            commit: last,
            entries: (before..last).map(entry).collect(),
            ..Message::default()
        };
        let packet = Packet { messages: vec![append], ..Packet::default() };
        let mut outputs = Outputs::default();
        replica.step(Input::Packet { from: leader, packet }, &mut outputs).unwrap();
        // The first iteration syncs the entries, and the second one applies them.
        for _ in 0..2 {
            replica.begin(&mut outputs).unwrap();
            replica.apply_committed(&mut outputs).unwrap();
            replica.finish(&mut outputs).unwrap();
        }
        assert_eq!(replica.applied().index, last);
        outputs.packet_to(leader).section_sums.iter().map(|section| section.index).collect()
    }

    #[test]
    fn a_member_reports_every_section_that_an_iteration_has_ended() {
        let leader = (FIRST_BASE.term, 2);
        let before = FIRST_BASE.index;
        // The first section began before the start.
        let reported = reported_after(&mut member(), leader, (before, 5 * SECTION));
        assert_eq!(reported, [2, 3, 4, 5].map(|number| number * SECTION));
        // The leader keeps no more.
        let newest: Vec<_> = (85..=100).map(|number| number * SECTION).collect();
        assert_eq!(reported_after(&mut member(), leader, (before, 100 * SECTION)), newest);
    }

    #[test]
    fn a_member_fetches_only_one_snapshot_for_the_same_finding() {
        let mut replica = member();
        let leader = 2;
        let last = FIRST_BASE.index;
        reported_after(&mut replica, (FIRST_BASE.term, leader), (last, last));
        let receive = |replica: &mut Replica, different_at| {
            let packet = Packet { different_at, ..Packet::default() };
            let mut outputs = Outputs::default();
            replica.step(Input::Packet { from: leader, packet }, &mut outputs).unwrap();
            (outputs.differs_from_majority, outputs.packet_to(leader).different_at)
        };
        assert_eq!(
            receive(&mut replica, last),
            (true, 0),
            "it has started again with its own data"
        );
        replica.status.set_was_different();
        assert_eq!(receive(&mut replica, last), (false, last));
        assert_eq!(receive(&mut replica, last + 1), (true, 0), "the snapshot is wrong, too");
    }

    #[test]
    fn a_member_sends_its_newest_checksums_again_if_the_leader_may_lack_them() {
        let mut replica = member();
        let first = (FIRST_BASE.term, 2);
        let next = (FIRST_BASE.term + 1, 3);
        let last = 3 * SECTION;
        let all = [2 * SECTION, 3 * SECTION];
        assert_eq!(reported_after(&mut replica, first, (FIRST_BASE.index, last)), all);
        assert!(reported_after(&mut replica, first, (last, last)).is_empty());
        assert_eq!(reported_after(&mut replica, next, (last, last)), all, "another member leads");
        assert!(reported_after(&mut replica, next, (last, last)).is_empty());
        replica.step(Input::Connected { peer: next.1 }, &mut Outputs::default()).unwrap();
        assert_eq!(
            reported_after(&mut replica, next, (last, last)),
            all,
            "the connection was broken"
        );
    }
}
