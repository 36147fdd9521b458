//! Decides which member is removed after a scale-down, and whether a stopping pod may exit. No I/O.
//!
//! A pod is *scaled away* if its ordinal is not below the StatefulSet's number of replicas. If its
//! member is still connected, the pod's own sidecar removes the member once its clients are gone.
//! Otherwise the leader's sidecar removes the member, or the sidecar of another leaving pod does.
//! Disconnected members are removed first, because they raise the quorum without voting.
//!
//! Core reports `may_leave` when its pod is stopping and its clients are gone. It then waits until
//! its member is removed, or until [`may_stop`] lets it exit as a member.
//!
//! If the StatefulSet is scaled to zero, no member is removed, because the same members come back.

use metastore_messages::admin::{PodMember, ScaleResponse};
use tokio::time::Instant;

use crate::kubernetes::stateful_set::ObservedStatefulSet;

/// Returns the member that this sidecar should remove now. The leader refuses the removal if it
/// would cost the quorum.
pub(super) fn removal(known: &ObservedStatefulSet, core: &ScaleResponse) -> Option<PodMember> {
    // A pod that may leave acts on the last known number of replicas, even if the Kubernetes API no
    // longer answers. Any other pod requires a current number.
    let reading = if core.may_leave { known.last } else { known.current() };
    let replicas = reading.map(|it| it.replicas).filter(|replicas| *replicas > 0)?;
    let scaled_away = || core.members.iter().filter(|member| member.ordinal >= replicas);
    let own_leaving = scaled_away().find(|member| member.is_own && core.may_leave);
    let is_responsible = own_leaving.is_some() || (core.is_leader && known.current().is_some());
    if !is_responsible {
        return None;
    }
    let disconnected = scaled_away().filter(|member| !member.is_connected);
    disconnected.max_by_key(|member| member.ordinal).or(own_leaving).copied()
}

/// Whether the stopping pod may exit now and remain a member.
///
/// This requires a state of the StatefulSet that was read after `stopping_since`, because the stop
/// may be the result of a scale-down that the sidecar has not seen yet. The pod also waits for
/// connected pods that are scaled away, because their removal may need its vote.
pub(super) fn may_stop(
    known: &ObservedStatefulSet,
    ordinal: u32,
    members: &[PodMember],
    stopping_since: Option<Instant>,
) -> bool {
    let (Some(reading), Some(stopping_since)) = (known.last, stopping_since) else { return false };
    let is_vote_needed = members.iter().any(|it| it.ordinal >= reading.replicas && it.is_connected);
    let is_scaled_away = ordinal >= reading.replicas;
    let is_read_after_stop = reading.read_began_at >= stopping_since;
    // With no replicas, an older state is enough: an uninstall also deletes the Role, so no later
    // state could be read.
    reading.replicas == 0 || (is_read_after_stop && !is_scaled_away && !is_vote_needed)
}

/// Whether the stopping pod was created from another template than the StatefulSet now has.
/// Kubernetes calls the hash of a template its *revision*, which is unrelated to the store's.
///
/// * `Some(true)`: the hashes differ.
/// * `Some(false)`: the hashes are equal, or the pod has no hash to compare.
/// * `None`: the pod is not stopping, or the answer is not known yet.
///
/// Equal hashes count only if the StatefulSet was read after `stopping_since`, because its
/// controller deletes a pod before it records the new hash.
pub(super) fn is_outdated(
    known: &ObservedStatefulSet,
    own_template_hash: Option<&String>,
    stopping_since: Option<Instant>,
) -> Option<bool> {
    let stopping_since = stopping_since?;
    let Some(own_template_hash) = own_template_hash else { return Some(false) };
    let current_template_hash = known.revision.as_ref()?;
    if current_template_hash != own_template_hash {
        return Some(true);
    }
    let is_read_after_stop = known.last?.read_began_at >= stopping_since;
    if is_read_after_stop { Some(false) } else { None }
}

/// Advice if the cluster has no leader because too many of its pods are scaled away.
pub(super) fn lost_by_scaling(known: &ObservedStatefulSet, core: &ScaleResponse) -> Option<String> {
    let replicas = known.current()?.replicas;
    let remaining = core.members.iter().filter(|member| member.ordinal < replicas).count();
    let former_replicas = core.members.iter().map(|member| member.ordinal + 1).max()?;
    let is_majority = 2 * remaining > core.members.len();
    (!core.has_leader && replicas > 0 && !is_majority).then(|| {
        format!(
            "the StatefulSet has {replicas} of the cluster's {former_replicas} pods, which is no \
             majority; scale it to {former_replicas} and then down again, or see \
             docs/operations/recovery.md#when-most-volumes-are-lost"
        )
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::kubernetes::api::timed_out;
    use crate::kubernetes::stateful_set::Reading;

    fn known(replicas: u32) -> ObservedStatefulSet {
        let reading = Reading { replicas, read_began_at: Instant::now() };
        ObservedStatefulSet { last: Some(reading), revision: Some("new".to_owned()), error: None }
    }

    fn outdated(replicas: u32) -> ObservedStatefulSet {
        ObservedStatefulSet { error: Some(timed_out()), ..known(replicas) }
    }

    /// Five members as the pod `own` sees them.
    fn core(own: u32, down: &[u32]) -> ScaleResponse {
        let member = |ordinal: u32| PodMember {
            id: ordinal.into(),
            ordinal,
            is_own: ordinal == own,
            is_connected: !down.contains(&ordinal),
        };
        ScaleResponse { members: (0..5).map(member).collect(), ..ScaleResponse::default() }
    }

    #[test]
    fn only_members_that_are_scaled_away_and_serve_no_clients_are_removed() {
        let leader = |down| ScaleResponse { is_leader: true, ..core(0, down) };
        let leaving = |own, down| ScaleResponse { may_leave: true, ..core(own, down) };
        for (case, known, core, expected) in [
            ("a wanted member is down", known(5), leader(&[4]), None),
            ("an unwanted one still serves", known(3), leader(&[1]), None),
            ("unwanted ones are down", known(3), leader(&[3, 4]), Some(4)),
            ("a follower leaves that to the leader", known(3), core(0, &[4]), None),
            ("the API is away", outdated(3), leader(&[4]), None),
            ("all pods go", known(0), leaving(4, &[3]), None),
            ("a wanted pod restarts", known(3), leaving(2, &[4]), None),
            ("a pod leaves", known(3), leaving(3, &[]), Some(3)),
            ("a pod leaves while the API is away", outdated(3), leaving(3, &[]), Some(3)),
            ("a dead one goes before it", known(1), leaving(3, &[2]), Some(2)),
            ("nothing is known", ObservedStatefulSet::default(), leaving(4, &[]), None),
        ] {
            assert_eq!(removal(&known, &core).map(|it| it.ordinal), expected, "{case}");
        }
    }

    #[test]
    fn a_pod_stops_at_once_only_on_a_state_from_after_its_stop_began() {
        let before = Some(Instant::now());
        let three = known(3);
        let none = outdated(0);
        let after = Some(Instant::now() + Duration::from_secs(1));
        assert!(may_stop(&three, 2, &[], before));
        assert!(!may_stop(&three, 3, &[], before));
        assert!(!may_stop(&three, 2, &[], after));
        assert!(!may_stop(&three, 2, &[], None));
        assert!(!may_stop(&three, 0, &core(0, &[3]).members, before));
        assert!(may_stop(&three, 0, &core(0, &[3, 4]).members, before));
        assert!(may_stop(&none, 2, &[], after));
    }

    #[test]
    fn a_pod_is_current_only_by_a_state_from_after_its_stop_began() {
        let before = Some(Instant::now());
        let known = known(3);
        let [old, new] = ["old", "new"].map(str::to_owned);
        let after = Some(Instant::now() + Duration::from_secs(1));
        assert_eq!(is_outdated(&known, Some(&old), None), None);
        assert_eq!(is_outdated(&known, Some(&old), after), Some(true));
        assert_eq!(is_outdated(&known, Some(&new), after), None);
        assert_eq!(is_outdated(&known, Some(&new), before), Some(false));
        assert_eq!(is_outdated(&known, None, after), Some(false));
    }

    #[test]
    fn a_majority_that_is_scaled_away_is_named() {
        assert!(lost_by_scaling(&known(2), &core(0, &[])).unwrap().contains("scale it to 5"));
        assert_eq!(lost_by_scaling(&known(3), &core(0, &[])), None);
    }
}
