//! The service `grpc.health.v1.Health`. It knows only the empty service name, which stands for the
//! whole server. The status is `SERVING` unless this member is turning its clients away to other
//! members.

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
    require_known_service(&request)?;
    Ok(response(serving_status(&call.worker.context.replica.status)))
}

/// Sends the current status, and then each change of the status.
pub async fn watch(call: Call, request: pb::HealthCheckRequest) -> Result<ResponseStream, Status> {
    require_known_service(&request)?;
    let changes = unfold((call.worker, None), |(worker, last_sent)| async move {
        loop {
            let current = serving_status(&worker.context.replica.status);
            if Some(current) != last_sent {
                return Some((Ok(response(current)), (worker, Some(current))));
            }
            sleep(POLL_INTERVAL).await;
        }
    });
    Ok(Box::pin(changes))
}

fn require_known_service(request: &pb::HealthCheckRequest) -> Result<(), Status> {
    if request.service.is_empty() { Ok(()) } else { Err(Status::not_found("unknown service")) }
}

fn serving_status(status: &MemberStatus) -> ServingStatus {
    let serves = status.unfit().is_none() && status.withholds_data_ignoring_old_rights().is_none();
    if serves { ServingStatus::Serving } else { ServingStatus::NotServing }
}

fn response(status: ServingStatus) -> EncodedResponse {
    EncodedResponse::of(&pb::HealthCheckResponse { status: status as i32 })
}
