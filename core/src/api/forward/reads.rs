//! The calls from a standby to its source (the cluster that it copies) that are safe to repeat, and
//! are therefore retried. For a linearizable read, the standby asks the source for its revision and
//! waits until it has applied that revision. The lease handlers use [`call_source`] directly.

use tokio::time::{sleep, timeout};
use tonic::Status;

use super::route::{self, Kind, RETRY, SourceConnection};
use crate::api::error::RequestError;
use crate::api::status;
use crate::api::telemetry::record::Stage;
use crate::api::worker::call::Call;
use crate::api::worker::request_timeout;
use crate::api::worker::state::Worker;
use crate::replica::Unavailable;
use crate::source::SourceError;

/// Waits until the store has every write that this cluster or its source has acknowledged.
pub async fn linearize(call: &Call) -> Result<(), Status> {
    let is_standby = || call.worker.context.replica.status.is_standby();
    if !is_standby() {
        call.linearize().await?;
        // During the wait, this member may have learnt that its own cluster has become a standby.
        // The new source may have acknowledged writes already.
        if !is_standby() {
            return Ok(());
        }
    }
    // This future is boxed, so that it does not make the future of every read larger.
    let outcome = Box::pin(catch_up_with_source(&call.worker)).await;
    call.record.pass(Stage::Linearized);
    Ok(outcome?)
}

/// Waits until this standby has every write that its source has acknowledged. Fails if the standby
/// is read-only, which means that it forwards nothing to the source. On a primary, it waits for a
/// ReadIndex instead.
pub async fn catch_up_with_source(worker: &Worker) -> Result<(), RequestError> {
    let context = &worker.context;
    let link = &worker.context.following.link;
    // The loop repeats only if the cluster changes between standby and primary meanwhile.
    while !route::is_read_only(context) {
        let read = async |source: SourceConnection| link.revision(&source).await;
        if let Some(revision) = call_source(worker, Kind::Read, read).await? {
            return wait_until_applied(worker, revision).await;
        }
        // This cluster seems to be a primary now. Confirm that with a ReadIndex.
        worker.linearize().await?;
        if !context.replica.status.is_standby() {
            return Ok(());
        }
    }
    Err(status::STANDBY_READ.into())
}

/// Waits until this member has applied a revision of the source.
pub(super) async fn wait_until_applied(worker: &Worker, revision: i64) -> Result<(), RequestError> {
    let status = &worker.context.replica.status;
    let applied = worker.until_revision(revision, || status.visible_revision());
    let waiting = request_timeout::wait(status, worker.context.request_timeout(), applied);
    waiting.await.map_err(|_elapsed| Unavailable::TimedOut.into())
}

/// Calls `send` with a connection to the source until it succeeds or the request times out. Returns
/// `None` if this cluster does not forward, or no longer does, and has to respond itself.
pub async fn call_source<T, F: Future<Output = Result<T, SourceError>>>(
    worker: &Worker,
    kind: Kind,
    send: impl Fn(SourceConnection) -> F,
) -> Result<Option<T>, RequestError> {
    if !route::forwards(&worker.context) {
        return Ok(None);
    }
    let link = &worker.context.following.link;
    let asking = async {
        while let Some(source) = route::source(worker, kind).await? {
            // A member of the source that hangs or has been fenced never responds, so the call is
            // also abandoned when its connection is given up, or when this cluster becomes a
            // primary.
            let outcome = tokio::select! {
                outcome = send(SourceConnection::clone(&source)) => outcome,
                () = link.until_given_up(&source, kind.traffic()) => continue,
                () = worker.context.until(|state| state.standby.is_none()) => break,
            };
            if let Ok(response) = outcome {
                return Ok(Some(response));
            }
            // After any error, the connection is checked and the call is repeated.
            link.suspected.notify_one();
            sleep(RETRY).await;
        }
        Ok(None)
    };
    let asked = timeout(worker.context.request_timeout(), Box::pin(asking)).await;
    asked.map_err(|_elapsed| Unavailable::TimedOut)?
}
