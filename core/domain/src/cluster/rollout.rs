//! When a pod that a rollout has deleted may stop.
//!
//! The StatefulSet controller deletes a pod whatever the state of the others. So the pod's preStop
//! hook waits, and the member keeps voting, until the other voters are a quorum.
//!
//! Only an *outdated* pod waits: a pod whose revision differs from that of its StatefulSet.

use std::time::Duration;

use super::stopping::{Availability, FRESH, LEADERLESS_MAX, Voter, absent_voters, are_quorum};

/// If the sidecar has not read the StatefulSet within this time, the pod stops without waiting.
const UNKNOWN_MAX: Duration = Duration::from_secs(10);

/// What a stopping member knows.
#[derive(Debug, Clone, Default)]
pub struct Facts {
    /// The time since the preStop hook began.
    pub elapsed: Duration,
    /// The longest time that the hook may wait.
    pub limit: Duration,
    /// Whether the pod has been outdated at any time since the hook began. It is `None` until the
    /// StatefulSet has been read.
    pub is_outdated: Option<bool>,
    /// The pod is scaled away, or the StatefulSet is deleted.
    pub is_scaled_away: bool,
    pub is_voter: bool,
    pub leaderless_for: Duration,
    pub others: Vec<Voter>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    Stop,
    /// The limit has passed, and the quorum still needs the member.
    TimedOut,
    WaitForStatefulSet,
    WaitForLeader,
    /// The names of the voters that do not count towards the quorum.
    WaitForVoters(Vec<String>),
}

pub fn decide(facts: &Facts) -> Decision {
    let Facts { elapsed, limit, leaderless_for, ref others, .. } = *facts;
    let never_waits = limit.is_zero() || !facts.is_voter || others.is_empty();
    if never_waits || facts.is_scaled_away || leaderless_for >= LEADERLESS_MAX {
        return Decision::Stop;
    }
    match facts.is_outdated {
        None if elapsed < UNKNOWN_MAX.min(limit) => return Decision::WaitForStatefulSet,
        None | Some(false) => return Decision::Stop,
        Some(true) => {}
    }

    let absent = absent_voters(others, |voter| is_available(voter, elapsed));
    // In a cluster of two voters, the other voter is never a quorum, so it only has to be
    // available.
    let can_spare = are_quorum(others.len(), absent.len()) || absent.is_empty();
    let has_leader = leaderless_for.is_zero();
    if can_spare && has_leader {
        Decision::Stop
    } else if elapsed >= limit {
        Decision::TimedOut
    } else if !has_leader {
        Decision::WaitForLeader
    } else {
        Decision::WaitForVoters(absent.into_iter().map(|(name, _)| name).collect())
    }
}

/// Whether `voter` counts towards the quorum. Its report must be younger than [`FRESH`], and must
/// have been made after the hook began, because its node may have died just before the
/// rollout.
fn is_available(voter: &Voter, elapsed: Duration) -> bool {
    if voter.age >= FRESH {
        return false;
    }
    let Some(reported_at) = elapsed.checked_sub(voter.age) else { return false };
    match voter.availability {
        Availability::Available => true,
        // If two pods wait, the one with the lower ordinal stays, so the other may count on it. But
        // the lower pod may still trust a report in which this member was available. That report
        // has expired once `FRESH` has passed since this hook began.
        Availability::Waiting => voter.has_lower_ordinal && reported_at >= FRESH,
        Availability::Unavailable => false,
    }
}

#[cfg(test)]
mod tests {
    use super::Availability::{Available, Unavailable, Waiting};
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// The pod with the highest ordinal, 20 s after its deletion.
    fn beside(others: &[Availability]) -> Facts {
        let voter = |(at, availability): (usize, &Availability)| Voter {
            id: at as u64,
            name: at.to_string(),
            availability: *availability,
            age: SECOND,
            has_lower_ordinal: true,
            ..Voter::default()
        };
        Facts {
            elapsed: 20 * SECOND,
            limit: 60 * SECOND,
            is_outdated: Some(true),
            is_voter: true,
            others: others.iter().enumerate().map(voter).collect(),
            ..Facts::default()
        }
    }

    fn waits_for(names: &[&str]) -> Decision {
        Decision::WaitForVoters(names.iter().map(|it| (*it).to_owned()).collect())
    }

    #[test]
    fn a_pod_stops_when_the_others_are_a_quorum() {
        for (others, expected) in [
            (&[][..], Decision::Stop),
            (&[Available], Decision::Stop),
            (&[Unavailable], waits_for(&["0"])),
            (&[Available, Available], Decision::Stop),
            (&[Unavailable, Available], waits_for(&["0"])),
            (&[Unavailable, Available, Available], waits_for(&["0"])),
            (&[Unavailable, Available, Available, Available], Decision::Stop),
            (&[Unavailable, Available, Unavailable, Available], waits_for(&["0", "2"])),
        ] {
            assert_eq!(decide(&beside(others)), expected, "{others:?}");
        }
    }

    #[test]
    fn only_an_outdated_voter_that_stays_a_member_waits() {
        let needed = || beside(&[Unavailable, Available]);
        for facts in [
            Facts { is_outdated: Some(false), ..needed() },
            Facts { is_outdated: None, ..needed() },
            Facts { is_scaled_away: true, ..needed() },
            Facts { is_voter: false, ..needed() },
            Facts { limit: Duration::ZERO, ..needed() },
            Facts { leaderless_for: LEADERLESS_MAX, ..needed() },
        ] {
            assert_eq!(decide(&facts), Decision::Stop, "{facts:?}");
        }
        let unread = Facts { is_outdated: None, elapsed: SECOND, ..needed() };
        assert_eq!(decide(&unread), Decision::WaitForStatefulSet);
        assert_eq!(decide(&Facts { leaderless_for: SECOND, ..needed() }), Decision::WaitForLeader);
        assert_eq!(decide(&Facts { elapsed: 60 * SECOND, ..needed() }), Decision::TimedOut);
    }

    #[test]
    fn a_voter_that_is_stalled_or_unlinked_delays_the_stop_until_the_limit() {
        let mut stalled = beside(&[Available, Available]);
        stalled.others[1].is_stalled = true;
        let mut unlinked = beside(&[Available, Available]);
        unlinked.others[0].unlinked = vec![1];
        for facts in [stalled, unlinked] {
            assert_eq!(decide(&facts), waits_for(&["1"]));
            assert_eq!(decide(&Facts { elapsed: facts.limit, ..facts }), Decision::TimedOut);
        }
    }

    #[test]
    fn an_old_statement_does_not_count() {
        let mut facts = beside(&[Available, Available]);
        facts.others[0].age = FRESH;
        assert_eq!(decide(&facts), waits_for(&["0"]));
        facts.elapsed = 2 * SECOND;
        facts.others[0].age = 3 * SECOND;
        assert_eq!(decide(&facts), waits_for(&["0"]));
    }

    #[test]
    fn of_two_waiting_pods_the_higher_one_stops() {
        let mut facts = beside(&[Waiting, Available]);
        assert_eq!(decide(&facts), Decision::Stop);
        assert_eq!(decide(&Facts { elapsed: FRESH, ..facts.clone() }), waits_for(&["0"]));
        facts.others[0].has_lower_ordinal = false;
        assert_eq!(decide(&facts), waits_for(&["0"]));
    }
}
