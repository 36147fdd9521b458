//! The stored peer URLs that may lead to the cluster from which a directory was copied.

use super::list::MemberList;
use crate::cluster::member::{is_among, shares_place};

/// A member dials a former URL only if its settings contain it, or a caller claims it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum FormerUrls {
    /// Every stored URL. The member list is not known until the log is replayed.
    #[default]
    All,
    Listed(Vec<String>),
}

impl FormerUrls {
    pub fn contains(&self, url: &str) -> bool {
        match self {
            Self::All => true,
            Self::Listed(urls) => is_among(url, urls),
        }
    }
}

/// What a start knows about the place of its directory.
#[derive(Debug, Clone, Copy)]
pub struct Start<'s> {
    pub id: u64,
    /// The stored member list. It is empty if it has not been read.
    pub list: &'s MemberList,
    /// The peer URLs of the settings.
    pub advertised: &'s [String],
    /// The URLs under which the member list may expect this process, as after `member update`.
    pub aliases: &'s [String],
    /// The URLs with which the cluster was bootstrapped. Empty for a member that has joined.
    pub first_urls: &'s [String],
    pub is_pod: bool,
    /// The two values that earlier starts have stored.
    pub last_advertised: &'s [String],
    pub last_former_urls: &'s [String],
}

/// The former URLs of this start. They include the directory's own, by which a later start
/// recognizes that it is back.
pub fn former_urls(start: &Start<'_>) -> FormerUrls {
    let Start { id, list, advertised, last_former_urls, .. } = *start;
    // A pod's settings follow its StatefulSet, and it may have joined a cluster of copies.
    let has_known_url = shares_place(start.last_advertised, advertised)
        || (!start.is_pod
            && (shares_place(start.aliases, list.urls_of(id)) || names_own_cluster(start)));
    if !has_known_url && list.members.is_empty() {
        return FormerUrls::All;
    }
    if !has_known_url {
        return FormerUrls::Listed(
            list.members.values().flat_map(|it| it.listed.clone()).collect(),
        );
    }

    // Earlier releases did not store the directory's own URL. But copies that have published their
    // URLs have another member to dial.
    let mut others = list.members.iter().filter(|(other, _)| **other != id);
    let has_member_to_dial = others
        .any(|(_, it)| !it.configured.is_empty() || !shares_place(&it.listed, last_former_urls));
    let is_back = shares_place(advertised, last_former_urls)
        || (!list.members.is_empty() && !has_member_to_dial);
    FormerUrls::Listed(if is_back { Vec::new() } else { last_former_urls.to_vec() })
}

/// Whether the settings have this member at a first URL, or another member at a first or listed
/// one. The operator then means the cluster that is there.
fn names_own_cluster(start: &Start<'_>) -> bool {
    let mut others = start.list.members.iter().filter(|(id, _)| **id != start.id);
    shares_place(start.advertised, start.first_urls)
        || others.any(|(_, entry)| {
            shares_place(&entry.configured, &entry.listed)
                || shares_place(&entry.configured, start.first_urls)
        })
}
