//! Detects that a data directory has been moved or copied. A copy must not dial the cluster that it
//! was copied from, so the URLs in its stored member list become *former URLs*, which are not
//! dialled. `domain/src/cluster/links/` contains the rules.
//!
//! There are two ways to establish that the directory is not a copy:
//!
//! * If the settings contain this member's peer URL, `find_former_urls` compares the settings
//!   with the stored state. The directory is not a copy if the previous start had the same URL.
//!   Outside a pod, it is also enough that the stored member list contains that URL or another
//!   name for it, or that the settings describe the stored cluster.
//! * Otherwise the peer URL is read from the directory, so a copy would have the same URL.
//!   [`confirm_place`] then waits for a call that only the original would receive.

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

/// Returns the former URLs for this start. `previous` is the record of the previous start, and
/// `resolved_aliases` are stored URLs of this member that resolve to a configured address.
fn find_former_urls(
    settings: &Settings,
    previous: &Incarnation,
    own_id: u64,
    members: &[Member],
    resolved_aliases: &[String],
) -> FormerUrls {
    let advertised = &settings.member.advertise_peer_urls;
    let initial_cluster_urls = settings.member.listed_peer_urls();
    let all_own_urls = [advertised, initial_cluster_urls, resolved_aliases].concat();
    // `environment` contains the settings with which the cluster was bootstrapped.
    let bootstrap_urls: Vec<_> = match &previous.environment {
        Some(bootstrap) => {
            bootstrap.members.iter().flat_map(|(_name, urls)| urls.clone()).collect()
        }
        None => Vec::new(),
    };
    let unused_applied_index = 0;
    former_urls(&Start {
        id: own_id,
        list: &member_list(members, unused_applied_index, settings),
        advertised,
        aliases: &all_own_urls,
        bootstrap_urls: &bootstrap_urls,
        is_pod: settings.pod.is_some(),
        last_advertised: &previous.advertised,
        last_former_urls: &previous.former_urls,
    })
}

/// Returns the former URLs as far as they are known before the log is replayed. `members` is the
/// stored member list, or empty if that list has not been read yet.
pub(crate) fn former_urls_at_start(
    settings: &Settings,
    own_id: u64,
    members: &[Member],
) -> FormerUrls {
    // An error is ignored here, because another step of the start fails on an unreadable record.
    let previous = read_incarnation(&settings.member.data_dir).ok().flatten().unwrap_or_default();
    find_former_urls(settings, &previous, own_id, members, &[])
}

/// Returns the `urls` at which a starting member may ask for a snapshot. It leaves out those that
/// may lead to the cluster from which this directory was copied.
pub(super) fn snapshot_sources(
    settings: &Settings,
    own_id: u64,
    members: &[Member],
    urls: impl IntoIterator<Item = String>,
) -> Vec<String> {
    let former = former_urls_at_start(settings, own_id, members);
    urls.into_iter().filter(|url| !may_lead_to_original_cluster(url, &former, settings)).collect()
}

/// Returns the former URLs after the replay of the log, when the member list is complete.
/// `previous` is the record of the previous start.
pub(super) async fn former_urls_after_replay(
    context: &Context,
    previous: &Incarnation,
) -> Vec<String> {
    let settings = Arc::clone(&context.settings());
    let members = context.replica.status.members();
    let own_id = context.identity.member_id;
    let has_other_members = members.len() > 1;
    let has_new_urls = previous.advertised != settings.member.advertise_peer_urls;
    let mut aliases = Vec::new();
    if has_other_members && has_new_urls {
        // A new URL may be only another name for the same address. If the names do not resolve in
        // time, no alias is assumed.
        aliases = timeout(RESPONSE_TIMEOUT, resolve_aliases(context)).await.unwrap_or_default();
    }
    match find_former_urls(&settings, previous, own_id, &members, &aliases) {
        FormerUrls::Only(urls) => urls,
        // `All` results only from an empty member list. After the replay, that means that this
        // member was removed, so there is no stored URL to avoid.
        FormerUrls::All => Vec::new(),
    }
}

/// Returns this member's URLs in the stored member list that resolve to the same address as a
/// configured URL.
async fn resolve_aliases(context: &Context) -> Vec<String> {
    let advertised = context.settings().member.advertise_peer_urls.clone();
    let mut aliases = Vec::new();
    for stored in own_entry(context).unwrap_or_default().peer_urls {
        for url in advertised.iter().filter(|it| **it != stored) {
            if have_same_address(&stored, url).await {
                aliases.push(stored.clone());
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

pub(super) fn urls_of_others(members: &[Member], own_id: u64) -> Vec<String> {
    members.iter().filter(|it| it.id != own_id).flat_map(|it| it.peer_urls.clone()).collect()
}

/// Returns the URLs of the other members that are in the stored member list, but not in the
/// settings.
fn unconfigured_urls(context: &Context) -> Vec<String> {
    let settings = context.settings();
    let members = context.replica.status.members();
    let stored = urls_of_others(&members, context.identity.member_id);
    // With `FormerUrls::All`, this test passes every URL that the settings do not contain.
    stored
        .into_iter()
        .filter(|url| may_lead_to_original_cluster(url, &FormerUrls::All, &settings))
        .collect()
}

/// Waits up to 3 s for a call that arrives at one of `own_urls`, or that comes from a member at one
/// of `other_urls`. Returns whether such a call arrived, which shows that this directory is not a
/// copy.
pub(super) async fn wait_for_confirming_call(
    latest_call: &LatestCall,
    own_urls: &[String],
    other_urls: &[String],
) -> bool {
    // After a restart of all members, the others may be waiting for a call too, so this member
    // calls them. That has no effect on a member that is not waiting. The responses are not needed,
    // and unfinished calls are cancelled on return.
    let mut outgoing_calls = JoinSet::new();
    for url in other_urls {
        let url = url.clone();
        outgoing_calls.spawn(async move { handshake(&url, Introduction::default()).await });
    }
    timeout(RESPONSE_TIMEOUT, latest_call.wait_for(own_urls, other_urls)).await.is_ok()
}

/// Waits until a call confirms that this directory is not a copy, and then allows connections to
/// the other members. This is needed if no peer URL is configured.
pub(crate) async fn confirm_place(context: Arc<Context>, latest_call: LatestCall) {
    let own_urls = || {
        let stored = own_entry(&context).unwrap_or_default().peer_urls;
        [stored, context.settings().member.advertise_peer_urls.clone()].concat()
    };
    let mut removal_checks = JoinSet::new();
    while !wait_for_confirming_call(&latest_call, &own_urls(), &unconfigured_urls(&context)).await {
        // No peer calls a member that was removed, so this member asks whether it was removed. The
        // new checks replace any that are left from the previous round.
        removal_checks.shutdown().await;
        for url in unconfigured_urls(&context) {
            removal_checks.spawn(ask_if_removed(Arc::clone(&context), url));
        }
    }
    context.peers.set_unconfirmed(false);
}
