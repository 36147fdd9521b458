//! Describes what a start waits for. A description consists of a sentence for the operator, and of
//! fields from which the sidecar learns whether this pod has data.
//!
//! A `Waiting` that is converted from a string has only the sentence. Its constructors
//! `this_pod_has_no_data` and `no_pod_has_data` also set `has_no_data`, and begin the sentence with
//! the words of their name. Their argument is the rest: "this pod has no data, and ...".

use metastore_domain::cluster::siblings::Siblings;
use metastore_domain::cluster::start::{Facts, Wait};
use metastore_settings::{PodSettings, Settings};

use super::explain::{NOTHING_TO_PROMOTE, beside_etcd};
use crate::replica::Waiting;
use crate::server::cluster::bootstrap::Responses;
use crate::server::cluster::restored;
use crate::server::pod::discovery::{describe_pods, prefix_replicas_cause};

/// The start of the sentence for a pod whose data was restored from a backup.
const RESTORED: &str = "this pod was restored, and all others must run without data";

/// Describes `wait`. `responses` come from the cluster's first members, which the settings or DNS
/// list. `objection` says why the sidecar allows no empty store.
pub(super) fn describe(
    settings: &Settings,
    facts: &Facts,
    responses: &Responses,
    objection: &Waiting,
    wait: &Wait,
) -> Waiting {
    // The siblings are the other pods, or on a host the other listed members.
    let not_asked_yet = Siblings::new();
    let siblings =
        facts.progress.siblings.as_ref().map_or(&not_asked_yet, |(_, siblings)| siblings);
    match (wait, &settings.pod) {
        // These waits occur both on a host and in a pod.
        (Wait::Bootstrap(reason), pod) => responses.explain(reason, pod.is_some()).into(),
        (Wait::BesideEtcd, _) => beside_etcd(settings).into(),
        (Wait::OnlyJoins, _) => only_joins(settings),
        (Wait::EarlierStore, _) => objection.clone(),
        (Wait::Copy, _) => first_copy_under_way(settings, facts),

        // These are the waits of a pod.
        (Wait::KnownCluster, Some(_)) => known_cluster_is_silent(),
        (Wait::WithData(ordinals), Some(pod)) => other_pods_have_data(pod, ordinals),
        (Wait::Silent(ordinals), Some(pod)) => {
            other_pods_are_silent(facts, pod, ordinals, siblings)
        }
        (Wait::Replicas(cause), Some(_)) => replicas_are_unknown(facts, cause),
        (Wait::Cluster, Some(pod)) => no_cluster_yet(facts, pod),
        (Wait::Restore, Some(pod)) => restore_under_way(pod),

        // A host has the waits of a pod only if its data was restored.
        (_, None) => restored::explain(settings, siblings).into(),
    }
}

fn first_copy_under_way(settings: &Settings, facts: &Facts) -> Waiting {
    let first = first_member(settings, facts);
    format!("no member has data, and {first} copies the source; see its log").into()
}

fn known_cluster_is_silent() -> Waiting {
    Waiting::this_pod_has_no_data(
        "no pod of the cluster that it was joining responds; scale the StatefulSet up again, \
         or delete this pod's claim to begin with an empty store",
    )
}

/// Describes the wait of a restored pod while the pods `ordinals` have data of their own.
fn other_pods_have_data(pod: &PodSettings, ordinals: &[u32]) -> Waiting {
    let names = pod_names(pod, ordinals).join(", ");
    let sentence = format!(
        "{RESTORED}: the data of {names} may be newer; copy it, and then delete their claims and pods"
    );
    sentence.into()
}

/// Describes the wait for the pods `ordinals`, which have not said whether they have data.
fn other_pods_are_silent(
    facts: &Facts,
    pod: &PodSettings,
    ordinals: &[u32],
    siblings: &Siblings,
) -> Waiting {
    let pods = describe_pods(pod, ordinals, siblings);
    if facts.disk.is_restored {
        return format!("{RESTORED}: {pods}").into();
    }
    let waiting = Waiting::this_pod_has_no_data(&format!("these pods may have some: {pods}"));
    Waiting { silent_pods: pod_names(pod, ordinals), ..waiting }
}

/// Describes the wait of a pod that cannot tell which other pods exist, because the StatefulSet's
/// number of replicas is unknown.
fn replicas_are_unknown(facts: &Facts, cause: &str) -> Waiting {
    if facts.disk.is_restored {
        return format!("{RESTORED}: {cause}").into();
    }
    Waiting::this_pod_has_no_data(&format!("cannot tell whether other pods have: {cause}"))
}

/// Describes the wait until the pods with lower ordinals have created the cluster.
fn no_cluster_yet(facts: &Facts, pod: &PodSettings) -> Waiting {
    let mut waiting = Waiting::this_pod_has_no_data("no other pod has a cluster yet");
    // The StatefulSet's number of replicas may be the cause, which the sentence then names first.
    if let Some((replicas, _)) = &facts.progress.siblings {
        waiting.reason = prefix_replicas_cause(waiting.reason, pod, replicas);
    }
    waiting
}

/// Describes the wait until pod 0 has restored the data.
fn restore_under_way(pod: &PodSettings) -> Waiting {
    Waiting::no_pod_has_data(&format!("{} restores it; see its log", pod.name_of(0)))
}

/// Describes the wait of a member that may join a cluster, but must not create one.
fn only_joins(settings: &Settings) -> Waiting {
    if settings.follow.promote.is_some() {
        return Waiting::no_pod_has_data(NOTHING_TO_PROMOTE);
    }
    let mut reason = "no listed member has a cluster, and \
        METASTORE_INITIAL_CLUSTER_STATE=existing allows no new one"
        .to_owned();
    if !settings.follow.urls.is_empty() {
        reason.push_str("; to make a new copy of the source, set it to new on all members");
    }
    reason.into()
}

/// The name of the member that makes a standby's first copy: pod 0, or the first listed member.
fn first_member(settings: &Settings, facts: &Facts) -> String {
    if let Some(pod) = &settings.pod {
        return pod.name_of(0);
    }
    let first = facts.progress.listed.as_ref().and_then(|listed| listed.members.first());
    first.map(|(name, _)| name.clone()).unwrap_or_default()
}

fn pod_names(pod: &PodSettings, ordinals: &[u32]) -> Vec<String> {
    ordinals.iter().map(|ordinal| pod.name_of(*ordinal)).collect()
}

#[cfg(test)]
mod tests {
    use metastore_domain::cluster::start::StartProgress;

    use super::*;
    use crate::server::start::facts;

    fn waiting(why: &Wait, is_restored: bool) -> Waiting {
        let directory = tempfile::tempdir().unwrap();
        let variables = [
            ("METASTORE_DATA_DIR", directory.path().to_str().unwrap()),
            ("METASTORE_NAME", "a-2"),
            ("METASTORE_STATEFUL_SET", "a"),
            ("METASTORE_INITIAL_ADVERTISE_PEER_URLS", "http://a-2.a:2380"),
        ];
        let variables = variables.map(|(name, value)| (name.into(), value.into()));
        let settings =
            metastore_settings::review(variables, metastore_settings::read_file).settings;
        let mut disk = facts::read_disk(&settings);
        disk.is_restored = is_restored;
        let facts = Facts {
            disk,
            options: facts::start_options(&settings, true),
            progress: StartProgress::default(),
        };
        describe(&settings, &facts, &Responses::default(), &Waiting::default(), why)
    }

    #[test]
    fn each_wait_without_data_is_reported_as_such() {
        let replicas = Wait::Replicas("forbidden".to_owned());
        let waits =
            [Wait::KnownCluster, Wait::Silent(vec![0]), replicas, Wait::Cluster, Wait::Restore];
        for why in waits {
            let waiting = waiting(&why, false);
            assert!(waiting.has_no_data, "{waiting:?}");
        }
    }

    #[test]
    fn a_restored_pod_has_data() {
        let replicas = Wait::Replicas("forbidden".to_owned());
        for why in [Wait::WithData(vec![0]), Wait::Silent(vec![0]), replicas] {
            let waiting = waiting(&why, true);
            assert!(!waiting.has_no_data, "{waiting:?}");
            assert!(waiting.silent_pods.is_empty(), "{waiting:?}");
        }
    }

    #[test]
    fn silent_pods_are_named_in_a_field_and_in_the_sentence() {
        let waiting = waiting(&Wait::Silent(vec![0, 1]), false);
        assert_eq!(waiting.silent_pods, ["a-0", "a-1"]);
        let sentence = "this pod has no data, and these pods may have some: a-0 (";
        assert!(waiting.reason.starts_with(sentence), "{waiting:?}");
    }
}
