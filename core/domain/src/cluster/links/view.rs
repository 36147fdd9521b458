//! The URLs that a member dials, and the processes that it accepts there.

use std::collections::BTreeMap;

use super::former::FormerUrls;
use super::list::{Entry, MemberList};
use crate::cluster::member::{is_among, is_same_place, shares_place};

/// How a process introduces itself.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Process {
    pub id: u64,
    /// Random at each start.
    pub boot: u64,
    pub advertised: Vec<String>,
    /// The newest entry of its log.
    pub last_index: u64,
    /// Empty at earlier releases.
    pub list: MemberList,
}

/// What a caller has said about itself in its handshake.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Claim {
    pub boot: u64,
    pub urls: Vec<String>,
}

/// Why a process does not count as the member whose id it has.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("the process that responds at this URL is not the one that has called")]
    NotTheCaller,
    #[error(
        "the process at this URL has missed a change of its member's peer URLs, so it may be an \
         outdated data directory; a majority of the other members must admit it"
    )]
    MissedMove,
    #[error("the caller's member list does not contain this member's peer URL")]
    OtherCluster,
    #[error("its log lacks entries that the member has acknowledged, so it is an outdated copy")]
    Outdated,
    #[error("another member is connected to another process with this member's id")]
    StillRuns,
    #[error(
        "its METASTORE_INITIAL_CLUSTER contains {0}, which may lead to a copy; list the other \
         members at their current URLs there"
    )]
    UnknownUrl(String),
}

/// Everything that a member decides its links by.
#[derive(Debug, Clone)]
pub struct View {
    pub own: Process,
    pub former: FormerUrls,
    /// The lists of the members with which it has a working link.
    pub others: Vec<MemberList>,
    /// The latest caller with each id. A member without a leader also keeps callers that it does
    /// not know, because they may have joined while it was absent.
    pub claims: BTreeMap<u64, Claim>,
}

impl View {
    /// The other members, each with its URLs in the order in which they are tried.
    pub fn urls_to_dial(&self) -> BTreeMap<u64, Vec<String>> {
        let unknown = self.claims.iter().map(|(id, claim)| (*id, claim.urls.clone()));
        let known = self.own.list.members.iter().map(|(id, it)| (*id, self.urls_of(*id, it)));
        unknown.chain(known).filter(|(id, _)| *id != self.own.id).collect()
    }

    fn urls_of(&self, id: u64, entry: &Entry) -> Vec<String> {
        let listed = self.listed_urls(id);
        // A claim adds no address. It may select a former URL, or change the scheme to https.
        let claimed = self.claims.get(&id).into_iter().flat_map(|it| &it.urls);
        let claimed = claimed.filter(|it| is_among(it, &listed) || is_among(it, &entry.configured));
        let current = listed.iter().filter(|url| !self.former.contains(url));
        let mut urls: Vec<String> = Vec::new();
        for url in current.chain(&entry.configured).chain(claimed) {
            // A stale setting must not make plain text the fallback of TLS.
            let has_tls = |it: &String| it.starts_with("https:") && is_same_place(it, url);
            if !urls.contains(url) && !urls.iter().any(has_tls) {
                urls.push(url.clone());
            }
        }
        urls
    }

    /// A member that has been absent also uses the newer lists of the members that it has found.
    fn listed_urls(&self, id: u64) -> Vec<String> {
        let newer = self.others.iter().filter(|it| it.index > self.own.list.index);
        [&self.own.list].into_iter().chain(newer).flat_map(|it| it.urls_of(id).to_vec()).collect()
    }

    /// Whether the process `found`, which has responded at `url`, counts as its member.
    pub fn check_reached(&self, url: &str, found: &Process) -> Result<(), Refusal> {
        let is_caller = self.claims.get(&found.id).is_some_and(|it| it.boot == found.boot);
        let Some(entry) = self.own.list.members.get(&found.id) else {
            return if is_caller {
                self.check_lists_own(found)
            } else {
                Err(Refusal::NotTheCaller)
            };
        };
        if self.former.contains(url) && !is_among(url, &entry.configured) && !is_caller {
            return Err(Refusal::NotTheCaller);
        }
        // A copy may have taken its place. Stale settings would otherwise let both vote in turn.
        let known = found.list.urls_of(found.id);
        let is_as_listed = |urls: &[String]| are_same_places(urls, &entry.listed);
        let has_missed_move =
            !known.is_empty() && !is_as_listed(known) && found.list.index <= self.own.list.index;
        let has_followed = is_as_listed(&found.advertised)
            || is_among(url, &entry.listed) && !is_among(url, known);
        if has_missed_move && !has_followed { Err(Refusal::MissedMove) } else { Ok(()) }
    }

    /// A new member of a cluster of copies lists only copies.
    fn check_lists_own(&self, found: &Process) -> Result<(), Refusal> {
        let expected = found.list.urls_of(self.own.id);
        let is_listed = found.list.members.is_empty()
            || shares_place(expected, &self.own.advertised)
            || shares_place(expected, self.own.list.urls_of(self.own.id));
        if is_listed { Ok(()) } else { Err(Refusal::OtherCluster) }
    }

    /// Whether a link works at a former URL, from this member or from one that it works with. The
    /// directory then belongs to the cluster that is there.
    pub fn has_link_at_former_url(&self) -> bool {
        let entries = self.others.iter().chain([&self.own.list]).flat_map(|it| it.members.values());
        let mut urls = entries.map(|it| &it.linked_url);
        urls.any(|url| !url.is_empty() && self.former.contains(url))
    }

    /// Whether another member has reached this process at `url`.
    pub fn is_reached_at(&self, url: &str) -> bool {
        let mut links = self.others.iter().filter_map(|it| it.members.get(&self.own.id));
        links.any(|it| it.linked_boot == self.own.boot && it.linked_url == url)
    }

    /// On the leader, which reaches no process of this member: whether to propose the URLs that
    /// `found` has claimed. Without a link, the member cannot take part in the commit. So a
    /// majority of the others then has every write that the member has acknowledged.
    ///
    /// `first_urls` are those of the cluster's first members, which settings often still contain.
    /// `acknowledged` is the last entry that the member has confirmed to this leader.
    pub fn check_move(
        &self,
        found: &Process,
        first_urls: &[String],
        acknowledged: u64,
    ) -> Result<(), Refusal> {
        if self.claims.get(&found.id).is_none_or(|it| it.boot != found.boot) {
            return Err(Refusal::NotTheCaller);
        }
        if found.last_index < acknowledged {
            return Err(Refusal::Outdated);
        }
        let mut links = self.others.iter().filter_map(|it| it.members.get(&found.id));
        if links.any(|it| ![0, found.boot].contains(&it.linked_boot)) {
            return Err(Refusal::StillRuns);
        }
        // Once it is the member, its settings vouch for other processes.
        for (id, entry) in self.own.list.members.iter().filter(|(id, _)| **id != found.id) {
            let known = [&entry.listed, &entry.configured, first_urls].concat();
            let mut configured =
                found.list.members.get(id).into_iter().flat_map(|it| &it.configured);
            if let Some(url) = configured.find(|url| !is_among(url, &known)) {
                return Err(Refusal::UnknownUrl(url.clone()));
            }
        }
        Ok(())
    }
}

fn are_same_places(one: &[String], other: &[String]) -> bool {
    one.iter().all(|url| is_among(url, other)) && other.iter().all(|url| is_among(url, one))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn urls(texts: &[&str]) -> Vec<String> {
        texts.iter().map(|it| (*it).to_owned()).collect()
    }

    /// The list of the members 1 and 2.
    fn list(index: u64, second: &[&str]) -> MemberList {
        let entry = |texts| Entry { listed: urls(texts), ..Entry::default() };
        MemberList { index, members: [(1, entry(&["own"])), (2, entry(second))].into() }
    }

    fn view(listed: &str, configured: &[&str], claimed: &[&str]) -> View {
        let mut list = list(10, &[listed]);
        list.members.get_mut(&2).unwrap().configured = urls(configured);
        View {
            own: Process { id: 1, boot: 1, advertised: urls(&["own"]), last_index: 0, list },
            former: FormerUrls::Listed(Vec::new()),
            others: Vec::new(),
            claims: [(2, Claim { boot: 7, urls: urls(claimed) })].into(),
        }
    }

    #[test]
    fn a_claim_changes_the_scheme_but_not_the_address_and_never_to_plain_text() {
        let dialled = |listed, configured, claimed| {
            view(listed, configured, claimed).urls_to_dial().remove(&2).unwrap()
        };
        assert_eq!(dialled("http://b:1", &[], &["http://c:1"]), ["http://b:1"]);
        assert_eq!(dialled("http://b:1", &[], &["https://b:1"]), ["http://b:1", "https://b:1"]);
        assert_eq!(dialled("https://b:1", &["http://b:1"], &["http://b:1"]), ["https://b:1"]);
    }

    #[test]
    fn only_a_newer_list_of_another_member_adds_a_url() {
        let mut view = view("old", &[], &[]);
        view.others = vec![list(9, &["older"]), list(11, &["new"])];
        assert_eq!(view.urls_to_dial()[&2], ["old", "new"]);
    }

    #[test]
    fn a_member_that_was_updated_while_stopped_is_accepted_at_its_new_url() {
        let found = Process {
            id: 2,
            boot: 7,
            advertised: urls(&["old"]),
            last_index: 0,
            list: list(9, &["old"]),
        };
        let view = view("proxy", &["old"], &["old"]);
        assert_eq!(view.check_reached("proxy", &found), Ok(()));
        assert_eq!(view.check_reached("old", &found), Err(Refusal::MissedMove));
    }

    #[test]
    fn an_unknown_caller_must_list_this_member_at_its_url() {
        let mut view = view("b", &[], &[]);
        view.claims.insert(3, Claim { boot: 7, urls: urls(&["c"]) });
        assert_eq!(view.urls_to_dial()[&3], ["c"]);
        let mut found = Process {
            id: 3,
            boot: 7,
            advertised: urls(&["c"]),
            last_index: 0,
            list: list(99, &["b"]),
        };
        assert_eq!(view.check_reached("c", &found), Ok(()));
        found.list.members.get_mut(&1).unwrap().listed = urls(&["copy"]);
        assert_eq!(view.check_reached("c", &found), Err(Refusal::OtherCluster));
    }

    #[test]
    fn a_member_does_not_move_while_a_follower_reaches_its_old_process() {
        let found = Process { id: 2, boot: 7, ..Process::default() };
        let mut view = view("old", &[], &["new"]);
        view.others = vec![list(10, &["old"])];
        assert_eq!(view.check_move(&found, &[], 0), Ok(()));
        view.others[0].members.get_mut(&2).unwrap().linked_boot = 6;
        assert_eq!(view.check_move(&found, &[], 0), Err(Refusal::StillRuns));
    }
}
