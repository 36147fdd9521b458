//! Makes reads linearizable on a standby, and forwards lease calls to its source (the cluster that
//! it copies). For a read, the standby asks the source for its revision and waits until it has
//! applied that revision. These calls are safe to repeat, so they are retried.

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
        // This member may just have learnt that its cluster has handed its role to a standby. That
        // cluster is now the source, and may have acknowledged writes already.
        if !is_standby() {
            return Ok(());
        }
    }
    // This future is boxed, so that it does not make the future of every read larger.
    let outcome = Box::pin(catch_up(&call.worker)).await;
    call.record.pass(Stage::Linearized);
    Ok(outcome?)
}

/// Does the same as [`linearize`] on a standby, for work that has no [`Call`]. Fails if the standby
/// does not forward.
pub async fn catch_up(worker: &Worker) -> Result<(), RequestError> {
    let context = &worker.context;
    let link = &worker.context.following.link;
    while !route::is_read_only(context) {
        let read = async |source: SourceConnection| link.revision(&source).await;
        if let Some(revision) = ask(worker, Kind::Read, read).await? {
            return reach(worker, revision).await;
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
pub(super) async fn reach(worker: &Worker, revision: i64) -> Result<(), RequestError> {
    let status = &worker.context.replica.status;
    let applied = worker.until_revision(revision, || status.visible_revision());
    let waiting = request_timeout::wait(status, worker.context.request_timeout(), applied);
    waiting.await.map_err(|_elapsed| Unavailable::TimedOut.into())
}

/// Calls `send` with a connection to the source until it succeeds or the request times out. Returns
/// `None` if this cluster does not forward, or no longer does, and has to respond itself.
pub async fn ask<T, F: Future<Output = Result<T, SourceError>>>(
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
            link.suspected.notify_one();
            sleep(RETRY).await;
        }
        Ok(None)
    };
    let asked = timeout(worker.context.request_timeout(), Box::pin(asking)).await;
    asked.map_err(|_elapsed| Unavailable::TimedOut)?
}
