//! Decides whether the other voters are a quorum without this member. Operators ask that before
//! they stop a member, and a rollout uses the same tests of the voters (`rollout.rs`).
//!
//! A voter *counts* towards that quorum if it is available, receives entries, and has a working
//! link (peer connection) with every other voter that counts.

use std::time::Duration;

/// A voter's report is trusted only while it is younger than this. Members ask each other for their
/// state every 2 s.
pub const FRESH: Duration = Duration::from_secs(5);
/// A member that has had no leader for this time, which is longer than a usual election, is not
/// part of a working quorum. Its stop then does no harm, and a restart may fix the problem.
pub(super) const LEADERLESS_MAX: Duration = Duration::from_secs(10);
/// With long election timeouts, an election may outlast [`LEADERLESS_MAX`]. Its limit is then this
/// multiple of the timeout, which exceeds the 24 timeouts of two rounds on slow disks: each round
/// takes up to two timeouts, and five more for each of its two syncs.
const ELECTION_TIMEOUTS_MAX: u32 = 25;
/// A voter is stalled if it lacks entries and receives none for this time.
pub const STALLED: Duration = Duration::from_secs(5);
/// A member that is stalled for this time while the others commit is not part of their quorum.
const BYPASSED_AFTER: Duration = LEADERLESS_MAX;

/// What a member tells the others about its vote.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Availability {
    Available,
    /// It starts, stops, lags or has no leader.
    #[default]
    Unavailable,
    /// The member's pod is deleted, but the member keeps voting until the quorum can spare it.
    Waiting,
}

/// What this member knows about another voter. Only `rollout.rs` reads `has_lower_ordinal`.
#[derive(Debug, Clone, Default)]
pub struct Voter {
    pub id: u64,
    pub name: String,
    pub availability: Availability,
    /// The age of the report of `availability`. It is at least [`FRESH`] if there is no connection
    /// to the voter.
    pub age: Duration,
    /// It receives no entries, or its disk hangs.
    pub is_stalled: bool,
    /// The members to which its connection does not work.
    pub unlinked: Vec<u64>,
    /// The time since the voter was known to have all its working links, except the one to this
    /// member. It is the age of the oldest ping response that the voter has received on them.
    pub links_age: Duration,
    /// The members that this voter knows to be available, not stalled, and linked with it.
    pub sound: Vec<u64>,
    /// Its detailed report names a reason why it is not ready for clients.
    pub is_unready: bool,
    /// Zero if it has not been reported.
    pub election_timeout: Duration,
    /// Whether the voter's pod has a lower ordinal than this pod. If two pods wait to stop, the one
    /// with the lower ordinal stays.
    pub has_lower_ordinal: bool,
}

/// Why a voter does not count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Absence {
    /// It receives entries and is linked, but it starts, stops, lags or is not ready.
    Unavailable,
    /// The voter has not responded to a recent ping. A ping also fails if it is queued behind
    /// entries that do not arrive.
    Unreachable,
    Stalled,
    /// A connection between it and a voter that counts does not work.
    Unlinked,
}

/// Returns the name of each voter that does not count, with the reason. The remaining voters all
/// reach each other, so any of them can lead the rest. `may_count` says whether a voter is
/// available enough for the caller's purpose.
pub(super) fn absent_voters(
    others: &[Voter],
    may_count: impl Fn(&Voter) -> bool,
) -> Vec<(String, Absence)> {
    let mut counted = Vec::new();
    let mut absent = Vec::new();
    for voter in others {
        if may_count(voter) && !voter.is_stalled {
            counted.push(voter);
        } else {
            absent.push(voter);
        }
    }
    // Exclude the worst-connected voter until all remaining voters reach each other.
    while let Some(voter) = least_linked(&counted) {
        counted.retain(|other| other.id != voter.id);
        absent.push(voter);
    }
    // `Unavailable` is the reason only if no other applies. The pod of an unavailable voter may be
    // ready, so a rollout needs to know the more specific reason.
    let absence = |voter: &Voter| {
        if voter.is_stalled {
            Absence::Stalled
        } else if voter.age >= FRESH {
            Absence::Unreachable
        } else if may_count(voter) || counted.iter().any(|other| are_unlinked(voter, other)) {
            // If the voter may count, then the loop above has excluded it for its links.
            Absence::Unlinked
        } else {
            Absence::Unavailable
        }
    };
    absent.into_iter().map(|voter| (voter.name.clone(), absence(voter))).collect()
}

fn are_unlinked(one: &Voter, other: &Voter) -> bool {
    one.unlinked.contains(&other.id) || other.unlinked.contains(&one.id)
}

/// The voter with the most broken links among `voters`; `None` if all links work.
fn least_linked<'v>(voters: &[&'v Voter]) -> Option<&'v Voter> {
    let broken = |voter: &Voter| voters.iter().filter(|other| are_unlinked(voter, other)).count();
    voters.iter().copied().filter(|voter| broken(voter) > 0).max_by_key(|voter| broken(voter))
}

/// Whether the other voters that count are a majority of all voters, including this member. There
/// are `others` other voters, and `absent` of them do not count.
pub(super) fn are_quorum(others: usize, absent: usize) -> bool {
    let all_voters = others + 1;
    others - absent > all_voters / 2
}

/// What a member knows when it is asked whether it may stop.
#[derive(Debug, Clone, Default)]
pub struct Facts {
    pub is_voter: bool,
    pub election_timeout: Duration,
    pub leaderless_for: Duration,
    /// How long this member has lacked entries that the others have committed without it.
    pub stalled_for: Duration,
    /// The time since this member last learned that any member has applied a new entry.
    pub progress_age: Duration,
    pub others: Vec<Voter>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The cluster can spare this member: the other voters are a quorum.
    Spare,
    /// This member is not a voter.
    NoVoter,
    /// All voters are present, but a cluster of one or two voters can never spare one.
    TooFewVoters,
    /// The member has had no leader for longer than an election, or the others commit without it.
    OutsideQuorum,
    /// The member may be needed: an election is under way.
    Electing,
    /// The other voters are not a quorum without this member.
    Needed,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Check {
    pub outcome: Outcome,
    pub absent: Vec<(String, Absence)>,
    /// The age of the oldest report on which the outcome relies.
    pub age: Duration,
}

fn is_available(voter: &Voter) -> bool {
    voter.availability == Availability::Available && voter.age < FRESH && !voter.is_unready
}

/// Returns `voter` as this member sees it. If its report is stale but another available voter (a
/// witness) knows it to be sound, it counts as available, and as linked only with its witnesses.
/// Its link to this member does not matter after this member has stopped.
fn as_witnessed(voter: &Voter, others: &[Voter]) -> Voter {
    if voter.age < FRESH {
        return voter.clone();
    }
    let is_witness = |other: &Voter| is_available(other) && other.sound.contains(&voter.id);
    let Some(witness) = others.iter().find(|other| is_witness(other)) else { return voter.clone() };
    let non_witnesses = others.iter().filter(|other| !is_witness(other) && other.id != voter.id);
    Voter {
        id: voter.id,
        name: voter.name.clone(),
        availability: Availability::Available,
        age: witness.age,
        unlinked: non_witnesses.map(|other| other.id).collect(),
        ..Voter::default()
    }
}

/// The longest time that an election may take, given the longest election timeout of any voter.
fn election_max(facts: &Facts) -> Duration {
    let timeouts = facts.others.iter().map(|voter| voter.election_timeout);
    let longest_timeout = timeouts.fold(facts.election_timeout, Duration::max);
    LEADERLESS_MAX.max(longest_timeout.saturating_mul(ELECTION_TIMEOUTS_MAX))
}

/// The age of the oldest report of an available voter, about itself or about its links.
fn oldest_report_age(others: &[Voter]) -> Duration {
    let available = others.iter().filter(|voter| is_available(voter));
    available.map(|voter| voter.age.max(voter.links_age)).max().unwrap_or(Duration::ZERO)
}

/// Whether the other members commit entries without this one. A stall alone does not show that: a
/// member also receives no entries during an election, which may need its vote.
fn is_bypassed(facts: &Facts) -> bool {
    facts.stalled_for >= BYPASSED_AFTER && facts.progress_age < FRESH
}

/// Decides whether the quorum needs this member.
pub fn check(facts: &Facts) -> Check {
    let others: Vec<_> = facts.others.iter().map(|it| as_witnessed(it, &facts.others)).collect();
    let absent = absent_voters(&others, is_available);
    let outcome = decide(facts, absent.len());
    Check { outcome, absent, age: evidence_age(outcome, facts, &others) }
}

/// The outcome if `absent` of the other voters do not count.
fn decide(facts: &Facts, absent: usize) -> Outcome {
    if !facts.is_voter {
        Outcome::NoVoter
    } else if facts.leaderless_for >= election_max(facts) || is_bypassed(facts) {
        Outcome::OutsideQuorum
    } else if facts.others.is_empty() {
        Outcome::TooFewVoters
    } else if !facts.leaderless_for.is_zero() {
        Outcome::Electing
    } else if are_quorum(facts.others.len(), absent) {
        Outcome::Spare
    } else if absent == 0 {
        // The cluster has two voters, and the other one is no quorum alone.
        Outcome::TooFewVoters
    } else {
        Outcome::Needed
    }
}

/// The age of the oldest information about other members on which `outcome` relies.
fn evidence_age(outcome: Outcome, facts: &Facts, others: &[Voter]) -> Duration {
    match outcome {
        Outcome::Spare | Outcome::TooFewVoters => oldest_report_age(others),
        // The others may have made their progress up to `FRESH` before this member learned of it.
        Outcome::OutsideQuorum if is_bypassed(facts) => facts.progress_age + FRESH,
        Outcome::OutsideQuorum | Outcome::NoVoter | Outcome::Electing | Outcome::Needed => {
            Duration::ZERO
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// A voter beside `others` sound ones, whose ids and names count from 0.
    fn beside(others: u64) -> Facts {
        let voter = |id: u64| Voter {
            id,
            name: id.to_string(),
            availability: Availability::Available,
            age: SECOND,
            ..Voter::default()
        };
        Facts { is_voter: true, others: (0..others).map(voter).collect(), ..Facts::default() }
    }

    #[test]
    fn a_member_may_stop_unless_that_costs_a_quorum_that_the_cluster_has() {
        type Change = fn(&mut Facts);
        let down: Change = |facts| facts.others[0].availability = Availability::Unavailable;
        let rows: [(u64, Change, Outcome); 16] = [
            (0, |_| {}, Outcome::TooFewVoters),
            (1, |_| {}, Outcome::TooFewVoters),
            (1, down, Outcome::Needed),
            (2, |_| {}, Outcome::Spare),
            (2, down, Outcome::Needed),
            (3, down, Outcome::Needed),
            (4, down, Outcome::Spare),
            (2, |facts| facts.others[0].age = FRESH, Outcome::Needed),
            (2, |facts| facts.others[0].availability = Availability::Waiting, Outcome::Needed),
            (2, |facts| facts.others[1].is_unready = true, Outcome::Needed),
            (2, |facts| facts.others[1].is_stalled = true, Outcome::Needed),
            (2, |facts| facts.others[0].unlinked = vec![1], Outcome::Needed),
            (2, |facts| facts.others[0].unlinked = vec![77], Outcome::Spare),
            (2, |facts| facts.leaderless_for = SECOND, Outcome::Electing),
            (2, |facts| facts.leaderless_for = LEADERLESS_MAX, Outcome::OutsideQuorum),
            (2, |facts| facts.stalled_for = LEADERLESS_MAX, Outcome::OutsideQuorum),
        ];
        for (others, change, expected) in rows {
            let mut facts = beside(others);
            change(&mut facts);
            assert_eq!(check(&facts).outcome, expected, "{facts:?}");
            assert_eq!(check(&Facts { is_voter: false, ..facts }).outcome, Outcome::NoVoter);
        }
    }

    #[test]
    fn an_election_may_last_as_long_as_the_longest_timeout_requires() {
        let leaderless = Facts { leaderless_for: 249 * SECOND, ..beside(2) };
        let own = Facts { election_timeout: 10 * SECOND, ..leaderless.clone() };
        let mut another = leaderless;
        another.others[1].election_timeout = 10 * SECOND;
        for facts in [own, another] {
            assert_eq!(check(&facts).outcome, Outcome::Electing);
            let later = Facts { leaderless_for: 250 * SECOND, ..facts };
            assert_eq!(check(&later).outcome, Outcome::OutsideQuorum);
        }
    }

    #[test]
    fn a_stalled_member_is_outside_the_quorum_only_while_the_others_commit() {
        let stalled = Facts { stalled_for: LEADERLESS_MAX, leaderless_for: SECOND, ..beside(2) };
        let Check { outcome, age, .. } = check(&Facts { progress_age: SECOND, ..stalled.clone() });
        assert_eq!((outcome, age), (Outcome::OutsideQuorum, SECOND + FRESH));
        assert_eq!(check(&Facts { progress_age: FRESH, ..stalled }).outcome, Outcome::Electing);
    }

    #[test]
    fn a_voter_that_is_unavailable_is_also_tested_for_a_stall_and_for_its_links() {
        let mut facts = beside(2);
        let absence = |facts: &Facts| check(facts).absent[0].1;
        facts.others[1].availability = Availability::Unavailable;
        assert_eq!(absence(&facts), Absence::Unavailable);
        facts.others[0].unlinked = vec![1];
        assert_eq!(absence(&facts), Absence::Unlinked);
        facts.others[1].age = FRESH;
        assert_eq!(absence(&facts), Absence::Unreachable);
        facts.others[1].is_stalled = true;
        assert_eq!(absence(&facts), Absence::Stalled);
    }

    #[test]
    fn the_outcome_is_as_old_as_its_oldest_statement_or_link() {
        let mut facts = beside(2);
        assert_eq!(check(&facts).age, SECOND);
        facts.others[1].links_age = 6 * SECOND;
        assert_eq!(check(&facts).age, 6 * SECOND);
    }

    #[test]
    fn a_voter_out_of_reach_counts_beside_those_that_know_it_to_be_sound() {
        let mut facts = beside(2);
        facts.others[1].availability = Availability::Unavailable;
        facts.others[0].sound = vec![1];
        assert_eq!(check(&facts).outcome, Outcome::Needed, "its own statement is newer");
        facts.others[1].age = FRESH;
        assert_eq!(check(&facts).outcome, Outcome::Spare);
        facts.others[0].sound.clear();
        assert_eq!(check(&facts).outcome, Outcome::Needed);
    }

    #[test]
    fn the_voter_with_the_most_broken_links_does_not_count() {
        let mut facts = beside(4);
        facts.others[0].unlinked = vec![1, 2];
        let Check { outcome, absent, .. } = check(&facts);
        assert_eq!((outcome, absent), (Outcome::Spare, vec![("0".to_owned(), Absence::Unlinked)]));
        facts.others[3].unlinked = vec![2];
        assert_eq!(check(&facts).outcome, Outcome::Needed);
    }
}
