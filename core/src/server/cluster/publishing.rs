//! Prepares a member to serve clients after it has replayed its log: the member waits for a leader,
//! and publishes its name and its URLs in the member list.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use metastore_domain::cluster::membership::MemberChange;
use metastore_domain::{Command, Fault};
use metastore_settings::Settings;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::own_urls;
use crate::api::status::EXPORT_ADVICE;
use crate::api::{AS_MEMBER, Context, Worker};
use crate::replica::Withheld;
use crate::server::running::Running;
use crate::store::directory::Directory;

/// The pause before a member tries again to publish its name and its URLs.
const PUBLISH_RETRY: Duration = Duration::from_secs(1);
/// Once the member has seen a leader, the leader counts as missing only after this time. On a slow
/// link, heartbeats queue behind other messages until a ping times out and the leader reconnects.
const LOST_LEADER_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns when this member may begin to serve: its log is replayed, and it has tried to publish
/// its name and its URLs if they are new. It never returns on a member that has been removed.
///
/// As in etcd, the member waits for a leader before it serves, because etcd's clients give up a
/// watch that begins without a leader. After the request timeout, the member serves the reads that
/// need no leader. If the cluster has users, the member refuses even those reads until it has
/// caught up, because its permissions may be outdated (`catch_up_with_first_leader`).
pub(crate) async fn prepare_to_serve(
    running: &Running,
    directory: &Arc<Directory>,
) -> Result<(), Fault> {
    let worker = &running.workers.admin;
    let settings = worker.context.settings().clone();
    let status = &worker.context.replica.status;
    wait_for_replay(running).await;
    // `last_start` contains the peer URLs that the previous start has recorded.
    let last_start = own_urls::record_former_urls(worker, directory).await?;
    let id = worker.context.identity.member_id;
    if status.state().removed.contains(&id) {
        // The process ends in `leaving::when_removed`.
        let reason =
            "its data says that it was removed from the cluster; no member confirms it yet";
        tracing::warn!("this member serves no clients: {reason}");
        status.set_waiting(reason);
        std::future::pending::<()>().await;
    }
    let publication = publication_if_new(&worker.context, &settings);
    if status.members().len() > 1 {
        own_urls::publish_if_changed(worker, directory, &last_start).await;
        let publishing = tokio::spawn(publish_and_wait_to_vote(Arc::clone(worker), publication));
        wait_for_leader(worker, publishing).await;
        return Ok(());
    }
    tokio::spawn(own_urls::record_urls_when_cluster_grows(
        Arc::clone(worker),
        Arc::clone(directory),
    ));
    prepare_single_member(worker, &settings, publication).await
}

/// Waits until the raft log is replayed, and reports the resulting revision to the program's hook.
async fn wait_for_replay(running: &Running) {
    let context = &running.workers.admin.context;
    let mut is_recovered = running.is_recovered.clone();
    // This fails only when the consensus thread has ended, which reports its fault itself.
    if is_recovered.wait_for(|it| *it).await.is_ok() {
        (context.hooks.replayed)(context.replica.status.visible_revision());
    }
}

/// The command that publishes this member's name and client URLs, unless the member list already
/// contains them.
fn publication_if_new(context: &Context, settings: &Settings) -> Option<Command> {
    let id = context.identity.member_id;
    let name = settings.member.name.clone();
    let client_urls = settings.member.advertise_client_urls.clone();
    let members = context.replica.status.members();
    let is_published = members
        .iter()
        .any(|member| member.id == id && member.name == name && member.client_urls == client_urls);
    if is_published { None } else { Some(Command::PublishMember { id, name, client_urls }) }
}

/// Lets the only member of a cluster serve data, and updates its entry in the member list.
async fn prepare_single_member(
    worker: &Worker,
    settings: &Settings,
    publication: Option<Command>,
) -> Result<(), Fault> {
    let status = &worker.context.replica.status;
    let id = worker.context.identity.member_id;
    // The replay of a single member has applied every acknowledged write.
    status.update(|state| state.has_caught_up = true);
    // Pods that join later call this member at its listed URL, which an older chart may have set.
    let peer_urls = settings.member.advertise_peer_urls.clone();
    let is_entry_outdated = || status.members().iter().any(|it| it.peer_urls != peer_urls);
    if settings.pod.is_some() && is_entry_outdated() {
        let update = Command::ChangeMember(MemberChange::Update { id, peer_urls });
        if let Err(refused) = worker.propose(update, AS_MEMBER).await {
            tracing::warn!(error = refused.to_string(), "cannot publish the peer URL of this pod");
        }
    }
    let Some(command) = publication else { return Ok(()) };
    let published = worker.propose(command, AS_MEMBER).await;
    published.map(drop).map_err(|error| {
        Fault::unusable(format!(
            "cannot publish this member's name and client URLs: {error}; start core again"
        ))
    })
}

/// Starts the task that catches up with the leader, and waits for the task `publishing`, at most
/// for the request timeout. Both tasks continue after the timeout.
async fn wait_for_leader(worker: &Arc<Worker>, publishing: JoinHandle<()>) {
    let status = &worker.context.replica.status;
    tokio::spawn(catch_up_with_first_leader(Arc::clone(worker)));
    status.set_waiting("it has its data, and no leader yet");
    tokio::select! {
        _is_late = timeout(worker.context.request_timeout(), publishing) => {}
        // A member that is too far behind needs a snapshot. It fetches the snapshot only after this
        // function has returned, so waiting would be pointless.
        () = worker.context.until(|state| state.is_behind) => {}
    }
    status.clear_waiting();
}

/// Waits for a leader, and proposes `command` until it is applied. A member that replaces a lost
/// member then also waits until it has become a voter, unless there are no other voters.
async fn publish_and_wait_to_vote(worker: Arc<Worker>, command: Option<Command>) {
    worker.context.until(|state| state.leader != 0).await;
    if let Some(command) = command {
        while let Err(error) = worker.propose(command.clone(), AS_MEMBER).await {
            tracing::debug!(
                error = error.to_string(),
                "the member's client URLs are not published yet"
            );
            sleep(PUBLISH_RETRY).await;
        }
    }
    worker.context.until(|state| !state.is_joining || !state.has_other_voters).await;
}

/// Waits until there is a leader and this member has applied the leader's commit index, and then
/// lets the member serve data.
///
/// The target is the result of the first ReadIndex that succeeds, so later writes do not prolong
/// the wait. `MemberStatus::withholds_data` decides whether calls are refused until then, and
/// `api/member_refusal.rs` refuses them.
async fn catch_up_with_first_leader(worker: Arc<Worker>) {
    let context = &worker.context;
    let caught_up = async {
        context.until(|state| state.leader != 0).await;
        worker.join_read_round().await;
    };
    tokio::select! {
        () = caught_up => context.replica.status.update(|state| state.has_caught_up = true),
        _never = track_missing_leader(context) => {}
    }
}

/// Sets `finds_no_leader` in the member's status while the leader has been missing for too long.
/// The limit is the request timeout at first, and at least [`LOST_LEADER_TIMEOUT`] once the member
/// has seen a leader.
async fn track_missing_leader(context: &Context) -> Infallible {
    let status = &context.replica.status;
    let leader_found = || context.until(|state| state.leader != 0);
    let mut limit = context.request_timeout();
    loop {
        if timeout(limit, leader_found()).await.is_err() {
            status.update(|state| state.finds_no_leader = true);
            if let Some(why @ Withheld::OldRights) = status.withholds_data() {
                tracing::warn!("{why}; {}", EXPORT_ADVICE);
            }
            leader_found().await;
            status.update(|state| state.finds_no_leader = false);
            tracing::info!("this member has found a leader, and serves data when it has caught up");
        }
        limit = limit.max(LOST_LEADER_TIMEOUT);
        context.until(|state| state.leader == 0).await;
    }
}
