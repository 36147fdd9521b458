//! Where a request goes: to this cluster or to the source. During a take-over it may have to wait.

use std::sync::Arc;
use std::time::Duration;

use metastore_domain::role::Phase;
use tokio::time::sleep;
use tonic::Status;

use crate::api::status;
use crate::api::worker::context::Context;
use crate::api::worker::state::Worker;
use crate::source::{Connected, SourceClient, Traffic};

/// The pause before a request that has had no effect is sent again.
pub(super) const RETRY: Duration = Duration::from_millis(20);
pub(super) const UNREACHABLE: &str = "this member of the standby cannot reach the source";

pub type SourceConnection = Arc<SourceClient>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// It needs neither space nor a current copy of the keys.
    Renewal,
    Read,
    Write,
}

impl Kind {
    pub(super) const fn traffic(self) -> Traffic {
        match self {
            Self::Renewal => Traffic::Renewals,
            Self::Read | Self::Write => Traffic::OtherRequests,
        }
    }
}

/// Whether this is a standby that forwards nothing.
pub fn is_read_only(context: &Context) -> bool {
    context.replica.status.is_standby() && !context.settings().follow.forward
}

pub fn forwards(context: &Context) -> bool {
    context.replica.status.is_standby() && context.settings().follow.forward
}

/// Whether this member passes renewals to the source now. It needs neither its leader nor its disk
/// for that.
pub fn renews_at_source(context: &Context) -> bool {
    forwards(context) && context.following.link.for_renewals().is_some()
}

/// The connection for a request; `None` if this cluster has become a primary. Waits for a
/// connection. A write also waits for a leader, and while the source is being fenced. The caller
/// sets the timeout.
pub(super) async fn source(
    worker: &Worker,
    kind: Kind,
) -> Result<Option<SourceConnection>, Status> {
    let status = &worker.context.replica.status;
    let mut link = worker.context.following.link.subscribe(kind.traffic());
    loop {
        let state = Arc::clone(&status.state());
        let Some(standby) = state.standby else { return Ok(None) };
        if kind != Kind::Renewal && (standby.stopped.is_some() || !state.alarms.is_empty()) {
            return Err(status::NOT_FOLLOWING.into());
        }
        let is_fencing = state.take_over_is(Phase::Fencing);
        let connected = link.borrow_and_update().clone();
        match (connected, kind) {
            (_, Kind::Write) | (Connected::Failed, _) if is_fencing => {}
            // This member could not respond, and the rights that it knows may be old.
            (Connected::To(_), Kind::Write) if !worker.context.reaches_leader() => {
                sleep(RETRY).await;
                continue;
            }
            (Connected::To(source), _) => return Ok(Some(source)),
            (Connected::Failed, Kind::Read | Kind::Renewal) => {
                return Err(status::unfit(UNREACHABLE));
            }
            (Connected::Failed, Kind::Write) => return Err(status::unfit_to_write(UNREACHABLE)),
            (Connected::Soon, _) => {}
        }
        tokio::select! {
            _changed = link.changed() => {}
            () = worker.context.until(|now| now.take_over != state.take_over) => {}
        }
    }
}
