//! Keeps a copied data directory from dialing the cluster from which it was copied.
//!
//! If a directory starts with different peer URLs than at its last start, it may be a copy, and its
//! stored member list may describe the original cluster. All URLs in that list then become *former
//! URLs*, which the member does not dial on its own initiative.
//!
//! A member's *listed* URLs are those in the stored member list. Its *configured* URLs are those
//! that this process's settings give for it. URLs are compared by their *place*, which is the host
//! and the port.
//!
//! # Examples
//!
//! A cluster has members at `a`, `b` and `c`, and this directory belongs to the member at `a`.
//!
//! * **A restart.** The directory starts at `a` again. It has no former URLs, as before.
//! * **A move.** It starts on a host at `x`, and its settings still place another member at `b`.
//!   That shows that the operator means the same cluster, so there are no former URLs.
//! * **A copy.** It starts at `x`, and its settings place the others at `y` and `z`. The former
//!   URLs are `a`, `b` and `c`. They are stored, and also apply after a restart at `x`.
//! * **A move back.** It was taken for a copy at `x`, and starts at `a` again before `x` has been
//!   recorded as its URL. Because `a` is one of the former URLs, all of them are cleared.

use super::list::{Entry, MemberList};
use crate::cluster::member::{is_among, shares_place};

/// The URLs that may lead to the original cluster. A member dials such a URL only if its settings
/// contain the URL, or if a process calls first and claims to be at that URL.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum FormerUrls {
    /// Every stored URL is a former URL. This is used until the log is replayed, because the member
    /// list is not known before then.
    #[default]
    All,
    /// Only these URLs are former URLs.
    Only(Vec<String>),
}

impl FormerUrls {
    pub fn contains(&self, url: &str) -> bool {
        match self {
            Self::All => true,
            Self::Only(urls) => is_among(url, urls),
        }
    }
}

/// The stored state and the settings from which a starting member determines its former URLs.
#[derive(Debug, Clone, Copy)]
pub struct Start<'s> {
    pub id: u64,
    /// The stored member list. It is empty if it has not been read.
    pub list: &'s MemberList,
    /// This member's peer URLs in the current settings.
    pub advertised: &'s [String],
    /// All URLs that are known to mean this process. The caller collects them: `advertised`, this
    /// member's URLs in the setting for the initial cluster, and any of its listed URLs that
    /// resolves to the same address as an advertised URL.
    pub aliases: &'s [String],
    /// The URLs with which the cluster was bootstrapped. Empty for a member that has joined.
    pub bootstrap_urls: &'s [String],
    pub is_pod: bool,
    /// This member's peer URLs, as an earlier start has recorded them.
    pub last_advertised: &'s [String],
    /// The former URLs that an earlier start has stored.
    pub last_former_urls: &'s [String],
}

/// Determines the former URLs for this start. They include this member's own original URL, so that
/// a later start can recognize that the directory is back at that URL.
pub fn former_urls(start: &Start<'_>) -> FormerUrls {
    if has_moved(start) {
        let members = &start.list.members;
        if members.is_empty() {
            return FormerUrls::All;
        }
        return FormerUrls::Only(members.values().flat_map(|it| it.listed.clone()).collect());
    }
    if is_back_at_original_url(start) || has_no_member_to_dial(start) {
        FormerUrls::Only(Vec::new())
    } else {
        FormerUrls::Only(start.last_former_urls.to_vec())
    }
}

/// Whether the directory starts at a new URL, with no sign that it still belongs to the cluster in
/// its member list.
fn has_moved(start: &Start<'_>) -> bool {
    if shares_place(start.last_advertised, start.advertised) {
        return false;
    }
    // A pod's settings say nothing about the operator's intent. They are derived from its
    // StatefulSet, which may run a cluster of copies.
    if start.is_pod {
        return true;
    }
    // On a host, the directory still belongs to the cluster if the member list already expects this
    // process, for example after `member update`, or if the settings name that cluster.
    let is_listed_under_alias = shares_place(start.aliases, start.list.urls_of(start.id));
    !is_listed_under_alias && !settings_name_stored_cluster(start)
}

/// Whether the directory has returned to the URL that it had before its former URLs were stored.
fn is_back_at_original_url(start: &Start<'_>) -> bool {
    shares_place(start.advertised, start.last_former_urls)
}

/// Whether the stored former URLs would leave this member with no other member to dial. The result
/// is `false` if the member list has not been read.
///
/// This is a fallback for [`is_back_at_original_url`]. Earlier releases stored only the other
/// members' URLs as former URLs, so that test misses a member that started once at a wrong URL and
/// then at its correct URL. A real copy does have a member to dial, because its settings name the
/// other copies, or because those have published their new URLs.
fn has_no_member_to_dial(start: &Start<'_>) -> bool {
    let Start { id, list, last_former_urls, .. } = *start;
    let can_dial = |entry: &Entry| {
        !entry.configured.is_empty() || !shares_place(&entry.listed, last_former_urls)
    };
    if list.members.is_empty() {
        return false;
    }
    let mut others = list.members.iter().filter(|(other, _)| **other != id);
    !others.any(|(_, entry)| can_dial(entry))
}

/// Whether the settings show that the operator means the cluster in the stored member list. They do
/// if they place this member at a bootstrap URL, or another member at a bootstrap URL or at its
/// listed URL.
fn settings_name_stored_cluster(start: &Start<'_>) -> bool {
    let mut others = start.list.members.iter().filter(|(id, _)| **id != start.id);
    shares_place(start.advertised, start.bootstrap_urls)
        || others.any(|(_, entry)| {
            shares_place(&entry.configured, &entry.listed)
                || shares_place(&entry.configured, start.bootstrap_urls)
        })
}
