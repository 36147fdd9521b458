//! Decides which members are *spare*, so that one full disk does not stop the cluster. A member is
//! spare if the other *healthy* voters, which have disk space and keep up with the leader, form a
//! majority without it.
//!
//! Each member tells the leader whether it lacks disk space, and the leader tells each member
//! whether it is spare (the *verdict*). The *reserve* is the free space that is left when a member
//! begins to lack space. A member that lacks space behaves as follows:
//!
//! | the member is | behavior |
//! |---|---|
//! | spare | transfers the leadership and refuses clients; when half of its reserve is used, it takes no more entries |
//! | not spare | serves, takes new entries, and raises the alarm NOSPACE, which leaves the reserve to deletes |
//! | not spare, and the entries that it has missed do not fit on its disk | refuses clients, and only votes |

use std::collections::{BTreeMap, BTreeSet};

use crate::raft::Follower;

/// The number of election timeouts by which a voter may lag and still count as keeping up.
/// The end of the leader's log is sampled at this interval, so the lag that is tolerated varies
/// between 3 and 6 election timeouts.
const LAG_TIMEOUTS: i64 = 3;

/// What this member knows about the members' disk space, and whether it is spare itself.
#[derive(Debug, Default)]
pub(crate) struct Spares {
    election_timeout_ms: i64,
    /// Whether each member, including this one, lacks space.
    lacks_space: BTreeMap<u64, bool>,
    /// The newest verdict of a leader.
    verdict: Verdict,
    /// When this member, although it is not spare, last dropped entries for lack of space.
    dropped_at: Option<i64>,
}

/// Whether the leader of `term` can do without this member.
#[derive(Debug, Default)]
struct Verdict {
    term: u64,
    is_spare: bool,
}

/// The spare and the healthy members, as this member has determined them as the leader of `term`.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    pub(crate) term: u64,
    /// When the first survey of this term was made.
    since_ms: i64,
    /// A voter keeps up if its log contains the entry with this index.
    required_index: u64,
    /// The end of the leader's log at the last sample. It is the next value of `required_index`.
    sampled_index: u64,
    sampled_at_ms: i64,
    spare: BTreeSet<u64>,
    /// The voters that have space and keep up.
    healthy: Vec<Follower>,
}

impl Survey {
    /// `last_index` is the end of the leader's log.
    fn new(term: u64, now_ms: i64, last_index: u64) -> Self {
        Self {
            term,
            since_ms: now_ms,
            sampled_index: last_index,
            sampled_at_ms: now_ms,
            ..Self::default()
        }
    }

    pub(crate) fn is_spare(&self, member: u64) -> bool {
        self.spare.contains(&member)
    }

    /// The voters that could take over from a leader that lacks space.
    pub(crate) fn successors(&self) -> Vec<u64> {
        self.healthy.iter().filter(|voter| voter.is_active).map(|voter| voter.id).collect()
    }
}

impl Spares {
    pub(crate) fn new(election_timeout_ms: i64) -> Self {
        Self { election_timeout_ms, ..Self::default() }
    }

    pub(crate) fn record_space(&mut self, member: u64, lacks_space: bool) {
        self.lacks_space.insert(member, lacks_space);
    }

    /// `None`: the member has not reported it.
    pub(crate) fn lacks_space(&self, member: u64) -> Option<bool> {
        self.lacks_space.get(&member).copied()
    }

    /// Records the verdict of the leader of `term` on whether this member is spare.
    pub(crate) fn record_verdict(&mut self, term: u64, is_spare: bool) {
        self.verdict = Verdict { term, is_spare };
    }

    /// Whether this member is spare in `term`. While there is no leader (`leader` is 0), the
    /// verdict of the last leader still applies.
    pub(crate) fn is_spare(&self, term: u64, leader: u64) -> bool {
        self.verdict.is_spare && (self.verdict.term == term || leader == 0)
    }

    /// Records that this member has dropped entries for lack of space, although it is not spare.
    /// Returns whether it was already dropping entries.
    pub(crate) fn record_drop(&mut self, now_ms: i64) -> bool {
        let was_dropping = self.drops_entries(now_ms);
        self.dropped_at = Some(now_ms);
        was_dropping
    }

    /// Whether this member has recently dropped entries for lack of space. The leader resends them
    /// with each heartbeat, so the result stays true for as long as they do not fit.
    pub(crate) fn drops_entries(&self, now_ms: i64) -> bool {
        self.dropped_at.is_some_and(|at| now_ms - at <= LAG_TIMEOUTS * self.election_timeout_ms)
    }

    /// Determines the spare members on the leader of `term`, and records the leader's own verdict.
    ///
    /// `leader` describes the leader in the same form as its followers, so that all count alike.
    /// `leader.matched` is the last index of the leader's log. `previous` is the result of the last
    /// call, and is ignored if it belongs to another term.
    pub(crate) fn update(
        &mut self,
        previous: Option<Survey>,
        term: u64,
        now_ms: i64,
        leader: Follower,
        followers: &[Follower],
    ) -> Survey {
        let mut survey = match previous {
            Some(survey) if survey.term == term => survey,
            _ => Survey::new(term, now_ms, leader.matched),
        };
        if now_ms - survey.sampled_at_ms > LAG_TIMEOUTS * self.election_timeout_ms {
            survey.required_index = survey.sampled_index;
            survey.sampled_index = leader.matched;
            survey.sampled_at_ms = now_ms;
        }
        // Forgets the members that were removed.
        self.lacks_space
            .retain(|id, _| *id == leader.id || followers.iter().any(|it| it.id == *id));

        let cluster = ClusterView {
            leader: &leader,
            followers,
            lacks_space: &self.lacks_space,
            required_index: survey.required_index,
            is_new_leader: now_ms - survey.since_ms <= self.election_timeout_ms,
        };
        survey.spare =
            cluster.members().filter(|it| cluster.is_spare(it)).map(|it| it.id).collect();
        survey.healthy = cluster.voters().filter(|it| cluster.is_healthy(it)).copied().collect();
        self.verdict = Verdict { term, is_spare: survey.is_spare(leader.id) };
        survey
    }
}

/// The members as the leader sees them during one survey.
struct ClusterView<'c> {
    leader: &'c Follower,
    followers: &'c [Follower],
    lacks_space: &'c BTreeMap<u64, bool>,
    required_index: u64,
    is_new_leader: bool,
}

impl ClusterView<'_> {
    fn members(&self) -> impl Iterator<Item = &Follower> {
        self.followers.iter().chain([self.leader])
    }

    fn voters(&self) -> impl Iterator<Item = &Follower> {
        self.members().filter(|member| member.votes)
    }

    fn keeps_up(&self, member: &Follower) -> bool {
        // A new leader has not heard from its followers yet, so it assumes that they all keep up.
        self.is_new_leader || (member.is_active && member.matched >= self.required_index)
    }

    fn is_healthy(&self, member: &Follower) -> bool {
        self.keeps_up(member) && self.lacks_space.get(&member.id) != Some(&true)
    }

    /// Whether the voters other than `member` that satisfy `counts` are a majority of all voters.
    fn is_majority_without(&self, member: &Follower, counts: impl Fn(&Follower) -> bool) -> bool {
        let others = self.voters().filter(|voter| voter.id != member.id && counts(voter));
        others.count() > self.voters().count() / 2
    }

    fn is_spare(&self, member: &Follower) -> bool {
        let is_learner = !member.votes;
        if is_learner || self.is_majority_without(member, |voter| self.is_healthy(voter)) {
            return true;
        }
        // A lagging voter is also spare if the voters that keep up are a majority, even if they
        // lack space: it could not help them, because catching up would fill its own disk.
        !self.keeps_up(member) && self.is_majority_without(member, |voter| self.keeps_up(voter))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns which of the voters 1 to 3 are spare after 10 s. Member 1 leads, and its log ends at
    /// 100. Each follower is given as its matched index and whether it is active.
    fn spare(lack_space: &[u64], followers: [(u64, bool); 2]) -> Vec<u64> {
        let mut spares = Spares::new(1000);
        lack_space.iter().for_each(|id| spares.record_space(*id, true));
        let voter = |id, (matched, is_active)| Follower { id, votes: true, matched, is_active };
        let followers = [voter(2, followers[0]), voter(3, followers[1])];
        let mut survey = None;
        for now_ms in [0, 5000, 10_000] {
            survey = Some(spares.update(survey, 1, now_ms, voter(1, (100, true)), &followers));
        }
        survey.unwrap().spare.into_iter().collect()
    }

    #[test]
    fn a_member_is_spare_while_the_others_are_a_healthy_majority() {
        let healthy = (100, true);
        let lagging = (50, true);
        let down = (100, false);
        assert_eq!(spare(&[], [healthy, healthy]), [1, 2, 3]);
        assert_eq!(spare(&[1], [healthy, healthy]), [1]);
        assert_eq!(spare(&[2], [lagging, healthy]), [2]);
        assert_eq!(spare(&[2], [healthy, down]), [3]);
        assert_eq!(spare(&[2], [healthy, lagging]), [3]);
        assert!(spare(&[2, 3], [healthy, healthy]).is_empty());
        assert_eq!(spare(&[2, 3], [lagging, healthy]), [2], "the quorum is the two that keep up");
    }
}
