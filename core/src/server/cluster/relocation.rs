//! Detects that a data directory starts in a new place, and records the URLs at which the other
//! members were until then. `domain/src/cluster/links/` explains why they are not dialled.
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
use crate::api::peer::{Calls, ask_if_removed};
use crate::api::transport::{RESPONSE_TIMEOUT, handshake, may_be_of_original, member_list};
use crate::rpc::names::have_same_address;
use crate::store::directory::{Incarnation, read_incarnation};

/// `aliases` are further names of the configured peer URLs.
fn decide(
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
    // An unreadable record stops the start elsewhere.
    let last = read_incarnation(&settings.member.data_dir).ok().flatten().unwrap_or_default();
    decide(settings, &last, id, members, &[])
}

/// Those of the stored `urls` at which a start may ask for a snapshot.
pub(super) fn snapshot_sources(
    settings: &Settings,
    id: u64,
    members: &[Member],
    urls: impl IntoIterator<Item = String>,
) -> Vec<String> {
    let former = at_start(settings, id, members);
    urls.into_iter().filter(|url| !may_be_of_original(url, &former, settings)).collect()
}

/// The URLs that are not dialled once the log is replayed.
pub(super) async fn after_replay(context: &Context, last: &Incarnation) -> Vec<String> {
    let settings = Arc::clone(&context.settings());
    let members = context.replica.status.members();
    let id = context.identity.member_id;
    let mut aliases = Vec::new();
    if members.len() > 1 && last.advertised != settings.member.advertise_peer_urls {
        aliases = timeout(RESPONSE_TIMEOUT, listed_aliases(context)).await.unwrap_or_default();
    }
    match decide(&settings, last, id, &members, &aliases) {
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

pub(super) fn own_entry(context: &Context) -> Option<Member> {
    let members = context.replica.status.members();
    members.iter().find(|it| it.id == context.identity.member_id).cloned()
}

pub(super) fn urls_of_others(members: &[Member], own: u64) -> Vec<String> {
    members.iter().filter(|it| it.id != own).flat_map(|it| it.peer_urls.clone()).collect()
}

/// The URLs of the other members that only the member list contains.
fn unconfigured_urls(context: &Context) -> Vec<String> {
    let settings = context.settings();
    let members = context.replica.status.members();
    let stored = urls_of_others(&members, context.identity.member_id);
    stored.into_iter().filter(|url| may_be_of_original(url, &FormerUrls::All, &settings)).collect()
}

/// Whether a call arrives within 3 s at one of the URLs `own`, or from a member at one of `others`.
///
/// After a restart of all members, the others may wait for the same. So this calls `Meet` at their
/// URLs, which has no effect on a member that does not wait.
pub(super) async fn is_called(calls: &Calls, own: &[String], others: &[String]) -> bool {
    let mut probes = JoinSet::new();
    for url in others {
        let url = url.clone();
        probes.spawn(async move { handshake(&url, Introduction::default()).await });
    }
    timeout(RESPONSE_TIMEOUT, calls.wait_for(own, others)).await.is_ok()
}

/// Lets a member without a configured peer URL connect, once [`is_called`] holds.
pub(crate) async fn confirm_place(context: Arc<Context>, calls: Calls) {
    let own = || {
        let listed = own_entry(&context).unwrap_or_default().peer_urls;
        [listed, context.settings().member.advertise_peer_urls.clone()].concat()
    };
    let mut questions = JoinSet::new();
    while !is_called(&calls, &own(), &unconfigured_urls(&context)).await {
        // No member calls one that was removed.
        questions.shutdown().await;
        for url in unconfigured_urls(&context) {
            questions.spawn(ask_if_removed(Arc::clone(&context), url));
        }
    }
    context.peers.set_unconfirmed(false);
}
