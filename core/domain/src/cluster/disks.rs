//! Decides how a member treats its clients and leases while disks hang. The members exchange
//! reports about their disks outside their consensus threads, so these rules also work while all
//! consensus threads are blocked.

/// The state that a voter has recently reported. This member also has a report of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Report {
    /// A call to the voter's disk has been pending for about an election timeout.
    pub waits_for_disk: bool,
    pub is_leader: bool,
    /// The voter has just applied entries. This is always false in a member's own report.
    pub applies_entries: bool,
    /// The voter refuses its clients, or at least the clients that require a leader.
    pub refuses_keep_alives: bool,
    /// The voter has acknowledged no entry of a later term than this. It is 0 if that is not known.
    pub synced_term: u64,
}

/// The report of each voter, or `None` for a voter that has not responded recently.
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

    /// Whether the whole cluster is stalled: a majority responds but cannot serve because disks
    /// hang, and no other member applies entries. No member would then serve a watch or a
    /// keep-alive stream better than another, so each member keeps its streams open.
    pub fn are_stalled(self) -> bool {
        self.count(|_| true) >= self.majority()
            && self.count(|it| it.waits_for_disk) > 0
            && !self.can_serve()
            && self.count(|it| it.applies_entries) == 0
    }

    /// Whether every responding voter refuses keep-alives. Clients then cannot renew their leases,
    /// so the leases must not count down.
    pub fn refuse_keep_alives(self) -> bool {
        self.count(|it| !it.refuses_keep_alives) == 0
    }

    /// Whether the reports prove that no leader of a term after `term` had committed an entry when
    /// the voters were asked. The leader of `term` may then renew leases even if it has stepped
    /// down, because a successor restarts every lease's countdown after its first commit.
    pub fn confirm(self, term: u64) -> bool {
        self.count(|it| (1..=term).contains(&it.synced_term)) >= self.majority()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds one report per letter: `l` is a leader, `f` is a follower, a capital letter waits for
    /// its disk, and `-` does not respond.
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
