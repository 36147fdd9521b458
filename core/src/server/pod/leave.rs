//! Keeps a stopping pod running, and voting, until it is known whether the pod is being scaled away
//! or only restarted.
//!
//! When a StatefulSet shrinks from three pods to one, the two stopping pods are the majority, so
//! they must be removed from the cluster while they still run. The sidecar requests the removal.
//! This file only delays the exit, after the member's clients have disconnected.

use std::time::Duration;

use metastore_domain::cluster::start::Rejoin;
use tokio::time::{Instant, sleep};

use crate::api::Context;
use crate::clock;
use crate::server::cluster::leaving::transfer_leadership;
use crate::store::directory::Aside;

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A sidecar that has not called for this long is gone: kubelet restarts nothing in a stopping pod.
const SIDECAR_SILENT_MS: i64 = 3000;

/// Returns when this member has been removed, when it is known to remain a member, or when the wait
/// times out. Does nothing unless the sidecar manages the members.
pub(crate) async fn settle(context: &Context) {
    let settings = context.settings().clone();
    let status = &context.replica.status;
    let Some(pod) = settings.pod.as_ref().filter(|pod| pod.manage_members) else { return };
    // Tell the sidecar that the clients are gone, so that a removal fails no request.
    status.scale.update(|scale| scale.may_leave = true);
    let began = Instant::now();
    loop {
        if status.state().is_removed {
            tracing::info!("this member has left the cluster");
            // Record that the next start must set the data aside and join as a new member. If this
            // write fails, that start learns of the removal from the other members.
            // A pod that is not scaled away may have been removed by a forced recovery.
            let is_scaled_away = status.scale.is_scaled_away(pod.ordinal);
            let reason = if is_scaled_away { Rejoin::Left } else { Rejoin::Removed };
            drop(Aside::of(&settings.member.data_dir).request(reason));
            return;
        }
        let scale = status.scale.get();
        let members = status.members();
        let is_alone = members.iter().all(|member| member.id == context.identity.member_id);
        if is_alone || scale.may_stop {
            break;
        }
        let is_sidecar_gone = clock::monotonic_ms() - status.admin_called_at() > SIDECAR_SILENT_MS;
        if is_sidecar_gone || began.elapsed() > pod.leave_timeout {
            tracing::warn!(
                reason = if is_sidecar_gone {
                    "the sidecar does not run"
                } else {
                    "METASTORE_LEAVE_TIMEOUT is over"
                },
                "this pod stops and stays a member; if it is scaled away, the leader's sidecar removes it"
            );
            break;
        }
        sleep(POLL_INTERVAL).await;
    }
    // Another stopping pod may have made this one the leader meanwhile.
    transfer_leadership(context).await;
}
