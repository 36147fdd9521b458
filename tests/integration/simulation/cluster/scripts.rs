//! Faults of a cluster that have to come in a certain order.

use metastore_core::api::etcd::convert;
use metastore_core::store::{Batch, Column, Engine};
use metastore_domain::Command;
use metastore_domain::cluster::membership::MemberChange;
use metastore_tests::client::requests::put;

use super::watching::Watching;
use super::world::{Cluster, TICK_MS};
use crate::finding::{Finding, Verdict};
use crate::run::Plan;

/// Entries in each section that the members compare (`Member::config`).
const SECTION: u64 = 8;
const KEY: &[u8] = b"a";

impl Cluster {
    /// Lets time pass until there is another leader than the member at `before`. Returns its slot.
    pub(super) fn next_leader(&mut self, before: Option<usize>) -> usize {
        for _ in 0..100 {
            self.elapse(TICK_MS).unwrap();
            if let Some(leader) = self.leader().filter(|leader| Some(*leader) != before) {
                return leader;
            }
        }
        panic!("no other member leads");
    }

    pub(super) fn elapse_ticks(&mut self, count: usize) -> Verdict {
        (0..count).try_for_each(|_| self.elapse(TICK_MS))
    }

    /// Two more members join, and vote.
    fn add_two_voters(&mut self, leader: usize) -> Verdict {
        let first = self.nodes.len();
        self.has_faults = false;
        for slot in first..first + 2 {
            self.elapse_ticks(20)?;
            self.announce(leader, true);
            while self.nodes.len() == slot {
                assert!(self.now_ms < 60_000, "the member does not join");
                self.elapse(TICK_MS)?;
            }
            self.elapse_ticks(15)?;
            let id = self.nodes[slot].id;
            self.ask_operator(leader, Command::ChangeMember(MemberChange::Promote { id }));
            self.elapse_ticks(5)?;
        }
        // An append writes what the one before has committed.
        self.propose(leader)?;
        self.elapse_ticks(5)
    }

    /// These members lose their power and all rows since the beginning. The others do not hear from
    /// them after that.
    fn lose_rows(&mut self, slots: &[usize]) {
        for slot in slots {
            let node = &mut self.nodes[*slot];
            node.member = None;
            node.machine.log.crash(usize::MAX);
            node.machine.engine.crash(0);
            self.cut_off(*slot, slots);
        }
    }

    fn applied(&self, slot: usize) -> u64 {
        self.nodes[slot].member.as_ref().unwrap().position().index
    }

    /// Writes `KEY` again and again, so that the log ends with the entry `last`. Returns at the
    /// moment when the leader has applied it, and the others have not.
    fn write_until(&mut self, leader: usize, last: u64) {
        for _ in self.applied(leader)..last {
            let put = convert::put(put(KEY, "1"));
            self.ask_operator(leader, Command::Put(put));
        }
        while self.applied(leader) < last {
            self.elapse(5).unwrap();
        }
    }

    /// The disk of a member returns another value of `KEY` from now on.
    fn alter_row(&mut self, slot: usize) {
        let node = &mut self.nodes[slot];
        // Its client would notice the value first.
        node.watching = Watching::default();
        let engine = &node.machine.engine;
        let mut row = engine.newest().get(Column::Latest, KEY).unwrap().unwrap().to_vec();
        *row.last_mut().unwrap() ^= 1;
        let mut batch = Batch::default();
        batch.put(Column::Latest, &[KEY], &[&row]);
        engine.write(&batch).unwrap();
    }

    /// Writes `KEY` in the section with this number. Before that the disk of a member alters its
    /// row. Returns when only the leader has applied the section.
    fn write_wrong_row(&mut self, leader: usize, altered: usize, section: u64) {
        self.write_until(leader, (section - 1) * SECTION);
        self.elapse_ticks(5).unwrap();
        self.alter_row(altered);
        self.write_until(leader, section * SECTION);
    }

    /// The members find out that this one has different data.
    fn expect_difference(&mut self, altered: usize) {
        let Finding(found) = self.elapse_ticks(30).unwrap_err();
        assert_eq!(found, format!("{altered} has other rows"));
    }
}

#[test]
fn a_leader_whose_disk_hangs_is_replaced() {
    let mut cluster = Cluster::new(2, Plan::Honest);
    (0..cluster.nodes.len()).for_each(|slot| cluster.start(slot).unwrap());
    let leader = cluster.next_leader(None);
    // With the next write the log of the leader is not durable any more.
    cluster.nodes[leader].machine.log.hold_syncs(true);
    cluster.propose(leader).unwrap();
    cluster.next_leader(Some(leader));
}

#[test]
fn a_leader_whose_disk_hangs_in_the_sync_of_its_commit_index_is_replaced() {
    let mut cluster = Cluster::new(2, Plan::SlowDisks);
    cluster.has_faults = false;
    (0..cluster.nodes.len()).for_each(|slot| cluster.start(slot).unwrap());
    let leader = cluster.next_leader(None);
    cluster.elapse_ticks(10).unwrap();
    for (slot, node) in cluster.nodes.iter().enumerate() {
        node.machine.latency.lock().sync_ms = if slot == leader { 0 } else { TICK_MS };
    }
    cluster.repeat_peer_url(leader);
    // The leader has synced the entry, and no follower has.
    (0..10).for_each(|_| cluster.elapse(1).unwrap());
    cluster.nodes[leader].machine.log.hold_syncs(true);
    cluster.next_leader(Some(leader));
}

/// How long members that do not tick at the same moment are without a leader after its power has
/// failed. `None` if the clocks of this seed are wrong.
fn without_leader_ms(seed: u64) -> Option<i64> {
    let mut cluster = Cluster::new(seed, Plan::Honest);
    cluster.has_faults = false;
    if cluster.speeds.0 != cluster.speeds.1 {
        return None;
    }
    for slot in 0..cluster.nodes.len() {
        cluster.start(slot).unwrap();
        cluster.elapse(37).unwrap();
    }
    // In one step all members would tick together.
    let wait_for_leader = |cluster: &mut Cluster| {
        while cluster.leader().is_none() {
            cluster.elapse(5).unwrap();
        }
        cluster.leader().unwrap()
    };
    let leader = wait_for_leader(&mut cluster);
    (0..100).for_each(|_| cluster.elapse(5).unwrap());
    cluster.crash(leader).unwrap();
    let crashed_at = cluster.now_ms;
    wait_for_leader(&mut cluster);
    Some(cluster.now_ms - crashed_at)
}

#[test]
fn the_first_candidate_is_elected() {
    let waits: Vec<_> = (0..100).filter_map(without_leader_ms).collect();
    // The first of three voters campaigns after 11 ticks, and the second one, if the first was the
    // leader, after 14.
    assert!(waits.iter().all(|wait| *wait <= 15 * TICK_MS), "{waits:?}");
}

/// Two of three members restart without their newest rows, while two others have joined. In the old
/// list of members the two are a majority, and in the new one the others are.
fn two_restart_with_an_old_list(plan: Plan) -> Verdict {
    let mut cluster = Cluster::new(2, plan);
    assert_eq!(cluster.nodes.len(), 3);
    (0..3).for_each(|slot| cluster.start(slot).unwrap());
    let leader = cluster.next_leader(None);
    cluster.add_two_voters(leader)?;
    let old: Vec<_> = (0..3).filter(|slot| *slot != leader).collect();
    cluster.lose_rows(&old);
    cluster.propose(leader)?;
    cluster.elapse_ticks(5)?;
    old.iter().try_for_each(|slot| cluster.start(*slot))?;
    cluster.elapse_ticks(50)
}

#[test]
fn a_restarted_member_does_not_lead_before_it_has_applied_changes_of_the_members() {
    two_restart_with_an_old_list(Plan::Honest).unwrap();
    let Finding(found) = two_restart_with_an_old_list(Plan::ForgetCommits).unwrap_err();
    assert!(found.contains("an entry that"), "found for another reason: {found}");
}

/// The first member restarts without its newest rows, after two others have joined and elected a
/// leader. In its old list of members it is alone.
fn one_restarts_with_an_old_list(plan: Plan) -> Verdict {
    let mut cluster = Cluster::new(2, plan);
    cluster.has_faults = false;
    assert_eq!(cluster.nodes.len(), 1);
    cluster.start(0)?;
    let leader = cluster.next_leader(None);
    cluster.add_two_voters(leader)?;
    cluster.lose_rows(&[leader]);
    cluster.next_leader(Some(leader));
    cluster.start(leader)?;
    cluster.elapse_ticks(50)
}

#[test]
fn a_member_that_was_alone_does_not_lead_before_it_has_applied_changes_of_the_members() {
    one_restarts_with_an_old_list(Plan::Grow).unwrap();
    let Finding(found) = one_restarts_with_an_old_list(Plan::CountAppliedEarly).unwrap_err();
    assert!(found.contains("has the leaders"), "found for another reason: {found}");
}

/// Three members without faults, the slot of their leader, and that of a member with a wrong row.
/// The section in which the row was written ends now.
fn one_has_a_wrong_row() -> (Cluster, usize, usize) {
    let mut cluster = Cluster::new(2, Plan::Honest);
    cluster.has_faults = false;
    assert_eq!(cluster.nodes.len(), 3);
    (0..3).for_each(|slot| cluster.start(slot).unwrap());
    let leader = cluster.next_leader(None);
    cluster.elapse_ticks(5).unwrap();
    let altered = (leader + 1) % 3;
    // The members have started within the first section, so they do not compare it.
    cluster.write_wrong_row(leader, altered, 2);
    (cluster, leader, altered)
}

#[test]
fn a_wrong_row_that_is_written_right_before_a_change_of_the_leader_is_found() {
    let (mut cluster, leader, altered) = one_has_a_wrong_row();
    // The leader gets no checksums of the others any more.
    for other in (0..3).filter(|slot| *slot != leader) {
        cluster.network.cut((other, leader));
    }
    cluster.next_leader(Some(leader));
    cluster.network.heal();
    // No other section ends meanwhile.
    cluster.expect_difference(altered);
}

#[test]
fn a_member_hears_of_its_wrong_data_although_packets_are_lost() {
    let (mut cluster, leader, altered) = one_has_a_wrong_row();
    while cluster.applied(altered) < 2 * SECTION {
        cluster.elapse(1).unwrap();
    }
    // The leader gets its checksum now, and the response is lost.
    for _ in 0..2 * TICK_MS {
        cluster.elapse(1).unwrap();
        cluster.network.break_off((leader, altered), usize::MAX);
    }
    cluster.expect_difference(altered);
}

#[test]
fn a_member_gets_one_snapshot_each_time_that_its_data_is_wrong() {
    let (mut cluster, leader, altered) = one_has_a_wrong_row();
    for section in [4, 6] {
        cluster.expect_difference(altered);
        // As `core/src/server/cluster/resync.rs` does it.
        cluster.replace_state(altered).unwrap();
        cluster.nodes[altered].member.as_ref().unwrap().status.set_was_different();
        cluster.elapse_ticks(30).unwrap();
        cluster.write_wrong_row(leader, altered, section);
    }
    cluster.expect_difference(altered);
}

/// The next leader may have added another voter meanwhile, and the two together may cost the
/// quorum.
#[test]
fn a_change_of_members_is_not_carried_to_the_next_leader() {
    let mut cluster = Cluster::new(2, Plan::Honest);
    cluster.has_faults = false;
    (0..3).for_each(|slot| cluster.start(slot).unwrap());
    let first = cluster.next_leader(None);
    cluster.elapse_ticks(5).unwrap();
    cluster.announce(first, false);
    assert_eq!(cluster.applicants.drain(..).count(), 1, "the leader has admitted it");
    cluster.cut_off(first, &[first]);
    cluster.elapse_ticks(40).unwrap();
    cluster.network.heal();
    cluster.elapse_ticks(40).unwrap();
    assert!(cluster.nodes[first].changing.is_empty(), "the change has an outcome");
    assert_eq!(cluster.membership(first).unwrap().members.len(), 3);
}
