//! When a pod that a rollout has deleted may stop.
//!
//! The StatefulSet controller deletes a pod whatever the state of the others. So the pod's preStop
//! hook waits, and the member keeps voting, until the other voters are a quorum.

use std::time::Duration;

/// Members ask each other for their state every 2 s.
const FRESH: Duration = Duration::from_secs(5);
/// The time that the sidecar has to read the StatefulSet.
const UNKNOWN_MAX: Duration = Duration::from_secs(10);
/// Longer than an election. After it there is no quorum to protect, and the new template may be the
/// repair.
const LEADERLESS_MAX: Duration = Duration::from_secs(10);

/// What a member tells the others about its vote.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Availability {
    Available,
    /// It starts, stops, lags or has no leader.
    #[default]
    Unavailable,
    /// It is deleted, and votes until the quorum can spare it.
    Waiting,
}

/// Another voter.
#[derive(Debug, Clone)]
pub struct Voter {
    pub name: String,
    pub availability: Availability,
    /// The age of that statement.
    pub age: Duration,
    /// Of two pods that wait, the one with the lower ordinal stays.
    pub has_lower_ordinal: bool,
}

/// What a stopping member knows.
#[derive(Debug, Clone, Default)]
pub struct Facts {
    /// Since the hook began.
    pub elapsed: Duration,
    pub limit: Duration,
    /// Whether the pod has been outdated since then; `None`: the StatefulSet is not read yet.
    pub is_outdated: Option<bool>,
    /// Or the StatefulSet is deleted.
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
    /// The names of the voters that do not count.
    WaitForVoters(Vec<String>),
}

pub fn decide(facts: &Facts) -> Decision {
    let Facts { elapsed, limit, leaderless_for, ref others, .. } = *facts;
    let is_irrelevant = limit.is_zero() || !facts.is_voter || others.is_empty();
    if is_irrelevant || facts.is_scaled_away || leaderless_for >= LEADERLESS_MAX {
        return Decision::Stop;
    }
    match facts.is_outdated {
        None if elapsed < UNKNOWN_MAX.min(limit) => return Decision::WaitForStatefulSet,
        None | Some(false) => return Decision::Stop,
        Some(true) => {}
    }
    let absent: Vec<_> = others.iter().filter(|it| !it.counts(elapsed)).collect();
    let (left, voters) = (others.len() - absent.len(), others.len() + 1);
    // Two voters can never spare one, so it is enough that the other one is there.
    let can_spare = 2 * left > voters || absent.is_empty();
    match (can_spare, leaderless_for.is_zero()) {
        (true, true) => Decision::Stop,
        _ if elapsed >= limit => Decision::TimedOut,
        (_, false) => Decision::WaitForLeader,
        (false, true) => Decision::WaitForVoters(absent.iter().map(|it| it.name.clone()).collect()),
    }
}

impl Voter {
    /// A member whose node died just before the rollout has said nothing since the hook began.
    fn counts(&self, elapsed: Duration) -> bool {
        let Some(said_at) = elapsed.checked_sub(self.age).filter(|_| self.age < FRESH) else {
            return false;
        };
        match self.availability {
            Availability::Available => true,
            // By then it no longer counts on this member.
            Availability::Waiting => self.has_lower_ordinal && said_at >= FRESH,
            Availability::Unavailable => false,
        }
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
            name: at.to_string(),
            availability: *availability,
            age: SECOND,
            has_lower_ordinal: true,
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
    fn an_old_statement_does_not_count() {
        let mut facts = beside(&[Available, Available]);
        facts.others[0].age = FRESH;
        assert_eq!(decide(&facts), waits_for(&["0"]));
        (facts.elapsed, facts.others[0].age) = (2 * SECOND, 3 * SECOND);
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
