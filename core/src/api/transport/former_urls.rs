//! The stored peer URLs that a member must not dial.
//!
//! A copy of a data directory contains the member list of the original cluster, and has the id of
//! one of its members. If it connected there, it could vote without the writes that the original
//! has acknowledged. So a directory that starts at a new URL dials the URLs of its settings instead
//! of the stored ones. A member that has only moved also dials the members that connect to it.

use metastore_domain::cluster::member::{Member, is_same_place};
use metastore_settings::Settings;

/// Why a member with a new peer URL does not dial another member.
pub const MOVED: &str = "this data directory may be a copy, because its peer URL has changed, so core does \
     not dial the stored URL; in a copy, list only copies in METASTORE_INITIAL_CLUSTER; if the member has \
     moved, list the other members there, or run etcdctl member update for it";
/// Why a member without a configured peer URL has no connections.
pub const UNCONFIRMED: &str = "the member has no configured peer URL and may be a copy, so it waits for \
     another member to call it at its stored URL; start the other members, and check that they list it; \
     in a copy, set METASTORE_INITIAL_CLUSTER to the URLs of the copies";

#[derive(Debug, Clone)]
pub enum FormerUrls {
    /// Every URL that is not configured. The member list is not known until the log is replayed.
    All,
    Listed(Vec<String>),
}

impl FormerUrls {
    /// A URL of the settings is never a former one.
    pub fn contains(&self, url: &String, settings: &Settings) -> bool {
        let is_same = |other: &String| is_same_place(url, other);
        let is_configured = match &settings.pod {
            Some(pod) => pod.ordinal_at(std::slice::from_ref(url)).is_some(),
            None => settings.member.cluster.iter().flat_map(|it| &it.peer_urls).any(is_same),
        };
        match self {
            _ if is_configured => false,
            Self::All => true,
            Self::Listed(urls) => urls.iter().any(is_same),
        }
    }

    /// Whether a new member would dial an original if it dialled `member`. A new pod does not,
    /// because it dials only the pods of its StatefulSet.
    pub fn may_be_original(&self, member: &Member, settings: &Settings) -> bool {
        settings.pod.is_none() && member.peer_urls.iter().any(|url| self.contains(url, settings))
    }

    /// The members without their former URLs. A pod gets its URL in this StatefulSet instead.
    pub fn remove_from(&self, members: &[Member], settings: &Settings) -> Vec<Member> {
        let mut members = members.to_vec();
        for Member { name, peer_urls, .. } in &mut members {
            peer_urls.retain(|url| !self.contains(url, settings));
            if let Some(pod) = settings.pod.as_ref().filter(|_| peer_urls.is_empty()) {
                peer_urls.extend(pod.ordinal_of(name).map(|ordinal| pod.url_of(ordinal)));
            }
        }
        members
    }
}
