//! The checks that the leader makes before it proposes a membership change, and the choice of the
//! member id for a new data directory.
//!
//! These rules use what only the leader knows: which members are connected, and how much of the log
//! they have. Rules that depend only on the member list are checked when the change is applied
//! (`membership.rs`). `domain/src/vacancy.rs` describes the one case in which a directory gets an
//! id without a committed change.
//!
//! An *incarnation* is a random number that identifies a data directory. A member is *announced* if
//! it was added to the member list but has not started yet.

use std::collections::{BTreeMap, BTreeSet};

use super::member::Member;
use super::membership::{MemberChange, VOTERS_MAX};

/// A learner may be promoted once it has this share of the committed entries, as in etcd.
const PROMOTION_TENTHS: u64 = 9;

/// The leader's knowledge of the members. It is valid only once the leader has applied the entries
/// of all earlier terms.
#[derive(Debug, Clone, Default)]
pub struct Roster {
    pub leader: u64,
    pub members: Vec<Member>,
    /// The other members that the leader can reach.
    pub connected: BTreeSet<u64>,
    /// The newest entry that each other member has.
    pub matched: BTreeMap<u64, u64>,
    /// The leader's commit index.
    pub commit: u64,
}

/// A process with an empty data directory that asks to become the member at its peer URLs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Applicant {
    /// The id to use if the applicant is added as a new member.
    pub id: u64,
    pub peer_urls: Vec<String>,
    pub incarnation: u64,
    /// Whether the applicant is a pod within its StatefulSet's replica count. If so, and no member
    /// has its URLs, the cluster grows.
    pub is_wanted: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    Add { id: u64, peer_urls: Vec<String>, is_learner: bool },
    Promote { id: u64 },
    Remove { id: u64 },
    Update { id: u64, peer_urls: Vec<String> },
    Join(Applicant),
}

/// What the leader does about a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Admitted {
    /// The member that the request is about.
    pub id: u64,
    /// The changes to propose, one after the other. The request is answered when the last one is
    /// applied.
    pub changes: Vec<MemberChange>,
    /// Whether an applicant is added with a new id. If so, the leader must first verify that the
    /// applicant responds at its URLs. The new id replaces any member at those URLs, so without
    /// that check any program could cause the removal of a member that is only restarting.
    pub adds_applicant: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    /// After the change no majority of the voters would be connected.
    Unhealthy,
    TooFewStarted,
    NotFound,
    LearnerBehind,
    /// A leader does not remove itself: it transfers the leadership, and the next leader is asked.
    RemovesLeader,
    /// No member has the URLs of the applicant.
    NotAnnounced,
    /// The member at this URL is joining, and new members join one at a time.
    Busy(String),
    TooManyVoters,
    /// The member with this name has the URLs of the applicant, and is connected.
    Alive(String),
}

/// The voters that the cluster would have after a change.
#[derive(Clone, Copy)]
enum Voters {
    Unchanged,
    /// A new member is added. It has not started, and is not connected.
    WithNewMember,
    WithPromoted(u64),
    Without(u64),
}

impl Roster {
    pub fn admit(&self, request: Request) -> Result<Admitted, Refusal> {
        let (id, changes) = match request {
            Request::Join(applicant) => return self.join(&applicant),
            // An earlier attempt has added it.
            Request::Add { id, .. } if self.member(id).is_some() => (id, Vec::new()),
            Request::Add { id, peer_urls, is_learner } => {
                self.check_addition(is_learner)?;
                let member = Member { id, peer_urls, is_learner, ..Member::default() };
                (id, vec![MemberChange::Add(member)])
            }
            Request::Promote { id } => {
                self.check_promotion(id)?;
                (id, vec![MemberChange::Promote { id }])
            }
            Request::Remove { id } => {
                self.check_removal(id)?;
                (id, vec![MemberChange::Remove { id }])
            }
            Request::Update { id, peer_urls } => (id, vec![MemberChange::Update { id, peer_urls }]),
        };
        Ok(Admitted { id, changes, adds_applicant: false })
    }

    fn check_addition(&self, is_learner: bool) -> Result<(), Refusal> {
        if !is_learner {
            self.check_started(Voters::WithNewMember)?;
        }
        // As in etcd, the new member counts as a voter that does not answer, also if it is a
        // learner. A cluster with a single voter skips this check.
        if self.voter_count(Voters::Unchanged) == 1 {
            Ok(())
        } else {
            self.check_connected(Voters::WithNewMember)
        }
    }

    fn check_promotion(&self, id: u64) -> Result<(), Refusal> {
        if !self.member(id).is_some_and(|member| member.is_learner) {
            // The change is refused when it is applied, with the reason.
            return Ok(());
        }
        let matched = self.matched.get(&id).copied().unwrap_or_default();
        if matched.saturating_mul(10) < self.commit.saturating_mul(PROMOTION_TENTHS) {
            return Err(Refusal::LearnerBehind);
        }
        self.check_connected(Voters::WithPromoted(id))
    }

    fn check_removal(&self, id: u64) -> Result<(), Refusal> {
        let member = self.member(id).ok_or(Refusal::NotFound)?;
        if !member.is_learner {
            let voters_after = if member.has_started() {
                Voters::Without(id)
            } else {
                // Removing a voter that has not started requires that the present voters pass the
                // check. It is not enough that the remaining voters would.
                Voters::Unchanged
            };
            self.check_started(voters_after)?;
            self.check_connected(Voters::Without(id))?;
        }
        if id == self.leader { Err(Refusal::RemovesLeader) } else { Ok(()) }
    }

    /// Admits an applicant. If the member at its URLs is only announced, the applicant gets that
    /// member's id. If that member had another directory, the applicant gets a new id, because the
    /// old id may have acknowledged entries. The leader removes the old member later
    /// (`replica/step/ticks.rs`).
    fn join(&self, applicant: &Applicant) -> Result<Admitted, Refusal> {
        // If the cluster has no quorum without an announced voter, a directory can get that id
        // without a committed change (`vacancy.rs`). The member then acknowledges entries while it
        // is still listed as announced, and its id must not be given out again.
        let is_unused = |it: &&Member| self.matched.get(&it.id).is_none_or(|matched| *matched == 0);
        let mut admitted = match applicant.announced(&self.members).filter(is_unused) {
            // The announced member is not bound to a directory yet, so `Take` binds it to this one.
            Some(Member { id, incarnation: 0, .. }) => {
                self.check_connected(Voters::Unchanged)?;
                let take = MemberChange::Take { id: *id, incarnation: applicant.incarnation };
                Admitted { id: *id, changes: vec![take], adds_applicant: false }
            }
            // An earlier request has already bound the id to this directory.
            Some(Member { id, .. }) => {
                Admitted { id: *id, changes: Vec::new(), adds_applicant: false }
            }
            None => {
                let add = MemberChange::Add(self.new_learner(applicant)?);
                Admitted { id: applicant.id, changes: vec![add], adds_applicant: true }
            }
        };
        // Other learners at the applicant's URLs are removed last. So if only some of the changes
        // are applied, a member is still listed at those URLs when the applicant asks again.
        let is_replaced_learner =
            |it: &&Member| it.id != admitted.id && it.is_learner && it.is_at(&applicant.peer_urls);
        let replaced: Vec<_> =
            self.members.iter().filter(is_replaced_learner).map(|it| it.id).collect();
        admitted.changes.extend(replaced.into_iter().map(|id| MemberChange::Remove { id }));
        Ok(admitted)
    }

    /// Builds the learner to add for the applicant. The learner either grows the cluster, or
    /// replaces the unreachable member at the applicant's URLs.
    fn new_learner(&self, applicant: &Applicant) -> Result<Member, Refusal> {
        let Applicant { id, peer_urls, incarnation, is_wanted } = applicant.clone();
        let listed: Vec<_> = self.members.iter().filter(|it| it.is_at(&peer_urls)).collect();
        if listed.is_empty() {
            self.check_growth(is_wanted)?;
        }
        if let Some(alive) = listed.iter().find(|it| self.is_connected(it)) {
            return Err(Refusal::Alive(alive.name.clone()));
        }
        self.check_connected(Voters::Unchanged)?;
        // A *joining* learner is promoted automatically. A learner that was added with `etcdctl
        // member add --learner` is not, and neither is the member that replaces it.
        let replaces_only_manual_learners =
            !listed.is_empty() && listed.iter().all(|it| it.is_learner && !it.is_joining);
        let is_joining = !replaces_only_manual_learners;
        Ok(Member { id, peer_urls, is_learner: true, is_joining, incarnation, ..Member::default() })
    }

    /// Checks that the cluster may grow by one member. New members join one at a time, because the
    /// leader must send each a snapshot.
    fn check_growth(&self, is_wanted: bool) -> Result<(), Refusal> {
        if !is_wanted {
            return Err(Refusal::NotAnnounced);
        }
        match self.members.iter().find(|it| it.is_joining) {
            Some(joining) => Err(Refusal::Busy(joining.peer_urls.join(","))),
            None if self.voter_count(Voters::Unchanged) >= VOTERS_MAX => {
                Err(Refusal::TooManyVoters)
            }
            None => Ok(()),
        }
    }

    /// Checks that a majority of the voters would be connected after a change.
    fn check_connected(&self, after: Voters) -> Result<(), Refusal> {
        let connected = self.listed_voters(after).filter(|it| self.is_connected(it)).count();
        if connected > self.voter_count(after) / 2 { Ok(()) } else { Err(Refusal::Unhealthy) }
    }

    /// Checks, as etcd does, that a majority of the voters would have started after a change. A
    /// second voter may always join the first one.
    fn check_started(&self, after: Voters) -> Result<(), Refusal> {
        let started = self.listed_voters(after).filter(|it| it.has_started()).count();
        let voters = self.voter_count(after);
        let is_second = started == 1 && voters == 2;
        if started > voters / 2 || is_second { Ok(()) } else { Err(Refusal::TooFewStarted) }
    }

    /// The current members that would vote after a change.
    fn listed_voters(&self, after: Voters) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(move |member| match after {
            Voters::Unchanged | Voters::WithNewMember => !member.is_learner,
            Voters::WithPromoted(id) => !member.is_learner || member.id == id,
            Voters::Without(id) => !member.is_learner && member.id != id,
        })
    }

    fn voter_count(&self, after: Voters) -> usize {
        let listed = self.listed_voters(after).count();
        if matches!(after, Voters::WithNewMember) { listed + 1 } else { listed }
    }

    fn is_connected(&self, member: &Member) -> bool {
        member.id == self.leader || self.connected.contains(&member.id)
    }

    fn member(&self, id: u64) -> Option<&Member> {
        self.members.iter().find(|member| member.id == id)
    }
}

impl Applicant {
    /// Finds the member at the applicant's URLs that has not started, and is bound either to the
    /// applicant's directory or to no directory (incarnation 0).
    pub fn announced<'m>(&self, members: &'m [Member]) -> Option<&'m Member> {
        let bound_to = |incarnation| {
            members.iter().find(|member| {
                member.is_at(&self.peer_urls)
                    && !member.has_started()
                    && member.incarnation == incarnation
            })
        };
        bound_to(self.incarnation).or_else(|| bound_to(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(id: u64) -> Vec<String> {
        vec![format!("http://{id}")]
    }

    /// Member 1 leads the voters 1 to 3, and reaches the members in `connected`.
    fn three(connected: &[u64]) -> Roster {
        let member =
            |id| Member { id, name: format!("m{id}"), peer_urls: url(id), ..Member::default() };
        let members = [1, 2, 3].map(member).into();
        let connected = connected.iter().copied().collect();
        Roster { leader: 1, members, connected, ..Roster::default() }
    }

    fn join(at: u64) -> Request {
        Request::Join(Applicant { id: 9, peer_urls: url(at), incarnation: 7, is_wanted: false })
    }

    #[test]
    fn a_change_must_leave_a_connected_majority() {
        let add = Request::Add { id: 4, peer_urls: url(4), is_learner: true };
        assert!(three(&[2, 3]).admit(add.clone()).is_ok());
        assert_eq!(three(&[2]).admit(add), Err(Refusal::Unhealthy));
        assert!(three(&[2]).admit(Request::Remove { id: 3 }).is_ok());
        assert_eq!(three(&[2]).admit(Request::Remove { id: 2 }), Err(Refusal::Unhealthy));
        assert_eq!(three(&[2, 3]).admit(Request::Remove { id: 1 }), Err(Refusal::RemovesLeader));
    }

    #[test]
    fn a_directory_never_gets_the_id_of_a_member_that_has_started() {
        let admitted = three(&[2]).admit(join(3)).unwrap();
        assert_eq!((admitted.id, admitted.adds_applicant), (9, true));
        assert_eq!(three(&[2, 3]).admit(join(3)), Err(Refusal::Alive("m3".to_owned())));
        assert_eq!(three(&[]).admit(join(3)), Err(Refusal::Unhealthy));
        assert_eq!(three(&[2]).admit(join(4)), Err(Refusal::NotAnnounced));
    }

    #[test]
    fn an_announced_member_is_bound_to_the_first_directory_that_asks() {
        let mut roster = three(&[2, 3]);
        roster.members.push(Member { id: 4, peer_urls: url(4), ..Member::default() });
        let changes = roster.admit(join(4)).unwrap().changes;
        assert_eq!(changes, [MemberChange::Take { id: 4, incarnation: 7 }]);
        roster.members[3].incarnation = 8;
        assert_eq!(roster.admit(join(4)).unwrap().id, 9);
    }
}
