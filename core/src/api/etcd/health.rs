//! The service `grpc.health.v1.Health`. It knows only the service "", which is serving unless the
//! member sends its clients to other members.

use std::time::Duration;

use futures_util::stream::unfold;
use metastore_messages::health as pb;
use pb::health_check_response::ServingStatus;
use tokio::time::sleep;
use tonic::Status;

use crate::api::wire::response::EncodedResponse;
use crate::api::wire::response_body::ResponseStream;
use crate::api::worker::call::Call;
use crate::replica::MemberStatus;

/// How often a stream looks for a change of the status.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub async fn check(call: Call, request: pb::HealthCheckRequest) -> Result<EncodedResponse, Status> {
    known(&request)?;
    Ok(response(status(&call.worker.context.replica.status)))
}

/// Sends the status, and then each change of it.
pub async fn watch(call: Call, request: pb::HealthCheckRequest) -> Result<ResponseStream, Status> {
    known(&request)?;
    let changes = unfold((call.worker, None), |(worker, sent)| async move {
        loop {
            match status(&worker.context.replica.status) {
                now if Some(now) == sent => sleep(POLL_INTERVAL).await,
                now => return Some((Ok(response(now)), (worker, Some(now)))),
            }
        }
    });
    Ok(Box::pin(changes))
}

fn known(request: &pb::HealthCheckRequest) -> Result<(), Status> {
    if request.service.is_empty() { Ok(()) } else { Err(Status::not_found("unknown service")) }
}

fn status(status: &MemberStatus) -> ServingStatus {
    let serves = status.unfit().is_none() && status.withholds_data_despite_quorum().is_none();
    if serves { ServingStatus::Serving } else { ServingStatus::NotServing }
}

fn response(status: ServingStatus) -> EncodedResponse {
    EncodedResponse::of(&pb::HealthCheckResponse { status: status as i32 })
}
