//! What a member does while disks hang. The members tell each other about their disks without
//! their consensus threads, so these rules also work while all of those are blocked.

/// What a voter has recently reported. This member reports to itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Report {
    /// A call to its disk has taken about an election timeout so far.
    pub waits_for_disk: bool,
    pub is_leader: bool,
    /// It has just applied entries. A member does not report this to itself.
    pub applies_entries: bool,
    /// It sends its clients away, or at least those that require a leader.
    pub refuses_keep_alives: bool,
    /// It has no acknowledged entry of a later term. 0: not known.
    pub synced_term: u64,
}

/// One element for each voter. `None`: it has not responded recently.
#[derive(Debug, Clone, Copy)]
pub struct Voters<'v>(pub &'v [Option<Report>]);

impl Voters<'_> {
    fn count(self, holds: impl Fn(&Report) -> bool) -> usize {
        self.0.iter().flatten().filter(|it| holds(it)).count()
    }

    fn majority(self) -> usize {
        self.0.len() / 2 + 1
    }

    /// Whether a majority with working disks has a leader. Only then does a member whose disk hangs
    /// send its clients away.
    pub fn can_serve(self) -> bool {
        self.count(|it| !it.waits_for_disk) >= self.majority()
            && self.count(|it| !it.waits_for_disk && it.is_leader) > 0
    }

    /// Whether a majority responds, but cannot serve because disks hang, and no other member gets
    /// new events. None would serve a watch or a keep-alive better then, so each keeps its own.
    pub fn are_stalled(self) -> bool {
        self.count(|_| true) >= self.majority()
            && self.count(|it| it.waits_for_disk) > 0
            && !self.can_serve()
            && self.count(|it| it.applies_entries) == 0
    }

    /// Whether no voter would renew a lease, so that none may run down.
    pub fn refuse_keep_alives(self) -> bool {
        self.count(|it| !it.refuses_keep_alives) == 0
    }

    /// Whether no leader after that of `term` had committed an entry when the voters were asked.
    /// That member may then renew leases, even if it has stepped down: a successor restarts all of
    /// them after its first commit.
    pub fn confirm(self, term: u64) -> bool {
        self.count(|it| (1..=term).contains(&it.synced_term)) >= self.majority()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `l` leads, `f` does not, a capital letter waits for its disk, and `-` does not respond.
    fn reports(letters: &str) -> Vec<Option<Report>> {
        let report = |letter: char| Report {
            waits_for_disk: letter.is_uppercase(),
            is_leader: letter.eq_ignore_ascii_case(&'l'),
            ..Report::default()
        };
        letters.chars().map(|letter| (letter != '-').then(|| report(letter))).collect()
    }

    #[test]
    fn clients_are_sent_away_only_to_a_working_majority_and_kept_while_none_works() {
        for (letters, can_serve, are_stalled) in [
            ("Flf", true, false),
            ("Llf", true, false),
            ("Lff", false, true),
            ("Fl-", false, true),
            ("FlF", false, true),
            ("LFF", false, true),
            ("L", false, true),
            ("L--", false, false),
            ("ff-", false, false),
            ("FFlff", true, false),
            ("FFl--", false, true),
        ] {
            let reports = reports(letters);
            let voters = Voters(&reports);
            assert_eq!(
                (voters.can_serve(), voters.are_stalled()),
                (can_serve, are_stalled),
                "{letters}"
            );
        }
    }

    #[test]
    fn a_leader_that_commits_with_an_unreachable_member_is_no_stall() {
        let mut reports = reports("Fl-");
        reports[1].as_mut().unwrap().applies_entries = true;
        assert!(!Voters(&reports).are_stalled());
    }

    #[test]
    fn a_majority_must_have_no_entry_of_a_later_term() {
        for (terms, is_confirmed) in [
            ([Some(5), Some(5), Some(6)], true),
            ([Some(5), Some(4), None], true),
            ([Some(5), Some(6), Some(6)], false),
            ([Some(5), Some(6), None], false),
            ([Some(5), Some(0), Some(0)], false),
        ] {
            let reports =
                terms.map(|it| it.map(|synced_term| Report { synced_term, ..Report::default() }));
            assert_eq!(Voters(&reports).confirm(5), is_confirmed, "{terms:?}");
        }
    }
}
