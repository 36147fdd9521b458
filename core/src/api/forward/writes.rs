//! Executes writes in this cluster or, on a standby that forwards, at its source (the cluster that
//! the standby copies). A write is sent again only if the source has certainly not executed it.
//!
//! In a *take-over*, the standby *fences* the source, so that it accepts no more writes, and
//! becomes the primary. A write that the fence refuses is executed here after the take-over.

use futures_util::TryFutureExt;
use futures_util::future::Either;
use metastore_domain::command::Follow;
use metastore_domain::effects::Response;
use metastore_domain::role::Phase;
use metastore_domain::{Command, Rejection};
use metastore_messages::failpoints::Failpoint;
use prost::Message;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::{Code, Status};

use super::recording::relay_and_record;
use super::route::{self, Kind, RETRY, UNREACHABLE};
use super::{messages, reads};
use crate::api::error::RequestError;
use crate::api::status;
use crate::api::telemetry::record::Stage;
use crate::api::wire::response::EncodedResponse;
use crate::api::worker::call::Call;
use crate::api::worker::context::Context;
use crate::api::worker::proposals::{AS_MEMBER, ProposeOptions};
use crate::api::worker::state::Worker;
use crate::replica::Unavailable;
use crate::source::{Incoming, Unanswered};

const TAKE_OVER_UNFINISHED: &str = "the take-over from the source has not finished";

/// A write that this member has applied. Each variant contains the response and its revision.
#[derive(Debug)]
pub enum Written {
    /// This cluster has executed the write.
    Here(Response, i64),
    /// The source has executed the write. This is its response, with this member's header.
    AtSource(Box<EncodedResponse>, i64),
}

impl Written {
    pub const fn revision(&self) -> i64 {
        let (Self::Here(_, revision) | Self::AtSource(_, revision)) = self;
        *revision
    }

    /// Returns the source's response, or an error for a local write. A handler first matches the
    /// local response that it expects, and calls this for all other cases.
    pub fn into_relayed(self) -> Result<EncodedResponse, Status> {
        match self {
            Self::Here(..) => Err(status::unexpected()),
            Self::AtSource(response, _) => Ok(*response),
        }
    }

    /// Decodes the result of [`Self::into_relayed`]. The whole response is read into memory, so use
    /// this only for a response with at most one value.
    pub fn decode<M: Message + Default>(self) -> Result<M, Status> {
        messages::decode(self.into_relayed()?)
    }
}

/// Checks the caller's rights, and executes a command in this cluster or at its source. It is not
/// `async`, and the rare case is boxed, so that the future of a write stays small.
pub fn write(call: &Call, command: Command) -> impl Future<Output = Result<Written, RequestError>> {
    let execute_here =
        |command| call.propose(command).map_ok(|it| Written::Here(it.response, it.revision));
    if !call.worker.context.settings().follow.forward {
        return Either::Left(execute_here(command));
    }
    Either::Right(Box::pin(async move {
        loop {
            if route::forwards(&call.worker.context)
                && let Some(written) = forward(call, &command).await?
            {
                return Ok(written);
            }
            match execute_here(command.clone()).await {
                // This cluster became a standby before the command was applied, so the next
                // iteration forwards the command.
                Err(RequestError::Rejected(Rejection::Standby)) => {}
                written => return written,
            }
        }
    }))
}

/// Executes a command of the member itself. It is not proposed after `deadline`. A command with a
/// deadline is never forwarded, because a source may execute it later.
pub async fn write_as_member(
    worker: &Worker,
    deadline: Option<Instant>,
    command: Command,
) -> Result<(), RequestError> {
    if deadline.is_none()
        && route::forwards(&worker.context)
        && let Some(incoming) = send(worker, None, &command).await?
    {
        return reads::wait_until_applied(worker, incoming.revision).await;
    }
    worker.propose(command, ProposeOptions { deadline, ..AS_MEMBER }).await.map(drop)
}

/// Executes a client's command at the source, and waits until this member has applied its revision.
/// Returns `None` if this cluster has taken over and the source has not executed the command.
async fn forward(call: &Call, command: &Command) -> Result<Option<Written>, RequestError> {
    let worker = &*call.worker;
    call.authorize_write(command).await?;
    if matches!(command, Command::LeaseRevoke { .. } | Command::Compact { .. }) {
        // Catch up with the source first. The right to revoke a lease depends on the lease's keys,
        // and the source must not compact a revision that the standby lacks.
        reads::catch_up_with_source(worker).await?;
        call.authorize(command).await?;
    }
    let _permit = worker.permit(&call.record, command).await?;
    let Some(incoming) = send(worker, call.record.deadline, command).await? else {
        return Ok(None);
    };
    Failpoint::AfterForwardedWrite.reach();
    call.record.pass(Stage::Committed);
    let source_revision = incoming.revision;
    let response = messages::receive(call, incoming).await?;
    reads::wait_until_applied(worker, source_revision).await?;
    if let Command::Compact { revision } = *command {
        compact_here(worker, revision).await;
    }
    call.record.pass(Stage::Applied);
    Ok(Some(Written::AtSource(Box::new(response), source_revision)))
}

/// Sends a command to the source, and retries while it has certainly not been executed. Returns
/// `None` if this cluster has become a primary.
async fn send(
    worker: &Worker,
    deadline: Option<Instant>,
    command: &Command,
) -> Result<Option<Incoming>, RequestError> {
    let context = &worker.context;
    let until = Instant::now() + context.request_timeout();
    let until = deadline.map_or(until, |deadline| deadline.min(until));
    let mut has_retried_foreign_fence = false;
    while Instant::now() < until
        && let Ok(source) = timeout_at(until, route::source(worker, Kind::Write)).await
    {
        let Some(source) = source? else { return Ok(None) };
        let (path, framed) = messages::encode(command).ok_or_else(status::unexpected)?;
        context.telemetry.metrics.forwarded_writes.inc();
        match relay_and_record(&context.following, &source, command, path, framed).await {
            Ok(incoming) => return Ok(Some(incoming)),
            // The source is fenced and has applied nothing.
            Err(Unanswered::Fenced(error)) => {
                worker.linearize().await?;
                if !is_fence_of_own_take_over(context) {
                    // Retry once, because the fence may belong to a take-over that has just been
                    // undone.
                    if has_retried_foreign_fence {
                        return Err(error.into());
                    }
                    has_retried_foreign_fence = true;
                }
            }
            Err(Unanswered::NoSpace) => return Err(Rejection::NoSpace.into()),
            Err(Unanswered::Failed(error)) => {
                if error.code() == Code::Unavailable {
                    context.following.link.suspected.notify_one();
                }
                return Err(error.into());
            }
            Err(Unanswered::NotExecuted) => {
                context.following.link.suspected.notify_one();
                sleep(RETRY).await;
            }
        }
    }
    Err(unexecuted_error(context))
}

/// Whether this cluster is fencing its source, or has already taken over from it.
fn is_fence_of_own_take_over(context: &Context) -> bool {
    let state = context.replica.status.state();
    state.take_over_is(Phase::Fencing) || state.standby.is_none()
}

/// The error for a write that the source has certainly not executed when its time runs out.
fn unexecuted_error(context: &Context) -> RequestError {
    if context.replica.status.state().take_over_is(Phase::Fencing) {
        status::unfit_to_write(TAKE_OVER_UNFINISHED).into()
    } else if context.reaches_leader() {
        status::unfit_to_write(UNREACHABLE).into()
    } else {
        Unavailable::NoLeader.into()
    }
}

/// Applies the source's compaction here at once, so that the client cannot read the compacted
/// history after the response. Errors are ignored, because the leader also detects the compaction
/// by itself.
async fn compact_here(worker: &Worker, revision: i64) {
    let followed = worker.propose(Command::Follow(Follow::Compact { revision }), AS_MEMBER).await;
    // This cluster may have taken over meanwhile. A primary rejects `Follow::Compact`, and needs
    // the ordinary command.
    if followed.is_err() && !worker.context.replica.status.is_standby() {
        let _tried = worker.propose(Command::Compact { revision }, AS_MEMBER).await;
    }
}
