//! Decides whether a request is served by this cluster or by its source. A standby is a live copy
//! of another cluster, which is its source. In a take-over, the standby first fences the source, so
//! that the source accepts no more writes, and then becomes the primary. Requests may have to wait
//! meanwhile.

use std::sync::Arc;
use std::time::Duration;

use metastore_domain::role::Phase;
use tokio::time::sleep;
use tonic::Status;

use crate::api::status;
use crate::api::worker::context::Context;
use crate::api::worker::state::Worker;
use crate::source::{LinkState, SourceClient, Traffic};

/// The pause before a request that has had no effect is sent again.
pub(super) const RETRY: Duration = Duration::from_millis(20);
pub(super) const UNREACHABLE: &str = "this member of the standby cannot reach the source";

pub type SourceConnection = Arc<SourceClient>;

/// The kind of a request that may be forwarded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A lease renewal. It needs neither disk space nor a current copy of the keys.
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

/// Whether this is a standby that forwards requests to its source.
pub fn forwards(context: &Context) -> bool {
    context.replica.status.is_standby() && context.settings().follow.forward
}

/// Whether this member passes renewals to the source now. It needs neither its leader nor its disk
/// for that.
pub fn renews_at_source(context: &Context) -> bool {
    forwards(context) && context.following.link.renewal_connection().is_some()
}

/// Waits for a connection to the source, and returns it. Returns `None` if this cluster has become
/// a primary. A write also waits while this cluster has no leader, and while the source is being
/// fenced. The caller sets the timeout.
pub(super) async fn source(
    worker: &Worker,
    kind: Kind,
) -> Result<Option<SourceConnection>, Status> {
    let status = &worker.context.replica.status;
    let mut link = worker.context.following.link.subscribe(kind.traffic());
    loop {
        let state = Arc::clone(&status.state());
        let Some(standby) = state.standby else { return Ok(None) };
        let is_following = standby.stopped.is_none() && state.alarms.is_empty();
        if kind != Kind::Renewal && !is_following {
            return Err(status::NOT_FOLLOWING.into());
        }
        let is_fencing = state.take_over_is(Phase::Fencing);
        let connected = link.borrow_and_update().clone();
        let is_write = kind == Kind::Write;
        let awaits_take_over = is_fencing && (is_write || matches!(connected, LinkState::Failed));
        // The empty arms wait below, until the connection or the take-over changes.
        match (connected, kind) {
            _ if awaits_take_over => {}
            // Without a leader, this member could not apply the write in order to respond, and its
            // copy of the permissions may be outdated.
            (LinkState::Connected(_), Kind::Write) if !worker.context.reaches_leader() => {
                sleep(RETRY).await;
                continue;
            }
            (LinkState::Connected(source), _) => return Ok(Some(source)),
            (LinkState::Failed, Kind::Read | Kind::Renewal) => {
                return Err(status::unfit(UNREACHABLE));
            }
            (LinkState::Failed, Kind::Write) => return Err(status::unfit_to_write(UNREACHABLE)),
            // Some members of the source remain to be tried.
            (LinkState::Connecting, _) => {}
        }
        tokio::select! {
            _changed = link.changed() => {}
            () = worker.context.until(|current| current.take_over != state.take_over) => {}
        }
    }
}
