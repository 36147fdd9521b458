//! Decides what a pod without data does, based on its *siblings*: the other pods of its
//! StatefulSet.
//!
//! The number of pods can change without a change to any pod's settings, so a pod cannot rely on a
//! configured member list. It asks every ordinal that a member could have, and bootstraps only if
//! each expected pod has responded that it has no data. In `bootstrap.rs`, these pods then *agree*
//! to a list of their incarnations, the random numbers that identify their data directories.

use std::collections::BTreeMap;

use super::membership::VOTERS_MAX;

/// What a handshake with the pod of some ordinal has shown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Sibling {
    /// The name server says that there is no such pod.
    Absent,
    /// The name server fails, with this error.
    Unresolved(String),
    /// There is no response, for this reason.
    Unreachable(String),
    /// It runs, and has not said yet whether it has data.
    Starting,
    /// The pod runs, and has no data.
    Empty,
    Member {
        cluster_id: u64,
        is_leader: bool,
        /// The incarnations that bootstrapped the cluster, if this pod was among them.
        agreed: Vec<u64>,
    },
}

/// The other pods, by ordinal.
pub type Siblings = BTreeMap<u32, Sibling>;

/// How many pods the StatefulSet wants.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Replicas {
    /// From the Kubernetes API.
    Known(u32),
    /// From the settings. The StatefulSet may have been scaled since.
    Configured(u32),
    /// The Kubernetes API does not answer, for this reason.
    Unknown(String),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DiscoveryStep {
    /// Join the cluster of these pods.
    Join(Vec<u32>),
    /// Bootstrap with this many pods.
    Bootstrap(u32),
    /// Go on with the bootstrap to which this pod has agreed.
    Resume,
    /// Wait for these pods, because they may have data.
    WaitFor(Vec<u32>),
    /// The number of pods is not known.
    WaitForReplicas(String),
    /// Wait until pods with lower ordinals have bootstrapped the cluster.
    WaitForCluster,
    /// No pod has data, and this one restores it.
    Restore,
    /// No pod has data, and pod 0 restores it.
    WaitForRestore,
}

/// Returns the next step of the pod with the ordinal `own`. `agreed` is the list to which that pod
/// has agreed, or empty if it has not agreed to one.
pub fn next(own: u32, agreed: &[u64], replicas: &Replicas, siblings: &Siblings) -> DiscoveryStep {
    let members = ordinals_where(siblings, |_, it| matches!(it, Sibling::Member { .. }));
    let began_with_agreed_list = |sibling: &Sibling| match sibling {
        Sibling::Member { agreed: theirs, .. } => theirs == agreed,
        _ => false,
    };
    // An agreement is abandoned only if a cluster exists and no member of it shares the agreement.
    let has_agreed = !agreed.is_empty();
    let agreement_holds = members.is_empty() || siblings.values().any(began_with_agreed_list);
    if has_agreed && agreement_holds {
        return DiscoveryStep::Resume;
    }
    if !members.is_empty() {
        return DiscoveryStep::Join(members);
    }
    next_without_cluster(own, replicas, siblings)
}

/// The next step of a pod that has agreed to no list, and has found no sibling with data.
fn next_without_cluster(own: u32, replicas: &Replicas, siblings: &Siblings) -> DiscoveryStep {
    let replica_count = match replicas {
        Replicas::Known(count) | Replicas::Configured(count) => *count,
        Replicas::Unknown(why) => return DiscoveryStep::WaitForReplicas(why.clone()),
    };
    let is_count_certain = matches!(replicas, Replicas::Known(_));
    let bootstrap_count = bootstrap_pod_count(replica_count);
    let to_wait_for = ordinals_where(siblings, |ordinal, sibling| match sibling {
        Sibling::Empty | Sibling::Member { .. } => false,
        Sibling::Starting | Sibling::Unreachable(_) => true,
        // A DNS failure is ignored only for a pod that is certainly beyond the replica count.
        Sibling::Unresolved(_) => ordinal < replica_count || !is_count_certain,
        // A pod that must take part in the bootstrap has not been created yet.
        Sibling::Absent => ordinal < bootstrap_count,
    });
    if !to_wait_for.is_empty() {
        return DiscoveryStep::WaitFor(to_wait_for);
    }
    if own < bootstrap_count {
        DiscoveryStep::Bootstrap(bootstrap_count)
    } else {
        DiscoveryStep::WaitForCluster
    }
}

fn ordinals_where(siblings: &Siblings, test: impl Fn(u32, &Sibling) -> bool) -> Vec<u32> {
    let matching = siblings.iter().filter(|(ordinal, sibling)| test(**ordinal, sibling));
    matching.map(|(ordinal, _)| *ordinal).collect()
}

/// Like [`next`], for a pod whose settings name data to restore. Such a pod never begins an empty
/// cluster, even if it agreed to a bootstrap before it had these settings.
pub fn next_to_restore(
    own: u32,
    agreed: &[u64],
    replicas: &Replicas,
    siblings: &Siblings,
) -> DiscoveryStep {
    let has_cluster = siblings.values().any(|it| matches!(it, Sibling::Member { .. }));
    // The agreement is ignored unless a cluster exists, because it would begin an empty one.
    let agreed = if has_cluster { agreed } else { &[] };
    match next(own, agreed, replicas, siblings) {
        DiscoveryStep::Bootstrap(_) if own == 0 => DiscoveryStep::Restore,
        DiscoveryStep::Bootstrap(_) => DiscoveryStep::WaitForRestore,
        step => step,
    }
}

/// How many of `replicas` pods bootstrap the cluster.
pub fn bootstrap_pod_count(replicas: u32) -> u32 {
    replicas.min(u32::try_from(VOTERS_MAX).unwrap_or(u32::MAX))
}

/// Returns the ordinal of a pod that leads a cluster, and the id of that cluster.
pub fn leader(siblings: &Siblings) -> Option<(u32, u64)> {
    siblings.iter().find_map(|(at, sibling)| match sibling {
        Sibling::Member { cluster_id, is_leader: true, .. } => Some((*at, *cluster_id)),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::Replicas::{Configured, Known, Unknown};
    use super::Sibling::{Absent, Empty, Starting};
    use super::*;

    fn member(agreed: &[u64]) -> Sibling {
        Sibling::Member { cluster_id: 1, is_leader: false, agreed: agreed.to_vec() }
    }

    /// Pod 0 sees these as pods 1 and 2.
    fn of_first(agreed: &[u64], replicas: &Replicas, others: [Sibling; 2]) -> DiscoveryStep {
        next(0, agreed, replicas, &(1..).zip(others).collect())
    }

    #[test]
    fn a_pod_joins_a_sibling_with_data_whatever_the_number_of_pods_is() {
        for replicas in [Known(1), Configured(1), Unknown("away".to_owned())] {
            assert_eq!(
                of_first(&[], &replicas, [Absent, member(&[])]),
                DiscoveryStep::Join(vec![2])
            );
        }
    }

    #[test]
    fn a_pod_bootstraps_only_when_no_sibling_can_have_data() {
        let no_dns = || Sibling::Unresolved("timeout".to_owned());
        let down = || Sibling::Unreachable("connection refused".to_owned());
        for (replicas, others, expected) in [
            (Known(1), [Absent, Absent], DiscoveryStep::Bootstrap(1)),
            (Known(3), [Empty, Empty], DiscoveryStep::Bootstrap(3)),
            (Known(3), [Empty, Absent], DiscoveryStep::WaitFor(vec![2])),
            (Known(3), [down(), Empty], DiscoveryStep::WaitFor(vec![1])),
            (Known(1), [Starting, down()], DiscoveryStep::WaitFor(vec![1, 2])),
            (Known(1), [no_dns(), no_dns()], DiscoveryStep::Bootstrap(1)),
            (Known(0), [Absent, Absent], DiscoveryStep::WaitForCluster),
            (Configured(1), [Absent, Absent], DiscoveryStep::Bootstrap(1)),
            (Configured(1), [Absent, no_dns()], DiscoveryStep::WaitFor(vec![2])),
            (
                Unknown("away".to_owned()),
                [Absent, Absent],
                DiscoveryStep::WaitForReplicas("away".into()),
            ),
        ] {
            assert_eq!(
                of_first(&[], &replicas, others.clone()),
                expected,
                "{replicas:?} {others:?}"
            );
        }
    }

    #[test]
    fn only_pod_0_restores_and_only_when_no_sibling_can_have_data() {
        for (own, agreed, others, expected) in [
            (0, &[][..], [Empty, Empty], DiscoveryStep::Restore),
            (1, &[], [Empty, Empty], DiscoveryStep::WaitForRestore),
            (0, &[], [Empty, Absent], DiscoveryStep::WaitFor(vec![2])),
            (0, &[], [Empty, member(&[])], DiscoveryStep::Join(vec![2])),
            (1, &[], [member(&[]), Empty], DiscoveryStep::Join(vec![0])),
            (0, &[4, 5], [Empty, Empty], DiscoveryStep::Restore),
            (2, &[4, 5], [Empty, Empty], DiscoveryStep::WaitForRestore),
            (0, &[4, 5], [Starting, Empty], DiscoveryStep::WaitFor(vec![1])),
            (0, &[4, 5], [Empty, member(&[4, 5])], DiscoveryStep::Resume),
        ] {
            let siblings = (0..3).filter(|at| *at != own).zip(others).collect();
            assert_eq!(
                next_to_restore(own, agreed, &Known(3), &siblings),
                expected,
                "{siblings:?}"
            );
        }
    }

    #[test]
    fn at_most_seven_pods_bootstrap() {
        let others = |own| (0..9).filter(|at| *at != own).map(|at| (at, Empty)).collect();
        assert_eq!(next(6, &[], &Known(9), &others(6)), DiscoveryStep::Bootstrap(7));
        assert_eq!(next(7, &[], &Known(9), &others(7)), DiscoveryStep::WaitForCluster);
    }

    #[test]
    fn an_agreement_holds_unless_other_pods_have_a_cluster() {
        assert_eq!(of_first(&[4, 5], &Known(1), [Absent, Absent]), DiscoveryStep::Resume);
        assert_eq!(
            of_first(&[4, 5], &Known(3), [member(&[4, 5]), member(&[])]),
            DiscoveryStep::Resume
        );
        assert_eq!(
            of_first(&[4, 5], &Known(3), [Empty, member(&[])]),
            DiscoveryStep::Join(vec![2])
        );
    }
}
