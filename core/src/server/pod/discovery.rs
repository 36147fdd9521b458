//! How a pod finds its cluster. `domain/cluster/siblings.rs` has the rules.

use std::time::Duration;

use metastore_proto::config::{PodSettings, Settings};
use metastore_proto::data_dir::JOINING;
use tokio::time::sleep;

use super::rejoin;
use super::restore::{self, Attempts};
use super::survey::survey;
use crate::api::transport::TOO_SMALL;
use crate::domain::Fault;
use crate::domain::cluster::siblings::{self, Replicas, Sibling, Siblings, Step};
use crate::replica::MemberStatus;
use crate::server::cluster::bootstrap::{self, Round, Start};
use crate::server::cluster::restored;
use crate::store::aside::Aside;
use crate::store::directory::{make_mark, remove_mark};

/// Each round looks up eight names, of which most do not exist.
const ROUND: Duration = Duration::from_millis(500);
const SURVEY_TIMEOUT: Duration = Duration::from_secs(4);
/// The longest that silent siblings delay the start of a pod that has data.
const CHECK_TIMEOUT: Duration = Duration::from_millis(500);

/// As [`bootstrap::first_members`].
pub(crate) async fn first_members(start: &Start<'_>, pod: &PodSettings) -> Result<Vec<u64>, Fault> {
    let (mut logged, mut attempts) = (String::new(), Attempts::default());
    let incarnations = loop {
        // Also after a restore.
        if let Some(identity) = start.directory.identity()? {
            refuse_second_cluster(pod, identity.cluster_id, start.status).await;
            break Vec::new();
        }
        match round(start, pod, &mut attempts).await? {
            Round::Done(incarnations) => break incarnations,
            Round::Again => {}
            Round::Waits(reason) => {
                if reason.contains(TOO_SMALL) {
                    rejoin::free_space(Aside::of(start.directory.path())).await;
                }
                bootstrap::report_wait(start.status, reason, &mut logged);
                sleep(ROUND).await;
            }
        }
    };
    start.status.set_waiting("");
    restore::finish(start)?;
    remove_mark(start.directory.path(), JOINING).map(|()| incarnations)
}

/// A pod with restored data waits as if it were to bootstrap: until no other pod can have data.
/// Otherwise several restored claims would become several clusters behind one Service.
pub(crate) async fn wait_if_restored(start: &Start<'_>) {
    let pod = start.settings.pod.as_ref().filter(|_| restored::is_pending(start.directory));
    let Some(pod) = pod else { return };
    let mut logged = String::new();
    loop {
        let siblings = survey(pod, SURVEY_TIMEOUT).await;
        let why = match siblings::next(pod.ordinal, &[], &replicas(pod, start.status), &siblings) {
            Step::Join(members) => {
                let names: Vec<_> = members.into_iter().map(|at| pod.name_of(at)).collect();
                format!("delete the claims and the pods of {}", names.join(", "))
            }
            Step::WaitFor(silent) => described(pod, &silent, &siblings),
            Step::WaitForReplicas(why) => why,
            _none_has_data => return start.status.set_waiting(""),
        };
        let reason = format!("this pod was restored, and all others must run without data: {why}");
        bootstrap::report_wait(start.status, reason, &mut logged);
        sleep(ROUND).await;
    }
}

async fn round(
    start: &Start<'_>,
    pod: &PodSettings,
    attempts: &mut Attempts,
) -> Result<Round, Fault> {
    let incarnation = start.directory.incarnation()?;
    let replicas = replicas(pod, start.status);
    let count = match replicas {
        Replicas::Known(count) | Replicas::Configured(count) => count,
        Replicas::Unknown(_) => 0,
    };
    let settings = &with_first_members(start.settings, pod, siblings::first_pods(count));
    start.service.set_identity(bootstrap::introduction(settings, &incarnation));
    let (start, siblings) = (&Start { settings, ..*start }, survey(pod, SURVEY_TIMEOUT).await);
    let knows_cluster = start.directory.path().join(JOINING).exists();
    let next = if pod.restore.is_some() { siblings::next_to_restore } else { siblings::next };
    Ok(match next(pod.ordinal, &incarnation.agreed, &replicas, &siblings) {
        Step::Bootstrap(_) | Step::Resume | Step::Restore if knows_cluster => Round::Waits(
            "this pod has no data, and no pod of the cluster that it was joining responds; scale the \
             StatefulSet up again, or delete this pod's claim to begin with an empty store"
                .to_owned(),
        ),
        Step::Join(members) => {
            if !knows_cluster {
                make_mark(start.directory.path(), JOINING)?;
            }
            let urls: Vec<_> = members.into_iter().map(|at| pod.url_of(at)).collect();
            match bootstrap::join_at(start, incarnation.number, &urls).await {
                Round::Waits(why) => Round::Waits(with_replicas(why, pod, &replicas)),
                done => done,
            }
        }
        Step::Bootstrap(1) => Round::Done(bootstrap::first_members(start).await?),
        Step::Bootstrap(_) | Step::Resume => bootstrap::round(start).await?,
        Step::Restore => attempts.next(start).await?,
        Step::WaitForRestore => Round::Waits(format!(
            "no pod has data, and {} restores it; see its log",
            pod.name_of(0)
        )),
        Step::WaitFor(silent) => Round::Waits(format!(
            "this pod has no data, and these pods may have some: {}",
            described(pod, &silent, &siblings)
        )),
        Step::WaitForReplicas(why) => Round::Waits(format!(
            "this pod has no data, and cannot tell whether other pods have: {why}"
        )),
        Step::WaitForCluster => Round::Waits(with_replicas(
            "this pod has no data, and no other pod has a cluster yet".to_owned(),
            pod,
            &replicas,
        )),
    })
}

fn replicas(pod: &PodSettings, status: &MemberStatus) -> Replicas {
    if !pod.manage_members {
        return Replicas::Configured(pod.replicas);
    }
    let silent = || Replicas::Unknown("the sidecar has not read the StatefulSet yet".to_owned());
    status.scale.get().replicas.unwrap_or_else(silent)
}

/// The settings with the first `count` pods as the listed members, if this pod is among them.
fn with_first_members(settings: &Settings, pod: &PodSettings, count: u32) -> Settings {
    let mut settings = settings.clone();
    if pod.ordinal < count {
        settings.member.cluster = pod.first_members(count);
    }
    settings
}

/// Adds why the cluster does not grow by this pod, if the StatefulSet is the reason.
fn with_replicas(why: String, pod: &PodSettings, replicas: &Replicas) -> String {
    match replicas {
        Replicas::Unknown(cause) => format!("{cause}, so {why}"),
        Replicas::Known(count) if pod.ordinal >= *count => {
            format!("the StatefulSet wants only {count} pods, so {why}")
        }
        _ => why,
    }
}

fn described(pod: &PodSettings, ordinals: &[u32], siblings: &Siblings) -> String {
    let one = |at: &u32| {
        let state = match siblings.get(at) {
            Some(Sibling::Unreachable(why) | Sibling::Unresolved(why)) => why,
            Some(Sibling::Starting) => "it is starting",
            _ => "its name does not resolve yet",
        };
        format!("{} ({state})", pod.name_of(*at))
    };
    ordinals.iter().map(one).collect::<Vec<_>>().join(", ")
}

/// Waits while a sibling leads another cluster. That happens if a pod lost its volume while all
/// others were scaled away: both clusters would serve behind one Service.
async fn refuse_second_cluster(pod: &PodSettings, cluster_id: u64, status: &MemberStatus) {
    let siblings = survey(pod, CHECK_TIMEOUT).await;
    let Some((leader, other)) = siblings::leader(&siblings).filter(|it| it.1 != cluster_id) else {
        return;
    };
    let reason = format!(
        "this pod has data of the cluster {cluster_id:x}, and {} leads the cluster {other:x}; delete the \
         PersistentVolumeClaims and the pods of the one that is not wanted",
        pod.name_of(leader)
    );
    tracing::error!("{reason}");
    status.set_waiting(&reason);
    // Silence proves nothing: that pod may only be restarting.
    loop {
        match survey(pod, SURVEY_TIMEOUT).await.get(&leader) {
            Some(Sibling::Empty) => break,
            Some(Sibling::Member { cluster_id: its, .. }) if *its == cluster_id => break,
            _ => sleep(ROUND).await,
        }
    }
    status.set_waiting("");
}
