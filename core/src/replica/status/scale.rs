//! What the sidecar has reported about this pod's Kubernetes StatefulSet, and the progress of the
//! pod's shutdown. A pod is *scaled away* if the StatefulSet has too few replicas to include its
//! ordinal. The member of such a pod has to leave the cluster.

use metastore_domain::cluster::rollout::Decision;
use metastore_domain::cluster::siblings::Replicas;
use parking_lot::Mutex;

#[derive(Debug, Default)]
pub struct Scale(Mutex<ScaleState>);

#[derive(Debug, Clone, Default)]
pub struct ScaleState {
    /// The StatefulSet's number of replicas. `None` until the sidecar's first call.
    pub replicas: Option<Replicas>,
    /// The pod is stopping but is not scaled away, so its member may stop without leaving the
    /// cluster.
    pub may_stop: bool,
    /// The member's clients are gone, so its removal fails no request.
    pub may_leave: bool,
    /// When data that is still kept was moved to a subdirectory so that the pod could join again,
    /// in seconds since the epoch.
    pub set_aside_at: Option<u64>,
    /// Whether the pod was outdated, and so due for replacement by a rollout, at any time since it
    /// began to stop. `None` if that is not known.
    pub is_outdated: Option<bool>,
    pub drain: Option<Drain>,
}

/// The progress of the preStop hook. Times are by the monotonic clock.
#[derive(Debug, Clone)]
pub struct Drain {
    pub began_at: i64,
    /// When the member last had a leader.
    pub had_leader_at: i64,
    pub decision: Option<Decision>,
}

impl Scale {
    pub fn get(&self) -> ScaleState {
        self.0.lock().clone()
    }

    pub fn update(&self, change: impl FnOnce(&mut ScaleState)) {
        change(&mut self.0.lock());
    }

    /// Whether the preStop hook is delaying the stop, so that the member keeps voting until the
    /// quorum no longer needs it.
    pub fn is_waiting(&self) -> bool {
        let state = self.0.lock();
        let decision = state.drain.as_ref().and_then(|it| it.decision.as_ref());
        matches!(decision, Some(Decision::WaitForLeader | Decision::WaitForVoters(_)))
    }

    /// Whether the StatefulSet is known to want the pod with this ordinal.
    pub fn wants(&self, ordinal: u32) -> bool {
        matches!(self.0.lock().replicas, Some(Replicas::Known(count)) if ordinal < count)
    }

    /// Whether the StatefulSet is known to have too few replicas for the pod with this ordinal.
    pub fn is_scaled_away(&self, ordinal: u32) -> bool {
        matches!(self.0.lock().replicas, Some(Replicas::Known(count)) if count <= ordinal)
    }
}
