//! A stopping pod keeps its vote until it is known whether it goes for good.
//!
//! When three pods become one, the two that go are the majority: they must be removed while they
//! run. The sidecar asks for the removal. This only holds the process, after its clients are gone.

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

/// Returns when this member is removed, is to stay a member, or has waited in vain.
pub(crate) async fn settle(context: &Context) {
    let settings = context.settings().clone();
    let status = &context.replica.status;
    let Some(pod) = settings.pod.as_ref().filter(|pod| pod.manage_members) else { return };
    status.scale.update(|scale| scale.may_leave = true);
    let began = Instant::now();
    loop {
        if status.state().is_removed {
            tracing::info!("this member has left the cluster");
            // Without the file, the other members tell the next start of the removal.
            drop(Aside::of(&settings.member.data_dir).request(Rejoin::Left));
            return;
        }
        let scale = status.scale.get();
        let members = status.members();
        let is_alone = members.iter().all(|member| member.id == context.identity.member_id);
        if is_alone || scale.may_stop {
            break;
        }
        let is_silent = clock::monotonic_ms() - status.admin_called_at() > SIDECAR_SILENT_MS;
        if is_silent || began.elapsed() > pod.leave_timeout {
            tracing::warn!(
                reason = if is_silent {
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
