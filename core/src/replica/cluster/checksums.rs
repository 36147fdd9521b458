//! The consistency check. It compares checksums of what the members have written, to find a member
//! whose data differs: a disk may return wrong bytes, and a bug may apply an entry in two ways.
//!
//! Each member adds up the checksums of the key changes that it applies. At the end of each
//! *section* (a fixed number of log entries) it sends the sum to the leader. The majority's sum
//! counts as correct. Members with another sum fetch a snapshot (`server/cluster/resync.rs`), one
//! at a time. If no majority agrees, the leader raises the alarm CORRUPT, which refuses all writes
//! (`replica/step/consistency.rs`).
//!
//! A snapshot inherits any errors of the member that it came from, its *origin*. So while a member
//! that has installed a snapshot agrees with its origin, the two count as one vote. This ends when
//! a hash of all data has confirmed the snapshot.
//!
//! The members keep their newest sums, and send them again to a new leader: the previous leader may
//! have failed before it had the sums of a majority.
//!
//! The checksum of a key change includes the version that it replaces. So a corrupt row is detected
//! when its key is next written.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::once;

use metastore_domain::cluster::member::Member;
use metastore_domain::{Mutation, Revision, Version};
use metastore_messages::peer::SectionSum;

use crate::raft::{Follower, LeaderInTerm};

/// A member that lags by fewer than 1,000 entries counts as caught up with the leader.
pub(crate) const CAUGHT_UP_LAG_MAX: u64 = 1000;
/// The leader keeps the sums of the newest 16 sections, and each member keeps its own newest 16
/// sums. A member that lags further is not compared.
pub(crate) const SECTIONS_MAX: usize = 16;

/// This member's running checksum of the current section.
#[derive(Debug, Default)]
pub(crate) struct Checksums {
    /// Whether there is another member to compare with.
    pub(crate) is_on: bool,
    /// Entries in a section.
    section_entries: u64,
    sum: u64,
    /// Whether `sum` covers all entries of the section so far. It does not if core started within
    /// the section, or if `is_on` was false for a change.
    is_whole: bool,
    /// The sections that have ended since the last [`OwnSums::take_from`].
    ended: Vec<SectionSum>,
}

impl Checksums {
    /// Starts with the entry after `applied`.
    pub(crate) fn new(section_entries: u64, applied: u64) -> Self {
        Self {
            section_entries,
            is_whole: applied.is_multiple_of(section_entries),
            ..Self::default()
        }
    }

    /// Adds the checksum of a mutation. The sum does not depend on the order, because members may
    /// divide a large change in different ways.
    pub(crate) fn add(&mut self, mutation: &Mutation) {
        if self.is_on {
            self.sum = self.sum.wrapping_add(u64::from(checksum(mutation)));
        } else {
            self.is_whole = false;
        }
    }

    /// Records that all changes of the entry `index` were added. If the entry ends a section,
    /// queues the section's sum, unless the sum is incomplete.
    pub(crate) fn end_entry(&mut self, index: u64) {
        if index.is_multiple_of(self.section_entries) {
            let sum = std::mem::take(&mut self.sum);
            if self.is_whole {
                self.ended.push(SectionSum { index, sum });
            }
            // The next section is summed from its first entry on.
            self.is_whole = true;
        }
    }
}

/// This member's sums of the newest sections, and which of them the leader has.
#[derive(Debug, Default)]
pub(crate) struct OwnSums {
    ended: Vec<SectionSum>,
    /// The number of sums at the end of `ended` that were not sent to the leader yet.
    unsent: usize,
    /// The leader to which sums were sent last.
    sent_to: Option<LeaderInTerm>,
}

impl OwnSums {
    /// Moves the sums of the ended sections out of `checksums`, and keeps the newest
    /// [`SECTIONS_MAX`].
    pub(crate) fn take_from(&mut self, checksums: &mut Checksums) {
        self.unsent = SECTIONS_MAX.min(self.unsent + checksums.ended.len());
        self.ended.append(&mut checksums.ended);
        self.ended.drain(..self.ended.len().saturating_sub(SECTIONS_MAX));
    }

    /// Returns the sums that were not yet sent to this leader in this term, and marks them as sent.
    pub(crate) fn take_unsent(&mut self, term: u64, leader: u64) -> Vec<SectionSum> {
        let to = LeaderInTerm { leader, term };
        let is_new_receiver = self.sent_to != Some(to);
        self.sent_to = Some(to);
        if is_new_receiver {
            self.unsent = self.ended.len();
        }
        let already_sent = self.ended.len() - self.unsent;
        self.unsent = 0;
        self.ended.iter().skip(already_sent).copied().collect()
    }

    /// Handles a reconnect to `peer`. If `peer` is the leader, all sums are sent again, because the
    /// last ones may be lost.
    pub(crate) fn handle_reconnect(&mut self, peer: u64) {
        if self.sent_to.is_some_and(|to| to.leader == peer) {
            self.sent_to = None;
        }
    }
}

/// The checksum of a new version, an event, a user, a role or a token. Every other mutation gives
/// 0, so leases, alarms and members are not compared.
fn checksum(mutation: &Mutation) -> u32 {
    // The first byte that is summed. All releases must use the same numbers.
    const VERSION: u8 = 0;
    const PUT_EVENT: u8 = 1;
    const DELETE_EVENT: u8 = 2;
    let of_key = |kind: u8, at: Revision, key: &[u8]| {
        let [main, sub] = [at.main, at.sub].map(i64::to_be_bytes);
        [&main[..], &sub, key]
            .iter()
            .fold(crc32c::crc32c(&[kind]), |sum, bytes| crc32c::crc32c_append(sum, bytes))
    };
    match mutation {
        Mutation::SetLive { key, version: Version { modified, fields } } => {
            crc32c::crc32c_append(of_key(VERSION, *modified, key), fields)
        }
        Mutation::LogEvent(event) => {
            let kind = if event.is_delete { DELETE_EVENT } else { PUT_EVENT };
            let sum = of_key(kind, event.at, &event.key);
            let dead = [event.dead_rows, event.dead_bytes].map(i64::to_be_bytes).concat();
            let ended = event.ended.as_ref().map_or(&[][..], |version| &version.fields);
            crc32c::crc32c_append(crc32c::crc32c_append(sum, &dead), ended)
        }
        Mutation::Auth(row) => {
            let mut sum = 0;
            row.feed(&mut |field| sum = crc32c::crc32c_append(sum, field));
            sum
        }
        _ => 0,
    }
}

/// The leader's side of the consistency check.
#[derive(Debug, Default)]
pub(crate) struct ConsistencyCheck {
    /// The sums received for the newest sections, by the section's last index and then by member
    /// id.
    sections: BTreeMap<u64, BTreeMap<u64, Vote>>,
    /// The ids of the members with wrong data, each with the newest entry at which a difference was
    /// found.
    wrong: BTreeMap<u64, u64>,
    /// Members that were told to fetch a snapshot and have not caught up since. `next_remedy` does
    /// not count them towards a quorum, although raft may see them as active.
    repairing: BTreeSet<u64>,
}

/// The sum or the hash of one member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Vote {
    pub sum: u64,
    /// The member from which this member's snapshot came. It is 0 if the member has installed no
    /// snapshot, or if the snapshot is confirmed.
    pub origin: u64,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Finding {
    /// The data of these members differs from the majority's.
    Differ(Vec<u64>),
    /// Members differ, and no majority agrees.
    Undecided,
}

/// What the leader does about a member with wrong data.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Remedy {
    /// Tell the member that its data was wrong at entry `at`, so that it fetches a snapshot.
    Tell { member: u64, at: u64 },
    /// Raise the alarm CORRUPT: the member cannot stop for a repair, because every quorum needs it.
    RefuseWrites { member: u64 },
}

impl ConsistencyCheck {
    /// Records a member's sum, with its [`Vote::origin`], and compares the sums of that section. A
    /// sum that arrives twice counts once.
    pub(crate) fn add(
        &mut self,
        member: u64,
        origin: u64,
        section: SectionSum,
        members: &BTreeMap<u64, Member>,
    ) -> Option<Finding> {
        let sums = self.sections.entry(section.index).or_default();
        sums.insert(member, Vote { sum: section.sum, origin });
        // Drops the sums of members that have left the cluster.
        sums.retain(|id, _| members.contains_key(id));
        let found = find_difference(sums, members.len());
        while self.sections.len() > SECTIONS_MAX {
            self.sections.pop_first();
        }
        found
    }

    /// Records that the data of `members` was wrong at entry `at`, and discards their sums.
    pub(crate) fn record_wrong(&mut self, members: Vec<u64>, at: u64) {
        for sums in self.sections.values_mut() {
            sums.retain(|member, _| !members.contains(member));
        }
        self.wrong.extend(members.into_iter().map(|member| (member, at)));
    }

    /// Chooses the next step in repairing members with wrong data, and records a repair that
    /// begins. A member stops during its repair, so it is chosen only if the other members form a
    /// quorum.
    pub(crate) fn next_remedy(
        &mut self,
        leader: u64,
        followers: &[Follower],
        last_index: u64,
    ) -> Option<Remedy> {
        // The leader is repaired first, because the other members fetch its snapshot.
        let leader = Follower { id: leader, votes: true, matched: last_index, is_active: true };
        let members = once(&leader).chain(followers);
        self.forget_ended_repairs(&members, last_index);

        // Only one active member is repaired at a time. It is told again until it reports the
        // repair, because a message may be lost.
        let in_repair = members.clone().find(|it| it.is_active && self.repairing.contains(&it.id));
        if let Some(member) = in_repair {
            return self.tell_if_wrong(member.id);
        }

        // An inactive member is not told yet: when it returns, the quorum may need it.
        let repairable = members.clone().find(|member| {
            member.is_active
                && self.wrong.contains_key(&member.id)
                && self.has_quorum_without(member.id, &members)
        });
        if let Some(member) = repairable {
            self.repairing.insert(member.id);
            return self.tell_if_wrong(member.id);
        }

        // No member can be repaired now. With three or more voters, the leader waits until that
        // changes. With fewer, every quorum needs every voter, so writes are refused instead.
        let mut voters = members.filter(|it| it.votes);
        if voters.clone().count() > 2 {
            return None;
        }
        let awaits_repair = |id: u64| self.wrong.contains_key(&id) && !self.repairing.contains(&id);
        let member = voters.find(|it| awaits_repair(it.id))?.id;
        // The finding is forgotten, so that this remedy is returned only once.
        self.wrong.remove(&member);
        Some(Remedy::RefuseWrites { member })
    }

    /// Forgets the members that have left the cluster, and the repairs that have ended. A repair
    /// ends when the member has new data and has caught up.
    fn forget_ended_repairs<'m>(
        &mut self,
        members: &(impl Iterator<Item = &'m Follower> + Clone),
        last_index: u64,
    ) {
        self.wrong.retain(|id, _| members.clone().any(|it| it.id == *id));
        let is_unrepaired = |member: &Follower| {
            self.wrong.contains_key(&member.id) || member.matched + CAUGHT_UP_LAG_MAX < last_index
        };
        self.repairing.retain(|id| members.clone().any(|it| it.id == *id && is_unrepaired(it)));
    }

    /// Whether a majority of the voters is active and not in repair, without the member `id`.
    fn has_quorum_without<'m>(
        &self,
        id: u64,
        members: &(impl Iterator<Item = &'m Follower> + Clone),
    ) -> bool {
        let voters = members.clone().filter(|it| it.votes);
        let majority = voters.clone().count() / 2 + 1;
        let others = voters.filter(|it| it.is_active && it.id != id);
        others.filter(|it| !self.repairing.contains(&it.id)).count() >= majority
    }

    /// Returns `None` if the member has new data already.
    fn tell_if_wrong(&self, member: u64) -> Option<Remedy> {
        self.wrong.get(&member).map(|at| Remedy::Tell { member, at: *at })
    }

    /// Records that `member` has replaced the data that was wrong at entry `at`.
    pub(crate) fn record_repaired(&mut self, member: u64, at: u64) {
        // Keeps a finding at another entry: the new data may have been found wrong, too.
        if self.wrong.get(&member) == Some(&at) {
            self.wrong.remove(&member);
        }
    }
}

/// Finds the members whose sum differs from the majority's. `sums` has the sums received so far, by
/// member id; `members` is the size of the cluster. `None`: no difference is established.
pub(crate) fn find_difference(sums: &BTreeMap<u64, Vote>, members: usize) -> Option<Finding> {
    let votes = independent_votes(sums);
    // Each member that has not reported yet may still cast a vote of its own.
    let possible_votes = votes.len() + members.saturating_sub(sums.len());
    let has_majority =
        |sum: &u64| votes.iter().filter(|vote| vote.sum == *sum).count() > possible_votes / 2;
    let Some(majority_sum) = sums.values().map(|vote| vote.sum).find(has_majority) else {
        return (sums.len() == members).then_some(Finding::Undecided);
    };
    let wrong: Vec<_> =
        sums.iter().filter(|(_, it)| it.sum != majority_sum).map(|(id, _)| *id).collect();
    (!wrong.is_empty()).then_some(Finding::Differ(wrong))
}

/// Whether the members' hashes of all data confirm the snapshots that some of them have installed.
/// All hashes must be equal. In addition, they must come from at least two origins, or from all
/// `members`.
pub fn is_confirmed(hashes: &BTreeMap<u64, Vote>, members: usize) -> bool {
    let votes = independent_votes(hashes);
    // The votes are sorted by sum, so all are equal if the first and the last are.
    let are_equal = votes.first().map(|vote| vote.sum) == votes.last().map(|vote| vote.sum);
    are_equal && (votes.len() > 1 || hashes.len() == members)
}

/// The votes that count, in the order of their sums. Members with the same sum and the same origin
/// share one vote. A member whose data is its own is its own origin.
fn independent_votes(sums: &BTreeMap<u64, Vote>) -> BTreeSet<Vote> {
    let with_origin = |(id, vote): (&u64, &Vote)| {
        let origin = if vote.origin == 0 { *id } else { vote.origin };
        Vote { sum: vote.sum, origin }
    };
    sums.iter().map(with_origin).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The members 1, 2, … with these sums. The first ones have these origins.
    fn votes(sums: &[u64], origins: &[u64]) -> BTreeMap<u64, Vote> {
        let origins = origins.iter().copied().chain(std::iter::repeat(0));
        (1..)
            .zip(sums.iter().zip(origins).map(|(sum, origin)| Vote { sum: *sum, origin }))
            .collect()
    }

    #[test]
    fn a_snapshot_is_no_second_vote_for_its_origin() {
        let found =
            |sums: &[u64], origins: &[u64]| find_difference(&votes(sums, origins), sums.len());
        assert_eq!(found(&[7, 7, 8], &[0, 1]), Some(Finding::Undecided));
        assert_eq!(found(&[7, 7, 8], &[9, 9]), Some(Finding::Undecided), "9 was removed");
        assert_eq!(found(&[7, 7, 7], &[0, 1, 1]), None);
        // One of the two has changed since the snapshot.
        assert_eq!(found(&[8, 7, 7], &[0, 1]), Some(Finding::Differ(vec![1])));
        assert_eq!(found(&[7, 8, 7], &[0, 1]), Some(Finding::Differ(vec![2])));
        assert_eq!(found(&[7, 7, 7, 8, 8], &[0, 1, 1]), Some(Finding::Differ(vec![1, 2, 3])));
    }

    #[test]
    fn a_snapshot_is_confirmed_by_a_member_of_another_origin_or_by_all() {
        assert!(is_confirmed(&votes(&[7, 7], &[3]), 3));
        assert!(is_confirmed(&votes(&[7, 7, 7], &[0, 1, 1]), 3));
        assert!(!is_confirmed(&votes(&[7, 7], &[0, 1]), 3), "the third member may differ");
        assert!(!is_confirmed(&votes(&[7, 7, 8], &[0, 1]), 3));
    }

    #[test]
    fn the_majority_is_right() {
        let found = |sums: &[u64], members| find_difference(&votes(sums, &[]), members);
        assert_eq!(found(&[7, 7, 7], 3), None);
        assert_eq!(found(&[7, 8, 7], 3), Some(Finding::Differ(vec![2])));
        assert_eq!(found(&[7, 8, 7, 9, 7], 5), Some(Finding::Differ(vec![2, 4])));
        // The third member decides.
        assert_eq!(found(&[7, 8], 3), None);
        assert_eq!(found(&[7, 8, 9], 3), Some(Finding::Undecided));
        assert_eq!(found(&[7, 8], 2), Some(Finding::Undecided));
        assert_eq!(found(&[7], 1), None);
    }

    /// The members with these ids.
    fn members(ids: &[u64]) -> BTreeMap<u64, Member> {
        ids.iter().map(|id| (*id, Member { id: *id, ..Member::default() })).collect()
    }

    #[test]
    fn a_section_that_began_before_the_start_is_not_compared() {
        let mut sums = Checksums::new(4, 6);
        (7..=12).for_each(|index| sums.end_entry(index));
        assert_eq!(sums.ended, [SectionSum { index: 12, sum: 0 }]);
        let mut sums = Checksums::new(4, 8);
        (9..=12).for_each(|index| sums.end_entry(index));
        assert_eq!(sums.ended, [SectionSum { index: 12, sum: 0 }]);
    }

    #[test]
    fn a_difference_before_a_change_of_the_leader_is_found_after_it() {
        // A section of four entries has ended at three members.
        let mut checksums = [7, 7, 8].map(|sum| {
            let mut sums = Checksums { sum, ..Checksums::new(4, 4) };
            (5..=8).for_each(|index| sums.end_entry(index));
            let mut own = OwnSums::default();
            own.take_from(&mut sums);
            own
        });
        // The leader of the term 1 has got all sums, and is lost.
        for sums in &mut checksums {
            assert_eq!(sums.take_unsent(1, 1).len(), 1);
            assert!(sums.take_unsent(1, 1).is_empty(), "it has got them");
        }
        let mut check = ConsistencyCheck::default();
        let mut found = Vec::new();
        for (member, sums) in (1..).zip(&mut checksums) {
            for section in sums.take_unsent(2, 2) {
                found.extend(check.add(member, 0, section, &members(&[1, 2, 3])));
            }
        }
        assert_eq!(found, [Finding::Differ(vec![3])]);
    }

    #[test]
    fn a_sum_that_comes_twice_counts_once() {
        let mut check = ConsistencyCheck::default();
        for (member, sum) in [(1, 7), (1, 7), (2, 8)] {
            let section = SectionSum { index: 4, sum };
            assert_eq!(check.add(member, 0, section, &members(&[1, 2, 3])), None);
        }
    }

    /// Voters with these ids. Those of `silent` do not respond.
    fn followers(ids: &[u64], silent: &[u64]) -> Vec<Follower> {
        let follower = |id: &u64| {
            let is_active = !silent.contains(id);
            Follower { id: *id, votes: true, matched: 0, is_active }
        };
        ids.iter().map(follower).collect()
    }

    #[test]
    fn a_member_is_told_until_it_is_back_and_only_then_the_next_one() {
        let mut check = ConsistencyCheck::default();
        let followers = followers(&[1, 2, 4, 5], &[5]);
        check.record_wrong(vec![1, 2, 3], 8);
        let tell = |member, at| Some(Remedy::Tell { member, at });
        let mut remedy = |followers: &[Follower], last, back: Option<(u64, u64)>| {
            back.iter().for_each(|(member, at)| check.record_repaired(*member, *at));
            check.next_remedy(3, followers, last)
        };
        assert_eq!(remedy(&followers, 8, None), tell(3, 8), "the others fetch its snapshot");
        assert_eq!(remedy(&followers, 8, Some((3, 8))), tell(1, 8));
        assert_eq!(remedy(&followers, 8, None), tell(1, 8), "the first packet may be lost");
        assert_eq!(remedy(&followers, 8, Some((1, 7))), tell(1, 8), "its new data is wrong, too");
        let behind = CAUGHT_UP_LAG_MAX + 1;
        assert_eq!(remedy(&followers, behind, Some((1, 8))), None, "it lacks many entries");
        assert_eq!(remedy(&followers, 8, None), tell(2, 8));
        assert_eq!(remedy(&followers[2..], 8, None), None, "it was removed");
    }

    #[test]
    fn a_member_is_told_only_if_the_others_are_a_quorum() {
        let remedy = |ids: &[u64], silent: &[u64]| {
            let mut check = ConsistencyCheck::default();
            check.record_wrong(vec![2], 8);
            check.next_remedy(1, &followers(ids, silent), 8)
        };
        assert_eq!(remedy(&[2, 3], &[]), Some(Remedy::Tell { member: 2, at: 8 }));
        assert_eq!(remedy(&[2, 3], &[3]), None);
        assert_eq!(remedy(&[2, 3], &[2]), None, "it does not hear of it now");
        assert_eq!(remedy(&[2], &[]), Some(Remedy::RefuseWrites { member: 2 }));
    }

    /// After each election timeout, raft briefly considers all other members inactive.
    #[test]
    fn a_member_that_lacks_entries_protects_the_quorum_also_while_all_seem_inactive() {
        let mut check = ConsistencyCheck::default();
        check.record_wrong(vec![2], 8);
        check.record_wrong(vec![3], 16);
        let [here, silent] = [&[][..], &[2, 3]].map(|silent| followers(&[2, 3], silent));
        let tell = |member, at| Some(Remedy::Tell { member, at });
        assert_eq!(check.next_remedy(1, &here, 16), tell(2, 8));
        assert_eq!(check.next_remedy(1, &silent, 16), None);
        check.record_repaired(2, 8);
        let behind = CAUGHT_UP_LAG_MAX + 1;
        for followers in [&here, &silent, &here] {
            assert_eq!(check.next_remedy(1, followers, behind), None);
        }
        assert_eq!(check.next_remedy(1, &here, 16), tell(3, 16));
    }

    #[test]
    fn a_member_that_never_comes_back_does_not_protect_another_one() {
        let mut check = ConsistencyCheck::default();
        check.record_wrong(vec![2, 3], 8);
        let ids = [2, 3, 4, 5];
        let tell = |member| Some(Remedy::Tell { member, at: 8 });
        assert_eq!(check.next_remedy(1, &followers(&ids, &[]), 8), tell(2));
        assert_eq!(check.next_remedy(1, &followers(&ids, &[2]), 8), tell(3));
    }

    #[test]
    fn members_that_were_removed_do_not_count() {
        let mut check = ConsistencyCheck::default();
        let mut add = |member, sum, ids: &[u64]| {
            check.add(member, 0, SectionSum { index: 4, sum }, &members(ids))
        };
        let found = [(1, 7), (2, 8), (3, 8), (4, 7)].map(|(id, sum)| add(id, sum, &[1, 2, 3, 4]));
        assert_eq!(found, [None, None, None, Some(Finding::Undecided)]);
        assert_eq!(add(4, 7, &[1, 4]), None);
    }
}
