//! Keeps the member list and the data directory up to date when this member's peer URLs change.
//!
//! *Configured* URLs come from the settings, and *listed* URLs from the stored member list. A
//! directory that starts with new URLs may be a copy. The URLs in its member list then become
//! *former* URLs, which are not dialled, because they may lead to the original cluster
//! (`relocation.rs`). The directory's [`Incarnation`] record keeps this state between starts.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use metastore_domain::cluster::links::FormerUrls;
use metastore_domain::cluster::member::is_among;
use metastore_domain::cluster::membership::MemberChange;
use metastore_domain::{Command, Fault, Rejection};
use parking_lot::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::relocation;
use crate::api::peer::reach_at;
use crate::api::{AS_MEMBER, Context, RequestError, Worker};
use crate::rpc::names::is_local;
use crate::store::directory::{Directory, Incarnation, Name};

/// How often a member with former URLs checks for a working connection at one of them.
const LINK_INTERVAL: Duration = Duration::from_millis(100);
/// The pause between attempts to publish new peer URLs.
const RETRY: Duration = Duration::from_secs(1);
/// The pause between those attempts while another member is listed at one of the new URLs.
const TAKEN_RETRY: Duration = Duration::from_secs(60);
/// A warning is logged if a new URL has not led to this process in this many attempts.
const ATTEMPTS_BEFORE_WARNING: u32 = 10;

/// Determines the former URLs and stores them. Returns the record as the last start left it.
///
/// This must happen before this member's listed URLs are updated, because the member list then no
/// longer shows that the member has moved.
pub(super) async fn record_former_urls(
    worker: &Arc<Worker>,
    directory: &Arc<Directory>,
) -> Result<Incarnation, Fault> {
    remove_obsolete_addresses(directory);
    let last_start = directory.ensure_incarnation()?;
    let urls = relocation::former_urls_after_replay(&worker.context, &last_start).await;
    worker.context.peers.set_former_urls(FormerUrls::Only(urls.clone()));
    let may_be_copy = !urls.is_empty();
    if urls != last_start.former_urls {
        update_record(Arc::clone(directory), |it| it.former_urls = urls).await;
    }
    if may_be_copy {
        tokio::spawn(forget_former(Arc::clone(&worker.context), Arc::clone(directory)));
    }
    Ok(last_start)
}

/// Removes the file in which earlier releases kept addresses.
fn remove_obsolete_addresses(directory: &Directory) {
    if let Err(fault) = directory.record(Name::Addresses).remove() {
        tracing::warn!("cannot remove an obsolete file: {fault}");
    }
}

/// Clears the former URLs once a connection at one of them works, which proves that this directory
/// belongs to the cluster at those URLs.
async fn forget_former(context: Arc<Context>, directory: Arc<Directory>) {
    while !context.view().has_link_at_former_url() {
        sleep(LINK_INTERVAL).await;
    }
    context.peers.set_former_urls(FormerUrls::Only(Vec::new()));
    update_record(directory, |it| it.former_urls.clear()).await;
}

/// Starts to update the member list if the configured peer URLs have changed since the last start.
/// The list must be current, because a new data directory can replace this member only at a listed
/// URL.
///
/// If the settings are unchanged, the list is left alone, because an operator may have edited it
/// with `etcdctl member update`.
///
/// | URLs in `last_start` | `is_moving` | Action |
/// |---|---|---|
/// | none | either | Record the configured URLs, and publish nothing. |
/// | the configured ones | `false` | Do nothing. |
/// | other ones | `false` | Set `is_moving`, and publish the configured URLs. |
/// | the same or others | `true` | Publish the configured URLs, because an earlier move is unfinished. |
pub(super) async fn publish_if_changed(
    worker: &Arc<Worker>,
    directory: &Arc<Directory>,
    last_start: &Incarnation,
) {
    let configured = worker.context.settings().member.advertise_peer_urls.clone();
    let must_publish = last_start.advertised != configured || last_start.is_moving;
    let has_new_urls = &worker.context.peers.has_new_urls;
    if last_start.advertised.is_empty() {
        // No earlier start has recorded its URLs, so no change can be detected.
        has_new_urls.store(must_publish, Ordering::Relaxed);
        update_record(Arc::clone(directory), |it| it.advertised = configured).await;
        return;
    }

    if must_publish && !last_start.is_moving {
        // The operator may restore the old URLs after the new ones have been published. The next
        // start then finds its URLs equal to the recorded ones, and only `is_moving` tells it to
        // publish them again.
        update_record(Arc::clone(directory), |it| it.is_moving = true).await;
    }
    has_new_urls.store(must_publish, Ordering::Relaxed);
    if must_publish {
        tokio::spawn(publish(Arc::clone(worker), Arc::clone(directory), configured));
    }
}

/// Waits until a cluster of one member gains a second, and then records the configured peer URLs.
/// Without that record, the next start could not tell this directory from a copy.
pub(super) async fn record_urls_when_cluster_grows(worker: Arc<Worker>, directory: Arc<Directory>) {
    worker.context.until(|state| state.members.len() > 1).await;
    let configured = worker.context.settings().member.advertise_peer_urls.clone();
    update_record(directory, |it| it.advertised = configured).await;
}

/// Publishes each of `urls` once it is known to lead to this process. So a typing error never
/// reaches the member list.
async fn publish(worker: Arc<Worker>, directory: Arc<Directory>, urls: Vec<String>) {
    let context = &worker.context;
    let listed = || relocation::own_entry(context).unwrap_or_default().peer_urls;
    let equals_listed =
        |urls: &[String]| BTreeSet::from_iter(&listed()) == BTreeSet::from_iter(urls);
    let mut has_warned_of_taken_url = false;
    let mut incomplete_attempts = 0;
    while !equals_listed(&urls) {
        let confirmed = confirmed_urls(context, &urls, &listed()).await;
        if confirmed.len() < urls.len() {
            incomplete_attempts += 1;
            if incomplete_attempts == ATTEMPTS_BEFORE_WARNING {
                warn_of_unconfirmed_url(&urls);
            }
        }
        let mut is_taken = false;
        if !confirmed.is_empty() && !equals_listed(&confirmed) {
            let outcome = worker.propose(update_command(context, confirmed), AS_MEMBER).await;
            is_taken = matches!(outcome, Err(RequestError::Rejected(Rejection::PeerUrlExists)));
        }
        if is_taken && !has_warned_of_taken_url {
            has_warned_of_taken_url = true;
            warn_of_taken_url(&urls);
        }
        sleep(if is_taken { TAKEN_RETRY } else { RETRY }).await;
    }
    context.peers.has_new_urls.store(false, Ordering::Relaxed);
    let finish = |incarnation: &mut Incarnation| {
        incarnation.advertised = urls;
        incarnation.is_moving = false;
    };
    update_record(directory, finish).await;
}

/// The command that lists this member at `peer_urls`.
fn update_command(context: &Context, peer_urls: Vec<String>) -> Command {
    Command::ChangeMember(MemberChange::Update { id: context.identity.member_id, peer_urls })
}

fn warn_of_unconfirmed_url(urls: &[String]) {
    tracing::warn!(
        urls = urls.join(","),
        "a new peer URL does not lead to this member, so it is not published; correct it, or run \
         etcdctl member update if only the other members can reach it"
    );
}

fn warn_of_taken_url(urls: &[String]) {
    tracing::warn!(
        urls = urls.join(","),
        "this member has moved, and the list has another member at its URL: run etcdctl member update"
    );
}

/// Returns the `urls` that are known to lead to this process: a URL has the address of a `listed`
/// URL, another member has reached this process at it, or this process reaches itself at it.
async fn confirmed_urls(context: &Context, urls: &[String], listed: &[String]) -> Vec<String> {
    let view = context.view();
    // Each process draws this random id at its start, so it shows whether a URL leads back here.
    let own_boot_id = view.own.boot;
    let is_listed_at_local_url = match listed.first() {
        Some(url) => is_local(url).await,
        None => false,
    };
    let mut confirmed = Vec::new();
    for url in urls {
        // Reaching itself at a loopback address proves nothing for members on other hosts, so it
        // counts only if the listed URL is local too.
        let reaches_itself = async {
            (is_listed_at_local_url || !is_local(url).await)
                && reach_at(url, own_boot_id).await.is_some()
        };
        if is_among(url, listed) || view.is_reached_at(url) || reaches_itself.await {
            confirmed.push(url.clone());
        }
    }
    confirmed
}

/// Changes the record that the next start reads. A failure is only logged, because this member can
/// serve without the record.
async fn update_record(
    directory: Arc<Directory>,
    change: impl FnOnce(&mut Incarnation) + Send + 'static,
) {
    /// Serializes the updates, because several tasks change different fields of the record.
    static WRITING: Mutex<()> = Mutex::new(());
    let write = move || {
        let _writing = WRITING.lock();
        let mut incarnation = directory.ensure_incarnation()?;
        change(&mut incarnation);
        directory.write_incarnation(&incarnation)
    };
    // The thread itself fails only when the process ends.
    if let Ok(Err(fault)) = spawn_blocking(write).await {
        tracing::warn!(
            "cannot store the peer URLs of this member, the next start tries again: {fault}"
        );
    }
}
