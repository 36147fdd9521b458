//! What a member does between its replay and its first client: it waits for a leader, and tells the
//! cluster its name and its URLs.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use metastore_domain::cluster::membership::MemberChange;
use metastore_domain::{Command, Fault};
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{sleep, timeout};

use super::{catch_up, relocation};
use crate::api::Worker;
use crate::api::status;
use crate::replica::Unfit;
use crate::server::poll;
use crate::server::running::Running;
use crate::store::directory::{Directory, Incarnation, Name};

/// The first pause between two checks for a leader. Each further pause is longer by this time, up
/// to 1 s.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How often a member that replaces a lost one checks whether it votes.
const PROMOTION_POLL: Duration = Duration::from_millis(50);
/// The pause before a member tries again to publish its name and its URLs.
const PUBLISH_RETRY: Duration = Duration::from_secs(1);
/// The pause between attempts to publish new peer URLs while another member is listed at them.
const TAKEN_RETRY: Duration = Duration::from_secs(60);

/// Waits until the log is replayed. Then publishes the name and the client URLs of this member, if
/// they are new.
///
/// As in etcd, the member waits for a leader before it serves: etcd's clients give up a watch that
/// begins without a leader. After the request timeout the member serves anyway, for the reads that
/// need no leader. In a cluster that has users it refuses those too (`catch_up.rs`).
pub(crate) async fn prepare_to_serve(
    running: &Running,
    directory: &Arc<Directory>,
) -> Result<(), Fault> {
    let worker = &running.workers.admin;
    let (settings, status) = (worker.context.settings().clone(), &worker.context.replica.status);
    let mut is_recovered = running.is_recovered.clone();
    // This fails only when the consensus thread has ended, which reports its fault itself.
    if is_recovered.wait_for(|it| *it).await.is_ok() {
        (worker.context.hooks.replayed)(status.visible_revision());
    }
    let incarnation = record_former_urls(worker, directory).await?;
    let id = worker.context.identity.member_id;
    if status.removed().contains(&id) {
        // The process ends in `leaving::when_removed`.
        let waits = "its data says that it was removed from the cluster; no member confirms it yet";
        tracing::warn!("this member serves no clients: {waits}");
        status.set_waiting(waits);
        std::future::pending::<()>().await;
    }
    let (name, client_urls) =
        (settings.member.name.clone(), settings.member.advertise_client_urls.clone());
    let is_published = status
        .members()
        .iter()
        .any(|member| member.id == id && member.name == name && member.client_urls == client_urls);
    let command = (!is_published).then_some(Command::PublishMember { id, name, client_urls });
    if status.members().len() > 1 {
        follow_peer_urls(worker, directory, incarnation).await;
        let published = tokio::spawn(publish_when_led(Arc::clone(worker), command));
        wait_for_leader(worker, published).await;
        return Ok(());
    }
    tokio::spawn(record_urls_when_grown(Arc::clone(worker), Arc::clone(directory), incarnation));
    // The replay of a single member has applied every acknowledged write.
    status.set_caught_up();
    // Pods that join later call this member at its listed URL, which an older chart may have set.
    let peer_urls = settings.member.advertise_peer_urls.clone();
    if settings.pod.is_some() && !status.members().iter().all(|it| it.peer_urls == peer_urls) {
        let update = Command::ChangeMember(MemberChange::Update { id, peer_urls });
        if let Err(refused) = worker.propose(update).await {
            tracing::warn!(error = refused.message(), "cannot publish the peer URL of this pod");
        }
    }
    let Some(command) = command else { return Ok(()) };
    let published = worker.propose(command).await;
    published.map(drop).map_err(|status| {
        Fault::unusable(format!(
            "cannot publish this member's name and client URLs: {}; start core again",
            status.message()
        ))
    })
}

/// Waits at most for the request timeout. After it, both tasks continue.
async fn wait_for_leader(worker: &Arc<Worker>, published: JoinHandle<()>) {
    let status = &worker.context.replica.status;
    let caught_up = tokio::spawn(catch_up::with_first_leader(Arc::clone(worker)));
    let ready = async {
        drop(published.await);
        if status.withholds_data().is_some() {
            drop(caught_up.await);
        }
    };
    status.set_waiting("it has its data, and no leader yet");
    let _is_late = timeout(worker.context.request_timeout(), ready).await;
    status.set_waiting("");
    if let Some(why) = status.withholds_data() {
        tracing::warn!("{why}; {}", status::EXPORT_ADVICE);
    }
}

/// Waits for a leader, and proposes the command until it is applied. A member that replaces a lost
/// one then waits until it votes.
async fn publish_when_led(worker: Arc<Worker>, command: Option<Command>) {
    let mut pause = POLL_INTERVAL;
    while worker.context.replica.status.leader() == 0 {
        sleep(pause).await;
        pause = (pause + POLL_INTERVAL).min(PUBLISH_RETRY);
    }
    while let Some(command) = command.clone()
        && let Err(status) = worker.propose(command).await
    {
        tracing::debug!(error = status.message(), "the member's client URLs are not published yet");
        sleep(PUBLISH_RETRY).await;
    }
    while worker.context.replica.status.unfit() == Some(Unfit::Joining) {
        sleep(PROMOTION_POLL).await;
    }
}

/// Decides which stored URLs are not dialled, and stores them before this member's URL is updated:
/// the member list then no longer shows that it has moved.
async fn record_former_urls(
    worker: &Arc<Worker>,
    directory: &Arc<Directory>,
) -> Result<Incarnation, Fault> {
    // After a rollback, an earlier release would dial the addresses in this file.
    if let Err(fault) = directory.record(Name::Addresses).remove() {
        tracing::warn!("cannot remove an obsolete file: {fault}");
    }
    let mut incarnation = directory.incarnation()?;
    let former_urls = relocation::after_replay(&worker.context, &incarnation);
    worker.context.peers.set_former_urls(former_urls.clone());
    if former_urls != incarnation.former_urls {
        incarnation.former_urls = former_urls;
        keep(Arc::clone(directory), incarnation.clone()).await;
    }
    Ok(incarnation)
}

/// Updates the member list if the configured peer URLs have changed since the last start: a new
/// data directory can replace this member only at a listed URL. Unchanged settings leave the list
/// alone, because an operator may have edited it with `etcdctl member update`.
async fn follow_peer_urls(
    worker: &Arc<Worker>,
    directory: &Arc<Directory>,
    incarnation: Incarnation,
) {
    let now = worker.context.settings().member.advertise_peer_urls.clone();
    let (is_first, has_moved) = (incarnation.advertised.is_empty(), incarnation.advertised != now);
    let (directory, new) = (Arc::clone(directory), Incarnation { advertised: now, ..incarnation });
    if is_first {
        keep(directory, new).await;
    } else if has_moved && !new.advertised.iter().any(|url| is_wildcard(url)) {
        tokio::spawn(publish_peer_urls(Arc::clone(worker), directory, new));
    }
}

/// Without a record of its URLs, the next start could not tell this directory from a copy.
async fn record_urls_when_grown(worker: Arc<Worker>, directory: Arc<Directory>, last: Incarnation) {
    poll::until(|| worker.context.replica.status.members().len() > 1).await;
    let advertised = worker.context.settings().member.advertise_peer_urls.clone();
    keep(directory, Incarnation { advertised, ..last }).await;
}

/// Members on other hosts could not reach this one at such a URL.
fn is_wildcard(url: &str) -> bool {
    let address = url.split_once("://").and_then(|(_, it)| it.parse::<SocketAddr>().ok());
    address.is_some_and(|it| it.ip().is_unspecified())
}

async fn publish_peer_urls(worker: Arc<Worker>, directory: Arc<Directory>, mut new: Incarnation) {
    let (id, peer_urls) = (worker.context.identity.member_id, &new.advertised);
    let urls = |urls: &[String]| BTreeSet::from_iter(urls.to_vec());
    let is_listed = || {
        let members = worker.context.replica.status.members();
        members.iter().any(|it| it.id == id && urls(&it.peer_urls) == urls(peer_urls))
    };
    let update = MemberChange::Update { id, peer_urls: peer_urls.clone() };
    let mut has_warned = false;
    while !is_listed() {
        let outcome = worker.propose(Command::ChangeMember(update.clone())).await;
        let is_taken =
            outcome.is_err_and(|status| status.message() == status::PEER_URL_EXISTS.text);
        if is_taken && !std::mem::replace(&mut has_warned, true) {
            tracing::warn!(
                urls = peer_urls.join(","),
                "this member has moved, and the list has another member at its URL: run etcdctl member update"
            );
        }
        sleep(if is_taken { TAKEN_RETRY } else { PUBLISH_RETRY }).await;
    }
    relocation::forget_connected(&worker.context, &mut new.former_urls);
    keep(directory, new).await;
}

/// Writes the URLs for the next start. This member can serve without that.
async fn keep(directory: Arc<Directory>, new: Incarnation) {
    // The thread itself fails only when the process ends.
    if let Ok(Err(fault)) = spawn_blocking(move || directory.write_incarnation(&new)).await {
        tracing::warn!(
            "cannot store the peer URLs of this member, the next start tries again: {fault}"
        );
    }
}
