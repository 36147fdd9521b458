//! The admin RPC `Alarm`, which raises or clears the alarm NOSPACE.
//!
//! Core monitors its disk itself, and clears the alarm when there is enough space. Sidecars of
//! earlier versions, however, raise the alarm by their own, possibly stricter, thresholds. Core
//! therefore *holds* a disk alarm that was raised through this RPC: it does not clear it for some
//! time.

use std::sync::Arc;
use std::time::Duration;

use metastore_domain::Command;
use metastore_domain::alarm::{AlarmCause, AlarmKind};
use metastore_messages::admin as pb;
use parking_lot::Mutex;
use tokio::task::AbortHandle;
use tonic::Status;

use super::observe;
use crate::api::worker::proposals::AS_MEMBER;
use crate::api::worker::state::Worker;
use crate::replica::MemberStatus;

/// How long core holds a disk alarm. A sidecar that still wants the alarm raises it again.
const HOLD: Duration = Duration::from_secs(300);

/// Serves the RPC.
#[derive(Debug, Default)]
pub(super) struct Alarms {
    /// The task that ends the current hold, if there is one.
    hold_timer: Mutex<Option<AbortHandle>>,
}

impl Alarms {
    pub(super) async fn change(
        &self,
        worker: &Worker,
        request: pb::AlarmRequest,
    ) -> Result<pb::AlarmResponse, Status> {
        let cause = match request.cause() {
            pb::AlarmCause::Quota => AlarmCause::Quota,
            pb::AlarmCause::Disk => AlarmCause::Disk,
            pb::AlarmCause::Operator => AlarmCause::Operator,
            pb::AlarmCause::Unspecified | pb::AlarmCause::Comparison => {
                let text = "metastore: an alarm needs a cause: the quota, the disk or an operator";
                return Err(Status::invalid_argument(text));
            }
        };
        let status = &worker.context.replica.status;
        if cause == AlarmCause::Disk {
            self.set_hold(status, request.raise);
        }
        let member = worker.context.identity.member_id;
        let kind = AlarmKind::NoSpace;
        let command = if request.raise {
            Command::RaiseAlarm { member, kind, cause }
        } else {
            Command::ClearAlarm { member, kind, cause }
        };
        worker.propose(command, AS_MEMBER).await?;
        Ok(pb::AlarmResponse { alarms: status.alarms().into_iter().map(observe::alarm).collect() })
    }

    /// Starts a new hold of [`HOLD`] if `is_held` is true, and otherwise ends the current hold.
    fn set_hold(&self, status: &Arc<MemberStatus>, is_held: bool) {
        let mut timer = self.hold_timer.lock();
        if let Some(earlier) = timer.take() {
            earlier.abort();
        }
        status.space.hold_alarm(is_held);
        if is_held {
            let status = Arc::clone(status);
            let task = tokio::spawn(async move {
                tokio::time::sleep(HOLD).await;
                status.space.hold_alarm(false);
            });
            *timer = Some(task.abort_handle());
        }
    }
}
