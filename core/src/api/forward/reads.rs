//! Linearizable reads, and the calls about leases. Both may be repeated at the source.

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
        // This member may just have learnt of a hand-over, after which the successor has writes.
        if !is_standby() {
            return Ok(());
        }
    }
    // This future is boxed, so that it does not make the future of every read larger.
    let outcome = Box::pin(catch_up(&call.worker)).await;
    call.record.pass(Stage::Linear);
    Ok(outcome?)
}

/// Does the same as [`linearize`], without a call.
pub async fn catch_up(worker: &Worker) -> Result<(), RequestError> {
    let context = &worker.context;
    let link = &worker.context.following.link;
    while !route::is_read_only(context) {
        let read = async |source: SourceConnection| link.revision(&source).await;
        if let Some(revision) = ask(worker, Kind::Read, read).await? {
            return reach(worker, revision).await;
        }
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

/// Makes a call at the source until it succeeds. `None`: this cluster has to respond itself.
pub async fn ask<T, F: Future<Output = Result<T, SourceError>>>(
    worker: &Worker,
    kind: Kind,
    call: impl Fn(SourceConnection) -> F,
) -> Result<Option<T>, RequestError> {
    if !route::forwards(&worker.context) {
        return Ok(None);
    }
    let link = &worker.context.following.link;
    let asking = async {
        while let Some(source) = route::source(worker, kind).await? {
            // A member that hangs, or has been fenced, does not respond.
            let outcome = tokio::select! {
                outcome = call(SourceConnection::clone(&source)) => outcome,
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
