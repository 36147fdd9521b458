//! What a pod without data concludes from the other pods of its StatefulSet.
//!
//! The number of pods can change without any pod's settings, so a pod has no list to believe. It
//! asks every ordinal that a member could have, and bootstraps only if each wanted pod has
//! responded that it has no data. `bootstrap.rs` then makes these pods agree.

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
    Empty,
    Member {
        cluster_id: u64,
        is_leader: bool,
        /// The incarnations that bootstrapped the cluster, if it is one of them.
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
    /// These pods may have data.
    WaitFor(Vec<u32>),
    /// The number of pods is not known.
    WaitForReplicas(String),
    /// Only pods with lower ordinals bootstrap.
    WaitForCluster,
    /// No pod has data, and this one restores it.
    Restore,
    /// No pod has data, and pod 0 restores it.
    WaitForRestore,
}

/// The next step of the pod `own`, which has agreed to the list `agreed` if that is not empty.
pub fn next(own: u32, agreed: &[u64], replicas: &Replicas, siblings: &Siblings) -> DiscoveryStep {
    let ordinals_where = |test: &dyn Fn(u32, &Sibling) -> bool| -> Vec<u32> {
        let matching = siblings.iter().filter(|(ordinal, sibling)| test(**ordinal, sibling));
        matching.map(|(ordinal, _)| *ordinal).collect()
    };
    let members = ordinals_where(&|_, it| matches!(it, Sibling::Member { .. }));
    let partners = ordinals_where(&|_, sibling| match sibling {
        Sibling::Member { agreed: theirs, .. } => theirs == agreed,
        _ => false,
    });
    if !agreed.is_empty() && (members.is_empty() || !partners.is_empty()) {
        return DiscoveryStep::Resume;
    }
    if !members.is_empty() {
        return DiscoveryStep::Join(members);
    }

    let (count, is_certain) = match replicas {
        Replicas::Known(count) => (*count, true),
        Replicas::Configured(count) => (*count, false),
        Replicas::Unknown(why) => return DiscoveryStep::WaitForReplicas(why.clone()),
    };
    let first = first_pods(count);
    let silent = ordinals_where(&|ordinal, sibling| match sibling {
        Sibling::Empty | Sibling::Member { .. } => false,
        Sibling::Starting | Sibling::Unreachable(_) => true,
        Sibling::Unresolved(_) => ordinal < count || !is_certain,
        Sibling::Absent => ordinal < first,
    });
    if !silent.is_empty() {
        return DiscoveryStep::WaitFor(silent);
    }
    if own < first { DiscoveryStep::Bootstrap(first) } else { DiscoveryStep::WaitForCluster }
}

/// As [`next`], for a pod whose settings name data to restore. It never begins an empty cluster,
/// not even one to which it has agreed before it had these settings.
pub fn next_to_restore(
    own: u32,
    agreed: &[u64],
    replicas: &Replicas,
    siblings: &Siblings,
) -> DiscoveryStep {
    let has_cluster = siblings.values().any(|it| matches!(it, Sibling::Member { .. }));
    match next(own, if has_cluster { agreed } else { &[] }, replicas, siblings) {
        DiscoveryStep::Bootstrap(_) if own == 0 => DiscoveryStep::Restore,
        DiscoveryStep::Bootstrap(_) => DiscoveryStep::WaitForRestore,
        step => step,
    }
}

/// How many of `replicas` pods bootstrap the cluster.
pub fn first_pods(replicas: u32) -> u32 {
    replicas.min(u32::try_from(VOTERS_MAX).unwrap_or(u32::MAX))
}

/// The pod that leads a cluster, and the id of that cluster.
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
