//! Handles the first start of a restored directory. The member gets its name and URLs, and the
//! other configured members are added to the member list, so that they can join with empty
//! directories.
//!
//! With etcd, an operator restores every member. With metastore, that would create several clusters
//! behind one list of endpoints. So this member waits until each other configured member has
//! answered that it is empty. Meanwhile it reports that it is starting, so the empty members wait
//! for it, and so does a second restored member.

use futures_util::future::join_all;
use metastore_domain::Fault;
use metastore_domain::cluster::member::Member;
use metastore_domain::cluster::siblings::{Sibling, Siblings, bootstrap_pod_count};
use metastore_messages::peer::Introduction;
use metastore_settings::{ListedMember, Settings};

use crate::api::transport::handshake;
use crate::restore::{random_id, replace_members};
use crate::server::open::{self, Opening};
use crate::store::Batch;
use crate::store::directory::{Identity, Name, Record};

/// Returns the other members to add to the member list. The result is empty for a pod whose sidecar
/// manages the members.
fn other_members(settings: &Settings) -> Vec<ListedMember> {
    let mut listed = match &settings.pod {
        Some(pod) if pod.manage_members => Vec::new(),
        Some(pod) => pod.first_members(bootstrap_pod_count(pod.replicas)),
        None => settings.member.cluster.clone(),
    };
    listed.retain(|it| it.name != settings.member.name);
    listed
}

/// Asks the other listed members whether they have data. Each answer is keyed by the position of
/// its member in [`other_members`].
pub(crate) async fn ask_others(settings: &Settings) -> Siblings {
    let answers = join_all(other_members(settings).iter().map(ask)).await;
    (0..).zip(answers).collect()
}

/// Asks at the member's URLs until one reports whether the member has data. If none does, returns
/// the result for the last URL.
async fn ask(member: &ListedMember) -> Sibling {
    let mut answer = Sibling::Absent;
    for url in &member.peer_urls {
        answer = match handshake(url, Introduction::default()).await {
            Ok(Introduction { cluster_id, is_leader, agreed, .. }) if cluster_id != 0 => {
                Sibling::Member { cluster_id, is_leader, agreed }
            }
            // A member reports no id for its data directory (`volume`) while it is starting.
            Ok(it) if it.volume == 0 => Sibling::Starting,
            Ok(_empty) => return Sibling::Empty,
            Err(why) => Sibling::Unreachable(format!("does not respond at {url} ({why})")),
        };
    }
    answer
}

/// Describes why this member may not start yet, given the answers from [`ask_others`].
pub(crate) fn explain(settings: &Settings, answers: &Siblings) -> String {
    let others = other_members(settings).into_iter().zip(answers.values());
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

/// Writes the member list of the new cluster and this member's name, and removes the marks of the
/// restore. If the process crashes in between, the next start repeats all of these steps.
pub(crate) fn name_members(opening: &Opening) -> Result<(), Fault> {
    let Opening { settings, directory, .. } = opening;
    let identity = opening.identity()?;
    let name = &settings.member.name;
    let peer_urls = settings.member.advertise_peer_urls.clone();
    let own = Member { id: identity.member_id, name: name.clone(), peer_urls, ..Member::default() };
    // The other members are added as learners, so that they do not count towards the quorum before
    // they have the data. The leader promotes them.
    let learners =
        other_members(settings).into_iter().map(|ListedMember { peer_urls, .. }| Member {
            id: random_id(),
            peer_urls,
            is_learner: true,
            is_joining: true,
            ..Member::default()
        });
    let (store, _log) = open::open_parts(opening)?;
    let mut batch = Batch::default();
    replace_members(&mut batch, &store.recover()?.machine, learners.chain([own]).collect());
    store.engine().write(&batch)?;
    store.engine().flush()?;
    tracing::info!(
        cluster = format!("{:x}", identity.cluster_id),
        member = format!("{:x}", identity.member_id),
        "made a new cluster of restored data"
    );
    directory.write_identity(&Identity { name: name.clone(), ..identity })?;
    directory.stage(Name::Restoring).remove()?;
    // This removal must be durable. If the mark `Restored` reappeared after a crash, the next start
    // would drop the members that have joined.
    Record::of(&directory.state(), Name::Restored).remove()
}
