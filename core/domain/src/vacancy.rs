//! Decides whether a newly added voter may start while the cluster has no leader.
//!
//! A *vacancy* is a voter that is in the member list, but has never started. Normally a committed
//! entry binds its id to one data directory. If the cluster has no quorum without that voter, no
//! such entry can be committed, so the id must be given out without a record. Nothing then shows
//! whether an earlier directory had the same id, acknowledged entries, and was lost.
//!
//! That does no harm if the number of voters is even: any two majorities share two voters, and at
//! least one of the two still has its log. With an odd number, a write could be lost, so the new
//! member waits for a leader.
//!
//! This argument requires the newest list of voters, so the member that gives the id away checks
//! two conditions:
//!
//! * It has no unapplied entry that could change the list ([`Vacancy::is_contested_by`]).
//! * Its log is at least as new as the logs of half of the voters ([`Vacancy::is_confirmed`]).
//!   Every majority includes one of those voters, so as in an election, it lacks no committed
//!   entry.

use std::collections::BTreeMap;

use super::Command;
use super::cluster::admission::Applicant;
use super::cluster::member::Member;
use super::cluster::membership::MemberChange;

/// The one voter that has not started, among an even number of voters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Vacancy {
    pub id: u64,
    /// All voters, ascending.
    pub voters: Vec<u64>,
    /// The end of the log of the member that has found the vacancy.
    pub log_end: LogEnd,
}

/// The (term, index) of the newest entry of a log. The order of tuples is Raft's comparison of
/// logs: the greater one is more up to date.
pub type LogEnd = (u64, u64);

impl Vacancy {
    /// Finds the vacancy among `members`, which must be sorted by id.
    pub fn of<'m>(
        members: impl Iterator<Item = &'m Member> + Clone,
        log_end: LogEnd,
    ) -> Option<Self> {
        let voters = members.filter(|member| !member.is_learner);
        let mut unstarted = voters.clone().filter(|member| !member.has_started());
        let (Some(vacant), None) = (unstarted.next(), unstarted.next()) else { return None };
        let voters: Vec<_> = voters.map(|member| member.id).collect();
        voters.len().is_multiple_of(2).then_some(Self { id: vacant.id, voters, log_end })
    }

    /// Whether a command that is in the log, and not applied, may have ended the vacancy at other
    /// members.
    pub fn is_contested_by(&self, command: &Command) -> bool {
        match command {
            Command::PublishMember { id, .. } => *id == self.id,
            // Removing the vacant voter itself is harmless: any entries that it has lost then no
            // longer matter.
            Command::ChangeMember(MemberChange::Remove { id }) => {
                *id != self.id && self.voters.contains(id)
            }
            Command::ChangeMember(MemberChange::Add(member)) => !member.is_learner,
            Command::ChangeMember(MemberChange::Promote { .. }) => true,
            _ => false,
        }
    }

    /// Whether the applicant, a member that asks to join, is the vacant voter.
    pub fn is_for(&self, applicant: &Applicant, members: &[Member]) -> bool {
        applicant.announced(members).is_some_and(|member| member.id == self.id)
    }

    /// Whether the vacancy may be filled: half of the voters have a log that is not newer than this
    /// member's. `log_ends` contains, by member id, what the members have reported since the
    /// applicant asked to join.
    pub fn is_confirmed(&self, log_ends: &BTreeMap<u64, LogEnd>) -> bool {
        let confirms =
            |id: &&u64| **id != self.id && log_ends.get(id).is_some_and(|end| *end <= self.log_end);
        2 * self.voters.iter().filter(confirms).count() >= self.voters.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Voters with these names, and the ids 1, 2 and so on.
    fn vacancy(names: &[&str]) -> Option<Vacancy> {
        let member =
            |(id, name): (u64, &&str)| Member { id, name: (*name).to_owned(), ..Member::default() };
        Vacancy::of((1..).zip(names).map(member).collect::<Vec<_>>().iter(), (2, 10))
    }

    #[test]
    fn only_one_of_an_even_number_of_voters_may_forget() {
        assert_eq!(vacancy(&["a", ""]).map(|it| it.id), Some(2));
        assert_eq!(vacancy(&["a", "b", ""]), None);
        assert_eq!(vacancy(&["a", "b", "", ""]), None);
        assert_eq!(vacancy(&["a", "b"]), None);
    }

    #[test]
    fn half_of_the_voters_must_have_no_newer_log() {
        let four = vacancy(&["a", "b", "c", ""]).unwrap();
        assert!(four.is_confirmed(&[(1, (2, 10)), (3, (1, 12))].into()));
        assert!(!four.is_confirmed(&[(1, (2, 10)), (3, (2, 11))].into()));
        assert!(!four.is_confirmed(&[(1, (2, 10)), (4, (1, 1)), (9, (1, 1))].into()));
    }
}
