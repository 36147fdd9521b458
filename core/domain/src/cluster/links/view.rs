//! The URLs that a member dials, and the processes that it accepts there.
//!
//! A copy of a data directory has the same member id as the original, so an id alone does not prove
//! that a process is a member. The rules therefore also compare URLs. Two URLs are the same *place*
//! if they have the same host and port. A *link* is a connection to another member.
//!
//! A member has several kinds of URLs:
//!
//! * Its *listed* URLs are those in the replicated member list.
//! * Its *configured* URLs are those that the settings of a process give for it. Each process
//!   reports them as part of its [`MemberList`].
//! * Its *claimed* URLs are those that a caller with its id has sent, and are not verified.
//! * *Former* URLs are stored URLs that may lead to the cluster from which this directory was
//!   copied.

use std::collections::BTreeMap;

use super::former::FormerUrls;
use super::list::{Entry, MemberList};
use crate::cluster::member::{is_among, is_same_place, shares_place};

/// What a process reports about itself in a handshake.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Process {
    pub id: u64,
    /// A random number that is drawn at each start.
    pub boot: u64,
    /// The process's own peer URLs, according to its settings.
    pub advertised: Vec<String>,
    /// Whether the process has the same peer URLs in its settings as at its previous start.
    pub keeps_urls: bool,
    /// The term and the index of the newest entry of its log.
    pub log_end: (u64, u64),
    /// The process's member list.
    pub list: MemberList,
}

/// What a process that has called this member says about itself. It is not verified.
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
    #[error(
        "its member list or its log does not match this member's, so it may belong to a cluster of \
         copies; if members have moved, list them at their current URLs in METASTORE_INITIAL_CLUSTER"
    )]
    OtherCluster,
    #[error("its peer URLs have not changed, so the member list is left as an operator has set it")]
    NotMoved,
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

/// All the facts from which a member decides whom to dial and whom to accept.
#[derive(Debug, Clone)]
pub struct View {
    /// This member's own process.
    pub own: Process,
    pub former: FormerUrls,
    /// The member lists reported by the members to which this member has a working link.
    pub others: Vec<MemberList>,
    /// The claim of the latest caller with each member id. A member without a leader also keeps the
    /// claims of unknown ids, because those members may have joined while it was absent.
    pub claims: BTreeMap<u64, Claim>,
}

impl View {
    /// The other members, each with its URLs in the order in which they are tried.
    pub fn urls_to_dial(&self) -> BTreeMap<u64, Vec<String>> {
        let unknown = self.claims.iter().map(|(id, claim)| (*id, self.urls_of_unknown(*id, claim)));
        let known = self.own.list.members.iter().map(|(id, it)| (*id, self.urls_of_known(*id, it)));
        // For an id that occurs in both, the URLs in `known` replace those in `unknown`.
        unknown.chain(known).filter(|(id, _)| *id != self.own.id).collect()
    }

    /// The URLs to dial for a caller that is not in this member's list. A newer list takes
    /// precedence over the claim, because the member may be listed at a different URL, such as a
    /// proxy's.
    fn urls_of_unknown(&self, id: u64, claim: &Claim) -> Vec<String> {
        let listed = self.newer_lists().map(|it| it.urls_of(id)).find(|urls| !urls.is_empty());
        listed.unwrap_or(&claim.urls).to_vec()
    }

    /// The URLs to dial for a listed member: its listed URLs except the former ones, then its
    /// configured URLs, and then the URLs that it has claimed.
    fn urls_of_known(&self, id: u64, entry: &Entry) -> Vec<String> {
        let listed = self.listed_urls(id);
        // A claim cannot add a new address. It can only enable a former URL, or change the scheme
        // of a known address to https.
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

    /// The other members' lists that reflect more log entries than this member's, for example
    /// because this member has been absent.
    fn newer_lists(&self) -> impl Iterator<Item = &MemberList> {
        self.others.iter().filter(|it| it.index > self.own.list.index)
    }

    /// The URLs of the member `id` in this member's list, and in all newer lists.
    fn listed_urls(&self, id: u64) -> Vec<String> {
        let lists = [&self.own.list].into_iter().chain(self.newer_lists());
        lists.flat_map(|it| it.urls_of(id).to_vec()).collect()
    }

    /// Whether the process `found`, which has responded at `url`, counts as its member.
    pub fn check_reached(&self, url: &str, found: &Process) -> Result<(), Refusal> {
        let is_caller = self.is_caller(found);
        let Some(entry) = self.own.list.members.get(&found.id) else {
            return if is_caller {
                self.check_new_member(url, found)
            } else {
                Err(Refusal::NotTheCaller)
            };
        };
        // A former URL may lead to the original cluster. Unless this member's settings contain the
        // URL, the process there must show that it wants this member, by calling first.
        let must_call_first = self.former.contains(url) && !is_among(url, &entry.configured);
        if must_call_first && !is_caller {
            return Err(Refusal::NotTheCaller);
        }
        // If `found` does not know that its member has moved, it may run on the old data directory,
        // while a copy of that directory serves at the new URL. `found` is then accepted only at a
        // listed URL. Otherwise stale settings would let the two directories vote in turn.
        let may_be_replaced = self.has_missed_move(found) && !is_among(url, &entry.listed);
        if may_be_replaced { Err(Refusal::MissedMove) } else { Ok(()) }
    }

    /// Whether `found` is the process that has most recently called with its member id.
    fn is_caller(&self, found: &Process) -> bool {
        self.claims.get(&found.id).is_some_and(|claim| claim.boot == found.boot)
    }

    /// Whether `found` lists itself at different URLs than this member does, although its list is
    /// not newer.
    fn has_missed_move(&self, found: &Process) -> bool {
        let urls_in_its_list = found.list.urls_of(found.id);
        !urls_in_its_list.is_empty()
            && !are_same_places(urls_in_its_list, self.own.list.urls_of(found.id))
            && found.list.index <= self.own.list.index
    }

    /// Checks a process whose id is not in this member's list. It is accepted as a member that
    /// joined during this member's absence if its own list shows it at `url`, and agrees with this
    /// member about the URLs of the others. A copy at a new URL satisfies neither condition.
    fn check_new_member(&self, url: &str, found: &Process) -> Result<(), Refusal> {
        let is_listed = is_among(url, found.list.urls_of(found.id));
        let mut own_entries = self.own.list.members.iter();
        if is_listed && own_entries.all(|(id, entry)| self.agrees_on_member(found, *id, entry)) {
            Ok(())
        } else {
            Err(Refusal::OtherCluster)
        }
    }

    /// Whether `found` lists the member `id` at a URL that this member knows for it.
    fn agrees_on_member(&self, found: &Process, id: u64, own_entry: &Entry) -> bool {
        let is_this_member = id == self.own.id;
        let Some(their_entry) = found.list.members.get(&id) else {
            // Another member may have been removed since, but this member must still be listed.
            return !is_this_member;
        };
        let advertised: &[String] = if is_this_member { &self.own.advertised } else { &[] };
        let known = [&self.listed_urls(id), &own_entry.configured, advertised].concat();
        shares_place(&their_entry.listed, &known)
    }

    /// Whether this member, or a member that it is linked with, has a working link at a former URL.
    /// This directory then belongs to the cluster at the former URLs.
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

    /// Decides whether to propose the URLs that `found` claims as the new URLs of its member.
    ///
    /// The leader calls this while it has no link to that member, so the change can be committed
    /// only by the other members. Those that commit it have all earlier entries. No committed write
    /// is therefore lost, even if `found` is an outdated copy that lacks the write.
    ///
    /// `first_urls` are the URLs with which the cluster was bootstrapped, which settings often
    /// still contain. `acknowledged` is the last entry that the member has acknowledged to this
    /// leader.
    pub fn check_move(
        &self,
        found: &Process,
        first_urls: &[String],
        acknowledged: u64,
    ) -> Result<(), Refusal> {
        if !self.is_caller(found) {
            return Err(Refusal::NotTheCaller);
        }
        // If the settings of `found` are unchanged and it knows its listed URLs, an operator has
        // chosen those URLs.
        if found.keeps_urls && !self.has_missed_move(found) {
            return Err(Refusal::NotMoved);
        }
        let (_last_term, last_index) = found.log_end;
        if last_index < acknowledged {
            return Err(Refusal::Outdated);
        }
        // A member of this cluster cannot have a newer log than its leader.
        if found.log_end > self.own.log_end {
            return Err(Refusal::OtherCluster);
        }
        let mut links = self.others.iter().filter_map(|it| it.members.get(&found.id));
        // `linked_boot` identifies the process to which a link leads, and is 0 without a link.
        if links.any(|it| it.linked_boot != 0 && it.linked_boot != found.boot) {
            return Err(Refusal::StillRuns);
        }
        self.check_urls_of_others(found, first_urls)
    }

    /// Once admitted, `found` will trust the processes at the URLs in its own list and settings, so
    /// all those URLs must be known to belong to this cluster.
    fn check_urls_of_others(&self, found: &Process, first_urls: &[String]) -> Result<(), Refusal> {
        for (id, entry) in self.own.list.members.iter().filter(|(id, _)| **id != found.id) {
            let Some(their_entry) = found.list.members.get(id) else { continue };
            let known = [&entry.listed, &entry.configured, first_urls].concat();
            // An unknown URL in the settings of `found` is named, so that the operator can correct
            // it.
            if let Some(url) = their_entry.configured.iter().find(|url| !is_among(url, &known)) {
                return Err(Refusal::UnknownUrl(url.clone()));
            }
            // An unknown URL in its replicated list suggests that it belongs to another cluster.
            if !their_entry.listed.iter().all(|url| is_among(url, &known)) {
                return Err(Refusal::OtherCluster);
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
            own: Process { id: 1, boot: 1, advertised: urls(&["own"]), list, ..Process::default() },
            former: FormerUrls::Only(Vec::new()),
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
            list: list(9, &["old"]),
            ..Process::default()
        };
        let view = view("proxy", &["old"], &["old"]);
        assert_eq!(view.check_reached("proxy", &found), Ok(()));
        assert_eq!(view.check_reached("old", &found), Err(Refusal::MissedMove));
    }

    #[test]
    fn an_unknown_caller_must_be_listed_at_its_url_and_agree_on_the_others() {
        let mut view = view("b", &[], &[]);
        view.claims.insert(3, Claim { boot: 7, urls: urls(&["c"]) });
        assert_eq!(view.urls_to_dial()[&3], ["c"]);
        let mut found = Process { id: 3, boot: 7, list: list(99, &["b"]), ..Process::default() };
        found.list.members.insert(3, Entry { listed: urls(&["c"]), ..Entry::default() });
        assert_eq!(view.check_reached("c", &found), Ok(()));
        for id in 1..=3 {
            let mut copy = found.clone();
            copy.list.members.get_mut(&id).unwrap().listed = urls(&["elsewhere"]);
            assert_eq!(view.check_reached("c", &copy), Err(Refusal::OtherCluster), "{id}");
        }
        found.list.members.remove(&2);
        assert_eq!(view.check_reached("c", &found), Ok(()), "the member 2 was replaced");
    }

    #[test]
    fn only_a_member_with_new_settings_and_this_history_moves_and_only_if_it_has_stopped() {
        let found = Process { id: 2, boot: 7, list: list(9, &["old"]), ..Process::default() };
        let mut view = view("old", &[], &["new"]);
        view.others = vec![list(10, &["old"])];
        assert_eq!(view.check_move(&found, &[], 0), Ok(()));
        assert_eq!(view.check_move(&found, &[], 1), Err(Refusal::Outdated));
        let behind_proxy = Process { keeps_urls: true, ..found.clone() };
        assert_eq!(view.check_move(&behind_proxy, &[], 0), Err(Refusal::NotMoved));
        let ahead = Process { log_end: (1, 1), ..found.clone() };
        assert_eq!(view.check_move(&ahead, &[], 0), Err(Refusal::OtherCluster));
        view.others[0].members.get_mut(&2).unwrap().linked_boot = 6;
        assert_eq!(view.check_move(&found, &[], 0), Err(Refusal::StillRuns));
    }
}
