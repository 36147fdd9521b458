//! What the sidecar has told this pod of its StatefulSet.

use metastore_domain::cluster::rollout::Decision;
use metastore_domain::cluster::siblings::Replicas;
use parking_lot::Mutex;

#[derive(Debug, Default)]
pub struct Scale(Mutex<ScaleState>);

#[derive(Debug, Clone, Default)]
pub struct ScaleState {
    /// `None` until the sidecar's first call.
    pub replicas: Option<Replicas>,
    /// The pod stops, and is not scaled away.
    pub may_stop: bool,
    /// The member's clients are gone, so its removal fails no request.
    pub may_leave: bool,
    /// When damaged or foreign data was set aside, in seconds since the epoch.
    pub set_aside_at: Option<u64>,
    /// Whether the pod has been outdated since it began to stop; `None`: not known.
    pub is_outdated: Option<bool>,
    pub drain: Option<Drain>,
}

/// The progress of the preStop hook. Times are by the monotonic clock.
#[derive(Debug, Clone)]
pub struct Drain {
    pub began_at: i64,
    /// When the member last had a leader.
    pub leader_at: i64,
    pub decision: Option<Decision>,
}

impl Scale {
    pub fn get(&self) -> ScaleState {
        self.0.lock().clone()
    }

    pub fn update(&self, change: impl FnOnce(&mut ScaleState)) {
        change(&mut self.0.lock());
    }

    /// Whether the member keeps voting until the quorum can spare it.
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
