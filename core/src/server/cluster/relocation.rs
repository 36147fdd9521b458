//! Detects that a data directory has been moved or copied. A copy must not dial the cluster that it
//! was copied from, so the URLs in its stored member list become *former URLs*, which are not
//! dialled. `domain/src/cluster/links/` contains the rules.
//!
//! How the directory is shown to be in its original place depends on where this member's peer URL
//! comes from:
//!
//! | the member's peer URL | the directory is in place if |
//! |---|---|
//! | is configured | the last start had that URL, the member list has it or another name of it, or the settings name the same cluster |
//! | is taken from the directory, and so is the same in a copy | another member calls it at that URL, or connects from its own stored URL |

use std::sync::Arc;

use metastore_domain::cluster::links::{FormerUrls, Start, former_urls};
use metastore_domain::cluster::member::Member;
use metastore_messages::peer::Introduction;
use metastore_settings::Settings;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::api::Context;
use crate::api::peer::{LatestCall, ask_if_removed};
use crate::api::transport::{
    RESPONSE_TIMEOUT, handshake, may_lead_to_original_cluster, member_list,
};
use crate::rpc::names::have_same_address;
use crate::store::directory::{Incarnation, read_incarnation};

/// Returns the former URLs for this start. `last` is the record of the previous start, and
/// `aliases` are other names for the configured peer URLs.
fn find_former_urls(
    settings: &Settings,
    last: &Incarnation,
    id: u64,
    members: &[Member],
    aliases: &[String],
) -> FormerUrls {
    let advertised = &settings.member.advertise_peer_urls;
    let aliases = [advertised, settings.member.listed_peer_urls(), aliases].concat();
    let first_urls: Vec<_> = match &last.environment {
        Some(first) => first.members.iter().flat_map(|(_name, urls)| urls.clone()).collect(),
        None => Vec::new(),
    };
    former_urls(&Start {
        id,
        list: &member_list(members, 0, settings),
        advertised,
        aliases: &aliases,
        first_urls: &first_urls,
        is_pod: settings.pod.is_some(),
        last_advertised: &last.advertised,
        last_former_urls: &last.former_urls,
    })
}

/// The URLs that are not dialled until the log is replayed. `members` is the stored list, if that
/// has been read, and `id` is this member.
pub(crate) fn at_start(settings: &Settings, id: u64, members: &[Member]) -> FormerUrls {
    // An error is ignored here, because another step of the start fails on an unreadable record.
    let last = read_incarnation(&settings.member.data_dir).ok().flatten().unwrap_or_default();
    find_former_urls(settings, &last, id, members, &[])
}

/// Returns the `urls` at which a starting member may ask for a snapshot. It leaves out those that
/// may lead to the cluster from which this directory was copied.
pub(super) fn snapshot_sources(
    settings: &Settings,
    id: u64,
    members: &[Member],
    urls: impl IntoIterator<Item = String>,
) -> Vec<String> {
    let former = at_start(settings, id, members);
    urls.into_iter().filter(|url| !may_lead_to_original_cluster(url, &former, settings)).collect()
}

/// The URLs that are not dialled once the log is replayed.
pub(super) async fn after_replay(context: &Context, last: &Incarnation) -> Vec<String> {
    let settings = Arc::clone(&context.settings());
    let members = context.replica.status.members();
    let id = context.identity.member_id;
    let mut aliases = Vec::new();
    if members.len() > 1 && last.advertised != settings.member.advertise_peer_urls {
        // If the names do not resolve in time, no alias is assumed.
        aliases = timeout(RESPONSE_TIMEOUT, listed_aliases(context)).await.unwrap_or_default();
    }
    match find_former_urls(&settings, last, id, &members, &aliases) {
        FormerUrls::Listed(urls) => urls,
        // A member that was removed has no list.
        FormerUrls::All => Vec::new(),
    }
}

/// The listed URLs of this member that resolve to the same address as a configured one.
async fn listed_aliases(context: &Context) -> Vec<String> {
    let advertised = context.settings().member.advertise_peer_urls.clone();
    let mut aliases = Vec::new();
    for listed in own_entry(context).unwrap_or_default().peer_urls {
        for url in advertised.iter().filter(|it| **it != listed) {
            if have_same_address(&listed, url).await {
                aliases.push(listed.clone());
            }
        }
    }
    aliases
}

/// Returns this member's entry in the member list.
pub(super) fn own_entry(context: &Context) -> Option<Member> {
    let members = context.replica.status.members();
    members.iter().find(|it| it.id == context.identity.member_id).cloned()
}

pub(super) fn urls_of_others(members: &[Member], own: u64) -> Vec<String> {
    members.iter().filter(|it| it.id != own).flat_map(|it| it.peer_urls.clone()).collect()
}

/// Returns the URLs of the other members that are in the stored member list, but not in the
/// settings.
fn unconfigured_urls(context: &Context) -> Vec<String> {
    let settings = context.settings();
    let members = context.replica.status.members();
    let stored = urls_of_others(&members, context.identity.member_id);
    stored
        .into_iter()
        .filter(|url| may_lead_to_original_cluster(url, &FormerUrls::All, &settings))
        .collect()
}

/// Waits up to 3 s for a call that arrives at one of the URLs `own`, or that comes from a member at
/// one of the URLs `others`. Returns whether such a call arrived, which shows that this directory
/// is not a copy.
///
/// After a restart of all members, the other members may be waiting for a call too. So this
/// function also calls the RPC `Meet` at their URLs, which has no effect on a member that is not
/// waiting.
pub(super) async fn is_called(calls: &LatestCall, own: &[String], others: &[String]) -> bool {
    let mut probes = JoinSet::new();
    for url in others {
        let url = url.clone();
        probes.spawn(async move { handshake(&url, Introduction::default()).await });
    }
    timeout(RESPONSE_TIMEOUT, calls.wait_for(own, others)).await.is_ok()
}

/// Waits until [`is_called`] confirms that this directory is in its original place, and then allows
/// connections to the other members. This is needed if no peer URL is configured.
pub(crate) async fn confirm_place(context: Arc<Context>, calls: LatestCall) {
    let own = || {
        let listed = own_entry(&context).unwrap_or_default().peer_urls;
        [listed, context.settings().member.advertise_peer_urls.clone()].concat()
    };
    let mut questions = JoinSet::new();
    while !is_called(&calls, &own(), &unconfigured_urls(&context)).await {
        // Nobody calls a member that was removed, so this member asks whether it was removed.
        questions.shutdown().await;
        for url in unconfigured_urls(&context) {
            questions.spawn(ask_if_removed(Arc::clone(&context), url));
        }
    }
    context.peers.set_unconfirmed(false);
}
