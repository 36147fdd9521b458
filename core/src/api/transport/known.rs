//! Converts the member list, the settings and a peer's introduction into the inputs of the rules in
//! `domain/src/cluster/links/`, which decide at which URLs other members are dialed.
//!
//! A member's *listed* URLs are those in the stored member list. Its *configured* URLs are those
//! that this process's settings give for it.

use metastore_domain::cluster::links::{Entry, FormerUrls, MemberList, Process};
use metastore_domain::cluster::member::{Member, is_among};
use metastore_messages::peer::{Introduction, KnownMember};
use metastore_settings::Settings;

/// Returns `members` with their listed and configured URLs. `index` is the applied index.
pub fn member_list(members: &[Member], index: u64, settings: &Settings) -> MemberList {
    let entry = |member: &Member| Entry {
        listed: member.peer_urls.clone(),
        configured: configured_urls(member, settings),
        ..Entry::default()
    };
    MemberList { index, members: members.iter().map(|it| (it.id, entry(it))).collect() }
}

fn configured_urls(member: &Member, settings: &Settings) -> Vec<String> {
    let Some(pod) = &settings.pod else {
        let configured = settings.member.cluster.iter().find(|it| it.name == member.name);
        return configured.map(|it| it.peer_urls.clone()).unwrap_or_default();
    };
    // If the listed URL already names a pod of this StatefulSet, keep it. A URL built from this
    // pod's settings might have the wrong scheme (http or https).
    if pod.ordinal_at(&member.peer_urls).is_some() {
        return member.peer_urls.clone();
    }
    match pod.ordinal_of(&member.name) {
        Some(ordinal) => vec![pod.url_of(ordinal)],
        None => Vec::new(),
    }
}

/// Whether the stored `url` may lead to the cluster from which this data directory was copied.
/// `former` contains the URLs that were stored before the directory moved. A URL that is also in
/// the settings is trusted, because the operator has chosen it.
pub fn may_lead_to_original_cluster(
    url: &String,
    former: &FormerUrls,
    settings: &Settings,
) -> bool {
    let is_configured = match &settings.pod {
        Some(pod) => pod.ordinal_at(std::slice::from_ref(url)).is_some(),
        None => settings.member.cluster.iter().any(|it| is_among(url, &it.peer_urls)),
    };
    former.contains(url) && !is_configured
}

pub(crate) fn to_wire(list: MemberList) -> Vec<KnownMember> {
    let member = |(id, entry): (u64, Entry)| KnownMember {
        id,
        listed_urls: entry.listed,
        configured_urls: entry.configured,
        linked_boot: entry.linked_boot,
        linked_url: entry.linked_url,
    };
    list.members.into_iter().map(member).collect()
}

/// Describes the process that has sent `introduction`.
pub(crate) fn process(introduction: &Introduction) -> Process {
    let entry = |member: &KnownMember| Entry {
        listed: member.listed_urls.clone(),
        configured: member.configured_urls.clone(),
        linked_boot: member.linked_boot,
        linked_url: member.linked_url.clone(),
    };
    let members = introduction.members.iter().map(|it| (it.id, entry(it))).collect();
    Process {
        id: introduction.member_id,
        boot: introduction.boot,
        advertised: introduction.peer_urls.clone(),
        keeps_urls: introduction.keeps_peer_urls,
        log_end: (introduction.last_term, introduction.last_index),
        list: MemberList { index: introduction.applied_index, members },
    }
}
