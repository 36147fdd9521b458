//! The service Auth. There are no users yet. A client that was given a user name asks for a token
//! first, and continues without one when it is told that authentication is not enabled.

use metastore_proto::etcdserverpb as pb;
use tonic::Status;

use crate::api::status;
use crate::api::wire::response::EncodedResponse;
use crate::api::worker::call::Call;
use crate::api::worker::header;

/// The revision of users and roles in a store that never had any.
const FIRST_REVISION: u64 = 1;

pub async fn status(
    call: Call,
    _request: pb::AuthStatusRequest,
) -> Result<EncodedResponse, Status> {
    let header = Some(header::now(&call.worker.context));
    Ok(EncodedResponse::of(&pb::AuthStatusResponse {
        header,
        enabled: false,
        auth_revision: FIRST_REVISION,
    }))
}

pub async fn authenticate(
    _call: Call,
    _request: pb::AuthenticateRequest,
) -> Result<EncodedResponse, Status> {
    Err(status::AUTH_NOT_ENABLED.into())
}
