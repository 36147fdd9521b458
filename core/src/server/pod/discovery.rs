//! Lets a pod find its cluster by asking the other pods of its StatefulSet, its *siblings*, for
//! their state. One round of these questions is a *survey*. `domain/src/cluster/siblings.rs`
//! decides what follows from the answers.

use std::time::Duration;

use metastore_domain::cluster::member::is_among;
use metastore_domain::cluster::siblings::{self, Replicas, Sibling, Siblings};
use metastore_messages::peer::Introduction;
use metastore_settings::{PodSettings, Settings};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

use crate::api::transport::handshake;
use crate::replica::MemberStatus;
use crate::rpc::names::{DialError, DialFailure};
use crate::server::open::FirstMembers;

/// The pause between surveys. Each survey looks up eight DNS names, of which most do not exist.
pub(crate) const SURVEY_PAUSE: Duration = Duration::from_millis(500);
const SURVEY_TIMEOUT: Duration = Duration::from_secs(4);
/// The longest that silent siblings delay the start of a pod that has data.
const CHECK_TIMEOUT: Duration = Duration::from_millis(500);
/// The number of ordinals that a survey covers: the seven pods that may vote, and two more in case
/// the StatefulSet is scaled too far.
const ORDINALS: u32 = 9;
/// Once a member has responded, the others get this time: a dead pod must not delay a join.
const AFTER_MEMBER_TIMEOUT: Duration = Duration::from_millis(500);

/// Runs one [`survey`] with the usual timeout.
pub(crate) async fn ask_siblings(pod: &PodSettings) -> Siblings {
    survey(pod, SURVEY_TIMEOUT).await
}

/// The number of pods that the StatefulSet wants. It comes from the sidecar if the sidecar manages
/// the members, and otherwise from the settings.
pub(crate) fn replicas(pod: &PodSettings, status: &MemberStatus) -> Replicas {
    if !pod.manage_members {
        return Replicas::Configured(pod.replicas);
    }
    let not_read_yet =
        || Replicas::Unknown("the sidecar has not read the StatefulSet yet".to_owned());
    status.scale.get().replicas.unwrap_or_else(not_read_yet)
}

/// Returns the pods that would bootstrap a new cluster, if this pod is among them. Otherwise
/// returns the members that the settings list.
pub(crate) fn first_members(
    settings: &Settings,
    pod: &PodSettings,
    replicas: &Replicas,
) -> FirstMembers {
    let count = match replicas {
        Replicas::Known(count) | Replicas::Configured(count) => {
            siblings::bootstrap_pod_count(*count)
        }
        Replicas::Unknown(_) => 0,
    };
    let configured = FirstMembers::of(settings);
    if pod.ordinal < count {
        FirstMembers { members: pod.first_members(count), ..configured }
    } else {
        configured
    }
}

/// Prefixes the message `why` with its cause, if the StatefulSet's size is unknown or excludes this
/// pod.
pub(crate) fn prefix_replicas_cause(why: String, pod: &PodSettings, replicas: &Replicas) -> String {
    match replicas {
        Replicas::Unknown(cause) => format!("{cause}, so {why}"),
        Replicas::Known(count) if pod.ordinal >= *count => {
            format!("the StatefulSet wants only {count} pods, so {why}")
        }
        _ => why,
    }
}

/// Lists the pods with these ordinals for a message, each with the reason why it gave no usable
/// answer.
pub(crate) fn describe_pods(pod: &PodSettings, ordinals: &[u32], siblings: &Siblings) -> String {
    let describe_pod = |ordinal: &u32| {
        let state = match siblings.get(ordinal) {
            Some(Sibling::Unreachable(why) | Sibling::Unresolved(why)) => why,
            Some(Sibling::Starting) => "it is starting",
            _ => "its name does not resolve yet",
        };
        format!("{} ({state})", pod.name_of(*ordinal))
    };
    let pods = ordinals.iter().map(describe_pod).collect::<Vec<_>>().join(", ");
    match ordinals.iter().find(|ordinal| siblings.get(ordinal) == Some(&Sibling::Absent)) {
        Some(ordinal) => format!(
            "{pods}; if that pod runs, {} has the wrong DNS domain: correct the chart's \
             clusterDomain",
            pod.url_of(*ordinal)
        ),
        None => pods,
    }
}

/// Waits while a sibling leads another cluster. That happens if a pod lost its volume while all
/// others were scaled away: both clusters would serve behind one Service.
pub(crate) async fn wait_while_second_cluster_exists(
    pod: &PodSettings,
    cluster_id: u64,
    status: &MemberStatus,
) {
    let siblings = survey(pod, CHECK_TIMEOUT).await;
    let Some((leader, leader_cluster_id)) = siblings::leader(&siblings) else { return };
    if leader_cluster_id == cluster_id {
        return;
    }
    let reason = format!(
        "this pod has data of the cluster {cluster_id:x}, and {} leads the cluster {leader_cluster_id:x}; either may \
         have the newer writes; copy the one that is not wanted, and then delete its PersistentVolumeClaims and pods",
        pod.name_of(leader)
    );
    tracing::error!("{reason}");
    status.set_waiting(&reason);
    // Wait until that pod is empty or belongs to this cluster. It is not enough that the pod stops
    // answering, because it may only be restarting.
    loop {
        match survey(pod, SURVEY_TIMEOUT).await.get(&leader) {
            Some(Sibling::Empty) => break,
            Some(Sibling::Member { cluster_id: its_cluster_id, .. })
                if *its_cluster_id == cluster_id =>
            {
                break;
            }
            _ => sleep(SURVEY_PAUSE).await,
        }
    }
    status.clear_waiting();
}

/// Asks the pod of every other ordinal, and waits at most `limit` for the responses.
pub(super) async fn survey(pod: &PodSettings, limit: Duration) -> Siblings {
    let mut calls = JoinSet::new();
    let mut siblings = Siblings::new();
    for ordinal in (0..ORDINALS).filter(|ordinal| *ordinal != pod.ordinal) {
        let name = pod.name_of(ordinal);
        let url = pod.url_of(ordinal);
        calls.spawn(async move {
            let response = handshake(&url, Introduction::default()).await;
            (ordinal, classify_response(&name, &url, response))
        });
        // The pod's response replaces this entry.
        siblings.insert(ordinal, Sibling::Unreachable("no response in time".to_owned()));
    }
    let mut deadline = Instant::now() + limit;
    // The loop ends at the deadline, when all pods have responded, or if a task has panicked.
    while let Ok(Some(Ok((ordinal, sibling)))) = timeout_at(deadline, calls.join_next()).await {
        if matches!(sibling, Sibling::Member { .. }) {
            deadline = deadline.min(Instant::now() + AFTER_MEMBER_TIMEOUT);
        }
        siblings.insert(ordinal, sibling);
    }
    siblings
}

/// Interprets the response of the pod `name`, which was called at `url`.
fn classify_response(name: &str, url: &str, response: Result<Introduction, DialError>) -> Sibling {
    let response = match response {
        Ok(response) => response,
        Err(DialError { failure: DialFailure::UnknownName, .. }) => return Sibling::Absent,
        Err(DialError { failure: DialFailure::Unresolved, text }) => {
            return Sibling::Unresolved(text);
        }
        Err(DialError { text, .. }) => return Sibling::Unreachable(text),
    };
    let Introduction { cluster_id, is_leader, agreed, peer_urls, .. } = response;
    let is_other_pod =
        response.name != name || !(peer_urls.is_empty() || is_among(url, &peer_urls));
    // `volume` is the random id of the pod's data directory. It is 0 while the pod starts.
    if response.volume == 0 {
        Sibling::Starting
    } else if is_other_pod {
        Sibling::Unreachable("another pod has its last known address".to_owned())
    } else if cluster_id == 0 {
        Sibling::Empty
    } else {
        Sibling::Member { cluster_id, is_leader, agreed }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_of_the_same_name_in_another_namespace_is_no_sibling() {
        let url = |namespace| format!("http://a-1.a.{namespace}:2380");
        let response = |namespace| Introduction {
            name: "a-1".to_owned(),
            volume: 1,
            cluster_id: 5,
            peer_urls: vec![url(namespace)],
            ..Introduction::default()
        };
        let seen = |namespace| classify_response("a-1", &url("here"), Ok(response(namespace)));
        assert!(matches!(seen("here"), Sibling::Member { cluster_id: 5, .. }));
        assert!(matches!(seen("there"), Sibling::Unreachable(_)));
    }
}
