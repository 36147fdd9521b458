//! The first start of a restored directory: its member gets a name and URLs, and the other listed
//! members are announced, so that they join by starting with empty directories.
//!
//! With etcd every member is restored. Here that would make several clusters behind one list of
//! endpoints. So this member waits until each other listed member has answered that it is empty.
//! Meanwhile it answers as a member that is starting: the empty ones wait for it, and so does a
//! second restored one.

use futures_util::future::join_all;
use metastore_domain::Fault;
use metastore_domain::cluster::member::Member;
use metastore_domain::cluster::siblings::{Sibling, Siblings, first_pods};
use metastore_messages::peer::Introduction;
use metastore_settings::{ListedMember, Settings};

use crate::api::transport::handshake;
use crate::restore::{random_id, replace_members};
use crate::server::open::{self, Opening};
use crate::store::Batch;
use crate::store::directory::{Identity, Name, Record};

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

/// Asks the other listed members whether they have data.
pub(crate) async fn ask_others(settings: &Settings) -> Siblings {
    let answers = join_all(others(settings).iter().map(ask)).await;
    (0..).zip(answers).collect()
}

async fn ask(member: &ListedMember) -> Sibling {
    let mut answer = Sibling::Absent;
    for url in &member.peer_urls {
        answer = match handshake(url, Introduction::default()).await {
            Ok(Introduction { cluster_id, is_leader, agreed, .. }) if cluster_id != 0 => {
                Sibling::Member { cluster_id, is_leader, agreed }
            }
            Ok(it) if it.volume == 0 => Sibling::Starting,
            Ok(_empty) => return Sibling::Empty,
            Err(why) => Sibling::Unreachable(format!("does not respond at {url} ({why})")),
        };
    }
    answer
}

/// Why this member may not begin yet, from the answers of [`ask_others`].
pub(crate) fn explain(settings: &Settings, answers: &Siblings) -> String {
    let others = others(settings).into_iter().zip(answers.values());
    let reasons = others.filter_map(|(ListedMember { name, .. }, answer)| match answer {
        Sibling::Member { cluster_id, .. } => Some(format!(
            "{name} has data of the cluster {cluster_id:x}, which may be newer: move it away, and keep it"
        )),
        Sibling::Starting => Some(format!("{name} is starting, or was restored too")),
        Sibling::Unreachable(why) => Some(format!("{name} {why}")),
        _ => None,
    });
    let is_any_unreachable = answers.values().any(|it| matches!(it, Sibling::Unreachable(_)));
    let remedy = if is_any_unreachable {
        "; if a host is lost, remove it from that list and restart"
    } else {
        ""
    };
    format!(
        "this member was restored, and each other member of METASTORE_INITIAL_CLUSTER must run \
         with an empty data directory: {}{remedy}",
        reasons.collect::<Vec<_>>().join("; ")
    )
}

/// After a crash in here, the next start does the same again.
pub(crate) fn name_members(opening: &Opening) -> Result<(), Fault> {
    let Opening { settings, directory, .. } = opening;
    let identity = opening.identity()?;
    let name = &settings.member.name;
    let peer_urls = settings.member.advertise_peer_urls.clone();
    let own = Member { id: identity.member_id, name: name.clone(), peer_urls, ..Member::default() };
    // As learners they count for no quorum before they have the data. The leader promotes them.
    let announced = others(settings).into_iter().map(|ListedMember { peer_urls, .. }| Member {
        id: random_id(),
        peer_urls,
        is_learner: true,
        is_joining: true,
        ..Member::default()
    });
    let (store, _log) = open::open_parts(opening)?;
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
    directory.stage(Name::Restoring).remove()?;
    // If a crash brought the mark back, the next start would drop the members that have joined.
    Record::of(&directory.state(), Name::Restored).remove()
}
