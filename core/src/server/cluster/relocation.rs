//! Detects that a data directory starts in a new place, and records the URLs at which the other
//! members were until then. `api/transport/former_urls.rs` explains why they are not dialled.
//!
//! | the member's peer URL | the directory is in place if |
//! |---|---|
//! | is configured | the last start had that URL, or the member list has it |
//! | is taken from the directory, and so is the same in a copy | another member calls it at that URL, or connects from its own stored URL |

use std::sync::Arc;

use metastore_domain::cluster::member::{Member, is_same_place};
use metastore_messages::peer::Introduction;
use metastore_settings::Settings;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::api::Context;
use crate::api::peer::{Calls, ask_if_removed};
use crate::api::transport::{FormerUrls, RESPONSE_TIMEOUT, handshake};
use crate::store::directory::{Incarnation, read_incarnation};

/// Whether the configured peer URL is that of the last start, or the one at which the cluster
/// expects the member `own`, as after `etcdctl member update`.
fn is_in_place(last: &Incarnation, settings: &Settings, own: Option<&Member>) -> bool {
    let now = &settings.member.advertise_peer_urls;
    let is_expected =
        |own: &Member| own.is_at(now) || own.is_at(settings.member.listed_peer_urls());
    // A pod may have joined a cluster of copies, whose list still contains originals.
    (settings.pod.is_none() && own.is_some_and(is_expected))
        || last.advertised.iter().any(|url| now.iter().any(|it| is_same_place(url, it)))
}

/// The URLs that are not dialled until the log is replayed. `own` is this member in the stored
/// list, if that has been read.
pub(crate) fn at_start(settings: &Settings, own: Option<&Member>) -> FormerUrls {
    // An unreadable record stops the start elsewhere.
    match read_incarnation(&settings.member.data_dir).ok().flatten().unwrap_or_default() {
        last if is_in_place(&last, settings, own) => FormerUrls::Listed(last.former_urls),
        _ => FormerUrls::All,
    }
}

/// Those of the stored `urls` at which a start may ask for a snapshot.
pub(super) fn snapshot_sources(
    settings: &Settings,
    own: Option<&Member>,
    urls: impl IntoIterator<Item = String>,
) -> Vec<String> {
    let former = at_start(settings, own);
    urls.into_iter().filter(|url| !former.contains(url, settings)).collect()
}

/// The URLs that are not dialled once the log is replayed.
pub(super) fn after_replay(context: &Context, last: &Incarnation) -> Vec<String> {
    match is_in_place(last, &context.settings(), own_entry(context).as_ref()) {
        true => last.former_urls.clone(),
        false => unconfigured_urls(context),
    }
}

fn own_entry(context: &Context) -> Option<Member> {
    let members = context.replica.status.members();
    members.iter().find(|it| it.id == context.identity.member_id).cloned()
}

pub(super) fn urls_of_others(members: &[Member], own: u64) -> Vec<String> {
    members.iter().filter(|it| it.id != own).flat_map(|it| it.peer_urls.clone()).collect()
}

/// The URLs of the other members that only the member list contains.
fn unconfigured_urls(context: &Context) -> Vec<String> {
    let (settings, members) = (context.settings(), context.replica.status.members());
    let stored = urls_of_others(&members, context.identity.member_id);
    stored.into_iter().filter(|url| FormerUrls::All.contains(url, &settings)).collect()
}

/// Removes the URLs of the members that have connected to this one: they belong to its cluster.
pub(super) fn forget_connected(context: &Context, former_urls: &mut Vec<String>) {
    for member in context.replica.status.members().iter() {
        if let Some(peer) = context.peers.get(member.id).filter(|peer| peer.is_linked()) {
            former_urls.retain(|url| !peer.urls.contains(url));
        }
    }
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
