//! The service Lock.

use std::sync::Arc;

use metastore_domain::Command;
use metastore_domain::lease::locks::commands;
use metastore_messages::v3lockpb as pb;
use tonic::Status;

use super::calls::{self, uncoded};
use super::waiter::{self, Granted, Request};
use crate::api::status;
use crate::api::wire::response::EncodedResponse;
use crate::api::worker::call::Call;
use crate::api::worker::header;

pub async fn lock(call: Call, request: pb::LockRequest) -> Result<EncodedResponse, Status> {
    let pb::LockRequest { name, lease } = request;
    let request = Request { name, lease, value: None, gone: status::SESSION_EXPIRED };
    let call = Arc::new(call);
    let Granted { place, granted_at, .. } =
        waiter::acquire(&call, request).await.map_err(uncoded)?;
    let header = Some(header::at(&call.worker.context, granted_at));
    Ok(EncodedResponse::of(&pb::LockResponse { header, key: place.key }))
}

/// As in etcd, this deletes any key that the caller may delete, and a missing key is no error.
pub async fn unlock(call: Call, request: pb::UnlockRequest) -> Result<EncodedResponse, Status> {
    if request.key.is_empty() {
        return Err(uncoded(status::EMPTY_KEY.into()));
    }
    calls::check_size(&call, request.key.len()).map_err(uncoded)?;
    let command = Command::DeleteRange(commands::delete(request.key));
    let revision = calls::write(&call, command).await.map_err(uncoded)?.revision();
    let header = Some(header::at(&call.worker.context, revision));
    Ok(EncodedResponse::of(&pb::UnlockResponse { header }))
}
