//! Which members the cluster can do without, so that one full disk does not stop it.
//!
//! Each member tells the leader whether it lacks space, and the leader tells each member whether it
//! is *spare*. A member that lacks space acts on that:
//!
//! | | it |
//! |---|---|
//! | spare | transfers the leadership and refuses clients; when half of its reserve is used, it takes no more entries |
//! | not spare | serves, takes new entries, and raises the alarm NOSPACE, which leaves the reserve to deletes |
//! | not spare, and what it has missed does not fit | refuses clients, and only votes |
//!
//! A leader of an earlier release sends no verdict, so no member is spare.

use std::collections::{BTreeMap, BTreeSet};

use crate::raft::Follower;

/// A voter keeps up if it has what the log had between 3 and 6 election timeouts ago.
const LAG_TIMEOUTS: i64 = 3;

#[derive(Debug, Default)]
pub(crate) struct Spares {
    election_timeout_ms: i64,
    /// Whether each member lacks space, this one too. Members of earlier releases do not report it.
    lacks_space: BTreeMap<u64, bool>,
    /// The newest verdict of a leader.
    verdict: Verdict,
    /// When this member last had no space for entries although it is not spare.
    dropped_at: Option<i64>,
}

/// Whether the leader of `term` can do without this member.
#[derive(Debug, Default)]
struct Verdict {
    term: u64,
    is_spare: bool,
}

/// What this member has found as the leader of `term`.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    pub(crate) term: u64,
    since_ms: i64,
    /// A voter keeps up if it has this entry.
    required: u64,
    /// The next value of `required`, and when it was the newest entry.
    next_required: u64,
    next_at_ms: i64,
    spare: BTreeSet<u64>,
    /// The voters that have space and keep up.
    healthy: Vec<Follower>,
}

impl Survey {
    pub(crate) fn is_spare(&self, member: u64) -> bool {
        self.spare.contains(&member)
    }

    /// The voters that could lead in place of one that lacks space.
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

    /// Whether this member is spare. Without a leader, the verdict of the last one holds.
    pub(crate) fn is_spare(&self, term: u64, leader: u64) -> bool {
        self.verdict.is_spare && (self.verdict.term == term || leader == 0)
    }

    /// This member is not spare, and has no space for entries. Returns whether that was so before.
    pub(crate) fn record_drop(&mut self, now_ms: i64) -> bool {
        let was_so = self.drops_entries(now_ms);
        self.dropped_at = Some(now_ms);
        was_so
    }

    /// Whether this member lacks entries for which it has no space. A leader sends them again with
    /// each heartbeat.
    pub(crate) fn drops_entries(&self, now_ms: i64) -> bool {
        self.dropped_at.is_some_and(|at| now_ms - at <= LAG_TIMEOUTS * self.election_timeout_ms)
    }

    /// On the leader of `term`: finds the spare members. `leader` has the newest entry of its log.
    /// `previous` is the last result; one of another term is ignored.
    pub(crate) fn update(
        &mut self,
        previous: Option<Survey>,
        term: u64,
        now_ms: i64,
        leader: Follower,
        followers: &[Follower],
    ) -> Survey {
        let Self { lacks_space, election_timeout_ms, .. } = self;
        let mut survey = match previous {
            Some(survey) if survey.term == term => survey,
            _ => Survey {
                term,
                since_ms: now_ms,
                next_required: leader.matched,
                next_at_ms: now_ms,
                ..Survey::default()
            },
        };
        if now_ms - survey.next_at_ms > LAG_TIMEOUTS * *election_timeout_ms {
            survey.required = survey.next_required;
            survey.next_required = leader.matched;
            survey.next_at_ms = now_ms;
        }
        let members = || followers.iter().chain([&leader]);
        lacks_space.retain(|id, _| members().any(|it| it.id == *id));

        // A new leader has not heard from its followers yet.
        let is_new = now_ms - survey.since_ms <= *election_timeout_ms;
        let keeps_up = |it: &Follower| is_new || (it.is_active && it.matched >= survey.required);
        let is_healthy = |it: &Follower| keeps_up(it) && lacks_space.get(&it.id) != Some(&true);
        let voters = || members().filter(|it| it.votes);
        let is_majority_without = |member: &Follower, counts: &dyn Fn(&Follower) -> bool| {
            voters().filter(|it| it.id != member.id && counts(it)).count() > voters().count() / 2
        };
        // A member that lags is of no help to voters that lack space: catching up would fill its
        // disk.
        let is_spare = |member: &&Follower| {
            !member.votes
                || is_majority_without(member, &is_healthy)
                || (!keeps_up(member) && is_majority_without(member, &keeps_up))
        };
        let spare = members().filter(is_spare).map(|it| it.id).collect();
        let healthy = voters().filter(|it| is_healthy(it)).copied().collect();

        survey.spare = spare;
        survey.healthy = healthy;
        self.verdict = Verdict { term, is_spare: survey.is_spare(leader.id) };
        survey
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The spare ones of the voters 1 to 3 after 10 s. Member 1 leads, and its log ends at 100.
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
