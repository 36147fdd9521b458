//! The first start of a restored directory: its member gets a name and URLs, and the other listed
//! members are announced, so that they join by starting with empty directories.
//!
//! With etcd every member is restored. Here that would make several clusters behind one list of
//! endpoints. So this member waits until each other listed member has answered that it is empty.
//! Meanwhile it answers as a member that is starting: the empty ones wait for it, and so does a
//! second restored one.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use metastore_proto::config::{ListedMember, Settings};
use metastore_proto::data_dir::RESTORING;
use metastore_proto::peer::Introduction;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::bootstrap::{Start, report_wait};
use crate::api::transport::handshake;
use crate::disk::ballast::Ballast;
use crate::disk::directories::remove_if_exists;
use crate::domain::Fault;
use crate::domain::cluster::member::Member;
use crate::domain::cluster::siblings::first_pods;
use crate::restore::{self, RESTORED, random_id, replace_members};
use crate::server::open;
use crate::store::Batch;
use crate::store::directory::{Directory, Identity, remove_mark, sync};

/// The pause before the other members are asked again.
const ROUND: Duration = Duration::from_millis(250);

/// Refuses an unfinished restore, and completes a finished one. To be called before this member
/// says of itself that it is empty, and before the data is opened.
pub(crate) async fn prepare(start: &Start<'_>) -> Result<(), Fault> {
    let Start { settings, directory, status, ballast, .. } = *start;
    if restore::is_unfinished(directory.path()) {
        return Err(Fault::corrupt(format!(
            "{}: a restore has not finished; run `metastore-core restore` again, or delete \
             {RESTORING} in this directory to start without its data",
            directory.path().display()
        )));
    }
    let identity = directory.identity()?.filter(|_| is_pending(directory));
    let Some(identity) = identity else { return Ok(()) };
    // A pod has asked its siblings, in `pod/discovery.rs`.
    if settings.pod.is_none() {
        let mut logged = String::new();
        while let Some(reason) = obstacle(&others(settings)).await {
            report_wait(status, reason, &mut logged);
            sleep(ROUND).await;
        }
        status.set_waiting("");
    }
    let (settings, directory, ballast) =
        (settings.clone(), Arc::clone(directory), Arc::clone(ballast));
    let named = spawn_blocking(move || name_members(&settings, &directory, identity, &ballast));
    named.await.unwrap_or_else(|error| {
        Err(Fault::system(format!("the data was not opened: {error}; start core again")))
    })
}

/// Whether the directory has restored data, and no cluster has begun with it.
pub(crate) fn is_pending(directory: &Directory) -> bool {
    directory.state().join(RESTORED).exists()
}

/// The members to announce. Pods whose sidecars manage the members need no announcement.
fn others(settings: &Settings) -> Vec<ListedMember> {
    let mut listed = match &settings.pod {
        Some(pod) if pod.manage_members => Vec::new(),
        Some(pod) => pod.first_members(first_pods(pod.replicas)),
        None => settings.member.cluster.clone(),
    };
    listed.retain(|it| it.name != settings.member.name);
    listed
}

/// Why this member may not begin yet.
async fn obstacle(others: &[ListedMember]) -> Option<String> {
    let reasons: Vec<_> =
        join_all(others.iter().map(why_not_empty)).await.into_iter().flatten().collect();
    (!reasons.is_empty()).then(|| {
        format!(
            "this member was restored, and each other member of METASTORE_INITIAL_CLUSTER must run \
             with an empty data directory: {}",
            reasons.join("; ")
        )
    })
}

async fn why_not_empty(member: &ListedMember) -> Option<String> {
    let mut why = String::new();
    for url in &member.peer_urls {
        why = match handshake(url, Introduction::default()).await {
            Ok(it) if it.cluster_id != 0 => format!("has data of the cluster {:x}", it.cluster_id),
            Ok(it) if it.volume == 0 => "is starting, or was restored too".to_owned(),
            Ok(_empty) => return None,
            Err(why) => format!("does not respond at {url} ({why})"),
        };
    }
    Some(format!("{} {why}", member.name))
}

/// After a crash in here, the next start does the same again.
fn name_members(
    settings: &Settings,
    directory: &Directory,
    identity: Identity,
    ballast: &Arc<Ballast>,
) -> Result<(), Fault> {
    let (name, peer_urls) = (&settings.member.name, settings.member.advertise_peer_urls.clone());
    let own = Member { id: identity.member_id, name: name.clone(), peer_urls, ..Member::default() };
    // As learners they count for no quorum before they have the data. The leader promotes them.
    let announced = others(settings).into_iter().map(|ListedMember { peer_urls, .. }| Member {
        id: random_id(),
        peer_urls,
        is_learner: true,
        is_joining: true,
        ..Member::default()
    });
    let (store, _log) = open::open_parts(settings, directory, false, ballast)?;
    let mut batch = Batch::default();
    replace_members(&mut batch, &store.recover()?.machine, announced.chain([own]).collect());
    store.engine().write(&batch)?;
    store.engine().flush()?;
    tracing::info!(
        cluster = format!("{:x}", identity.cluster_id),
        member = format!("{:x}", identity.member_id),
        "made a new cluster of restored data"
    );
    directory.write_identity(&Identity { name: name.clone(), ..identity })?;
    remove_if_exists(&directory.path().join(RESTORING))?;
    remove_mark(&directory.state(), RESTORED)?;
    // If a crash brought the mark back, the next start would drop the members that have joined.
    sync(&directory.state())
}
