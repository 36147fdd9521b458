//! The service `grpc.health.v1.Health`. It knows only the service "", which is serving unless the member sends its
//! clients to other members.

use std::time::Duration;

use futures_util::stream::unfold;
use metastore_proto::health as pb;
use pb::health_check_response::ServingStatus;
use tokio::time::sleep;
use tonic::Status;

use crate::api::wire::response::Reply;
use crate::api::wire::response_body::Replies;
use crate::api::worker::call::Call;
use crate::replica::Board;

/// How often a stream looks for a change of the status.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub async fn check(call: Call, request: pb::HealthCheckRequest) -> Result<Reply, Status> {
    known(&request)?;
    Ok(reply(status(&call.edge.context.board)))
}

/// Sends the status, and then each change of it.
pub async fn watch(call: Call, request: pb::HealthCheckRequest) -> Result<Replies, Status> {
    known(&request)?;
    let changes = unfold((call.edge, None), |(edge, sent)| async move {
        loop {
            match status(&edge.context.board) {
                now if Some(now) == sent => sleep(POLL_INTERVAL).await,
                now => return Some((Ok(reply(now)), (edge, Some(now)))),
            }
        }
    });
    Ok(Box::pin(changes))
}

fn known(request: &pb::HealthCheckRequest) -> Result<(), Status> {
    if request.service.is_empty() { Ok(()) } else { Err(Status::not_found("unknown service")) }
}

fn status(board: &Board) -> ServingStatus {
    if board.unfit().is_none() { ServingStatus::Serving } else { ServingStatus::NotServing }
}

fn reply(status: ServingStatus) -> Reply {
    Reply::of(&pb::HealthCheckResponse { status: status as i32 })
}
