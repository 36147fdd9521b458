//! The RPCs that read users and roles. All are linearizable, as in etcd.

use std::sync::Arc;

use metastore_domain::KeyRange;
use metastore_domain::auth::{Need, ROOT, Tables};
use metastore_domain::command::{Access, Permission};
use metastore_domain::rejection::AuthError;
use metastore_messages::{authpb, etcdserverpb as pb};
use tonic::Status;

use crate::api::limits::MemoryKind;
use crate::api::status;
use crate::api::wire::response::{EncodedResponse, UNCOUNTED_BYTES};
use crate::api::worker::call::Call;
use crate::api::worker::header;

type Answer = Result<EncodedResponse, Status>;

/// Returns the current users and roles and a response header, if the caller has the right `need`.
async fn read_tables(
    call: &Call,
    need: Need<'_>,
) -> Result<(Arc<Tables>, Option<pb::ResponseHeader>), Status> {
    call.linearize().await?;
    let context = &call.worker.context;
    let tables = Arc::clone(&context.replica.status.auth());
    // The rights are checked after the read, so that a caller never sees tables from after its
    // rights were revoked.
    call.authorize(&need).await?;
    Ok((tables, Some(header::now(context))))
}

/// Serves AuthStatus. Anyone may call it, but an invalid or outdated token is refused, which makes
/// the client log in again.
pub async fn status(call: Call, _request: pb::AuthStatusRequest) -> Answer {
    call.linearize().await?;
    // The token may have been created by an entry that this member has applied only now.
    call.identify_again()?;
    if let Err(error @ (AuthError::InvalidToken | AuthError::OldRevision)) =
        call.check(&Need::User)?
    {
        return Err(call.refuse(error));
    }
    let context = &call.worker.context;
    let auth_state = context.replica.status.auth().switch();
    Ok(EncodedResponse::of(&pb::AuthStatusResponse {
        header: Some(header::now(context)),
        enabled: auth_state.is_enabled,
        auth_revision: auth_state.revision,
    }))
}

pub async fn user(call: Call, request: pb::AuthUserGetRequest) -> Answer {
    let (tables, header) = read_tables(&call, Need::RootOrUser(&request.name)).await?;
    let user = tables.user(&request.name).ok_or(status::auth(AuthError::UserNotFound))?;
    let roles = user.roles.iter().cloned().collect();
    charge_memory(&call, EncodedResponse::of(&pb::AuthUserGetResponse { header, roles }))
}

pub async fn users(call: Call, _request: pb::AuthUserListRequest) -> Answer {
    let (tables, header) = read_tables(&call, Need::Root).await?;
    let users = tables.users().map(|(name, _)| name.to_string()).collect();
    charge_memory(&call, EncodedResponse::of(&pb::AuthUserListResponse { header, users }))
}

pub async fn role(call: Call, request: pb::AuthRoleGetRequest) -> Answer {
    let (tables, header) = read_tables(&call, Need::RootOrRole(&request.role)).await?;
    let role = tables.role(&request.role).ok_or(status::auth(AuthError::RoleNotFound))?;
    let everything = [Permission { access: Access::ReadWrite, range: KeyRange::all() }];
    let permissions = if request.role == ROOT { &everything[..] } else { &role.permissions };
    let to_wire = |Permission { access, range }: &Permission| authpb::Permission {
        perm_type: *access as i32,
        key: range.start().clone(),
        range_end: range.wire_end(),
    };
    let perm = permissions.iter().map(to_wire).collect();
    charge_memory(&call, EncodedResponse::of(&pb::AuthRoleGetResponse { header, perm }))
}

pub async fn roles(call: Call, _request: pb::AuthRoleListRequest) -> Answer {
    let (tables, header) = read_tables(&call, Need::Root).await?;
    let roles = tables.roles().map(|(name, _)| name.to_string()).collect();
    charge_memory(&call, EncodedResponse::of(&pb::AuthRoleListResponse { header, roles }))
}

/// Charges a long response to the memory budget. These responses cannot be produced in parts, so
/// the call is refused if the budget has no room.
fn charge_memory(call: &Call, mut response: EncodedResponse) -> Result<EncodedResponse, Status> {
    let len = response.len();
    if len > UNCOUNTED_BYTES {
        let memory = call.memory(MemoryKind::OutputBuffers).for_message(len).try_with_bytes(len);
        response.memory = Some(memory.ok_or_else(status::overloaded)?);
    }
    Ok(response)
}
