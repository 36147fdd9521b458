//! The leader's side of the consistency check. It compares checksums of what the members have
//! written, to find a member whose data differs: a disk may return wrong bytes, and a bug may apply
//! an entry in two ways.
//!
//! Each member sends the leader a sum for each *section*, a fixed number of log entries
//! (`checksums.rs`). The majority's sum counts as correct. Members with another sum fetch a
//! snapshot (`server/cluster/resync.rs`), one at a time. If no majority agrees, the leader raises
//! the alarm CORRUPT, which refuses all writes (`replica/step/consistency.rs`).
//!
//! A snapshot inherits any errors of the member that it came from, its *origin*. So while a member
//! that has installed a snapshot agrees with its origin, the two count as one vote. This ends when
//! a hash of all data has confirmed the snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::once;

use metastore_domain::cluster::member::Member;
use metastore_messages::peer::SectionSum;

use crate::raft::Follower;

/// The lag, in entries, up to which a member counts as caught up with the leader.
pub(crate) const CAUGHT_UP_LAG_MAX: u64 = 1000;
/// The number of sections whose sums the leader and each member keep. A member that lags further is
/// not compared.
pub(crate) const SECTIONS_MAX: usize = 16;

/// One member's vote on which data is correct: its sum of a section, or its hash of all data. This
/// is unrelated to raft's elections, and learners cast such a vote too.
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

/// The replication progress of all members, including the leader.
struct AllMembers<'m> {
    /// The leader's own progress, in the form in which raft reports that of a follower.
    leader: Follower,
    followers: &'m [Follower],
}

impl AllMembers<'_> {
    /// Yields the leader first.
    fn iter(&self) -> impl Iterator<Item = &Follower> {
        once(&self.leader).chain(self.followers)
    }

    /// Yields the members that vote in raft's elections, which excludes learners.
    fn voters(&self) -> impl Iterator<Item = &Follower> {
        self.iter().filter(|it| it.votes)
    }
}

/// The sums that the leader has received, and the repairs that follow from them.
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

    /// Records that the data of `members` was wrong at entry `index`, and discards their sums.
    pub(crate) fn record_wrong(&mut self, members: Vec<u64>, index: u64) {
        for sums in self.sections.values_mut() {
            sums.retain(|member, _| !members.contains(member));
        }
        self.wrong.extend(members.into_iter().map(|member| (member, index)));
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
        let leader = Follower { id: leader, votes: true, matched: last_index, is_active: true };
        let members = AllMembers { leader, followers };
        self.forget_ended_repairs(&members, last_index);

        // Only one active member is repaired at a time. It is told again until it reports the
        // repair, because a message may be lost.
        let in_repair = members.iter().find(|it| it.is_active && self.repairing.contains(&it.id));
        if let Some(member) = in_repair {
            return self.tell_if_wrong(member.id);
        }

        // An inactive member is not told yet: when it returns, the quorum may need it. The leader
        // is repaired first, because the other members fetch its snapshot.
        let repairable = members.iter().find(|member| {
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
        if members.voters().count() > 2 {
            return None;
        }
        let awaits_repair = |id: u64| self.wrong.contains_key(&id) && !self.repairing.contains(&id);
        let member = members.voters().find(|it| awaits_repair(it.id))?.id;
        // The finding is forgotten, so that this remedy is returned only once.
        self.wrong.remove(&member);
        Some(Remedy::RefuseWrites { member })
    }

    /// Forgets the members that have left the cluster, and the repairs that have ended. A repair
    /// ends when the member has new data and has caught up.
    fn forget_ended_repairs(&mut self, members: &AllMembers<'_>, last_index: u64) {
        self.wrong.retain(|id, _| members.iter().any(|it| it.id == *id));
        let is_unrepaired = |member: &Follower| {
            self.wrong.contains_key(&member.id) || member.matched + CAUGHT_UP_LAG_MAX < last_index
        };
        self.repairing.retain(|id| members.iter().any(|it| it.id == *id && is_unrepaired(it)));
    }

    /// Whether a majority of the voters is active and not in repair, without the member `id`.
    fn has_quorum_without(&self, id: u64, members: &AllMembers<'_>) -> bool {
        let majority = members.voters().count() / 2 + 1;
        let others = members.voters().filter(|it| it.is_active && it.id != id);
        others.filter(|it| !self.repairing.contains(&it.id)).count() >= majority
    }

    /// Returns `None` if the member has new data already.
    fn tell_if_wrong(&self, member: u64) -> Option<Remedy> {
        self.wrong.get(&member).map(|at| Remedy::Tell { member, at: *at })
    }

    /// Records that `member` has replaced the data that was wrong at entry `index`.
    pub(crate) fn record_repaired(&mut self, member: u64, index: u64) {
        // Keeps a finding at another entry: the new data may have been found wrong, too.
        if self.wrong.get(&member) == Some(&index) {
            self.wrong.remove(&member);
        }
    }
}

/// Finds the members whose sum differs from the majority's. `sums` has the sums received so far, by
/// member id. Returns `None` if no difference is established.
pub(crate) fn find_difference(sums: &BTreeMap<u64, Vote>, cluster_size: usize) -> Option<Finding> {
    let votes = independent_votes(sums);
    // Each member that has not reported yet may still cast a vote of its own.
    let possible_votes = votes.len() + cluster_size.saturating_sub(sums.len());
    let has_majority =
        |sum: &u64| votes.iter().filter(|vote| vote.sum == *sum).count() > possible_votes / 2;
    let Some(majority_sum) = sums.values().map(|vote| vote.sum).find(has_majority) else {
        return (sums.len() == cluster_size).then_some(Finding::Undecided);
    };
    let wrong: Vec<_> =
        sums.iter().filter(|(_, it)| it.sum != majority_sum).map(|(id, _)| *id).collect();
    (!wrong.is_empty()).then_some(Finding::Differ(wrong))
}

/// Whether the members' hashes of all data confirm the snapshots that some of them have installed.
/// All hashes must be equal. In addition, they must come from at least two origins, or from all
/// members.
pub fn is_confirmed(hashes: &BTreeMap<u64, Vote>, cluster_size: usize) -> bool {
    let votes = independent_votes(hashes);
    // The votes are sorted by sum, so all are equal if the first and the last are.
    let are_equal = votes.first().map(|vote| vote.sum) == votes.last().map(|vote| vote.sum);
    are_equal && (votes.len() > 1 || hashes.len() == cluster_size)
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
