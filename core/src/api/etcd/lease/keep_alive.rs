//! The handler of LeaseKeepAlive.
//!
//! A keep-alive only moves the lease's deadline in the leader's memory. It causes a proposal only
//! if the lease has a checkpoint of its remaining time that must be cleared
//! (`api/leader/leases.rs`).
//!
//! A *dismissal* ends a stream with an error, so that its client moves to another member.

use std::convert::identity;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream;
use metastore_domain::auth::Need;
use metastore_domain::command::Access;
use metastore_messages::etcdserverpb as pb;
use tokio::time::sleep;
use tokio_stream::StreamExt;
use tonic::{Code, Status};

use super::renewals::Renewals;
use super::service::renew_or_read;
use crate::api::forward;
use crate::api::grpc::request_body::Messages;
use crate::api::leader::leases::{self, Question};
use crate::api::status;
use crate::api::wire::response::EncodedResponse;
use crate::api::wire::response_body::ResponseStream;
use crate::api::worker::call::Call;
use crate::api::worker::context::Context;
use crate::api::worker::header;

/// The delay before a renewal fails with `Unavailable`. Without it, `KeepAliveOnce` of etcd's Go
/// client would retry in a tight loop.
pub const RETRY_DELAY: Duration = Duration::from_millis(250);

/// Renews a lease for each request. If the lease has ended, the response has a time to live of 0,
/// and the stream continues.
pub async fn keep_alive(
    call: Call,
    requests: Messages<pb::LeaseKeepAliveRequest>,
) -> Result<ResponseStream, Status> {
    if forward::is_read_only(&call.worker.context) {
        return Err(status::STANDBY_WRITE.into());
    }
    let dismissal = wait_for_dismissal(Arc::clone(&call.worker.context), call.needs_leader());
    let refusal = call.until_refused_for_source();
    let dismissal = async {
        tokio::select! {
            error = dismissal => error,
            error = refusal => error,
        }
    };
    let dismissal = stream::once(dismissal).map(|error| Some(Err(error)));
    let responses = Renewals::new(call, requests, |call, id| Box::pin(renew(call, id)));
    // A merged stream ends only when both of its parts have ended, but the dismissal may never
    // come. So each item is wrapped in `Some`, and a `None` after the responses ends the stream.
    let responses_then_end = responses.map(Some).chain(tokio_stream::once(None));
    Ok(Box::pin(responses_then_end.merge(dismissal).map_while(identity)))
}

/// Waits until this member can neither serve renewals nor pass them on, and returns the error that
/// ends the keep-alive stream. The client then renews its leases at another member before they
/// expire.
async fn wait_for_dismissal(context: Arc<Context>, needs_leader: bool) -> Status {
    loop {
        // Each call waits for a new signal from the task that checks this member's readiness.
        let error = context.dismissal(needs_leader).await;
        if !expects_to_renew(&context) {
            return error;
        }
    }
}

/// Whether this member can expect the leader, or a standby's source, to answer renewals. If so,
/// it can serve keep-alive streams although its own data is behind.
///
/// This remains true for a short time during an election or a reconnection, because a client may
/// give up its leases when it gets an error.
pub fn expects_to_renew(context: &Context) -> bool {
    forward::renews_at_source(context)
        || leases::renewing_leader(context).is_some()
        || context.readiness.were_keep_alives_served(context.leaderless_timeout())
}

/// Renews a lease. If the caller is refused while this member cannot catch up with the leader, the
/// member may only lack the caller's token or rights. The refusal is then replaced by an error that
/// tells the client to try again.
async fn renew(call: Arc<Call>, id: i64) -> Result<EncodedResponse, Status> {
    let context = &call.worker.context;
    let mut renewed = try_renew(&call, id).await;
    if renewed.as_ref().is_err_and(leases::is_refusal)
        && expects_to_renew(context)
        && let Some(why_behind) = context.reason_to_lag()
    {
        renewed = Err(status::unfit(why_behind));
    }
    if renewed.as_ref().is_err_and(|error| error.code() == Code::Unavailable) {
        sleep(RETRY_DELAY).await;
    }
    renewed
}

/// Checks the caller's rights, renews the lease, and builds the response.
async fn try_renew(call: &Call, id: i64) -> Result<EncodedResponse, Status> {
    call.forget_caller_if_jwt_expired();
    let need = Need::Lease(Access::Write, id);
    let caller = call.authorize(&need).await?;
    // Holding the token for a moment counts as a use, which postpones the token's expiry.
    drop(call.hold_token());
    let worker = &call.worker;
    // The header is built first, so that its revision is not newer than the renewal.
    let header = Some(header::now(&worker.context));
    let mut found = renew_or_read(worker, &caller, id, Question::Renew).await;
    // The leader may have enabled auth before this member knew of it, in which case the call's
    // token was not read. `authorize_write` catches up and reads it, and the renewal is
    // retried once.
    if found.as_ref().is_err_and(leases::is_refusal) {
        let caller = call.authorize_write(&need).await?;
        found = renew_or_read(worker, &caller, id, Question::Renew).await;
    }
    let renewed = found?.map(|time| time.granted);
    if renewed.is_some() {
        worker.context.telemetry.metrics.leases_renewed.inc();
    }
    // A time to live of 0 tells the client that the lease has ended.
    let ttl = renewed.unwrap_or(0);
    Ok(EncodedResponse::of(&pb::LeaseKeepAliveResponse { header, id, ttl }))
}
