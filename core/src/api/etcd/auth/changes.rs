//! The RPCs that change users and roles. Passwords are hashed before they are proposed, so the Raft
//! log never contains one.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use metastore_domain::auth::Auth;
use metastore_domain::command::{Access, AuthChange, ENDED_USER, PasswordHash, Permission};
use metastore_domain::rejection::AuthError;
use metastore_domain::{Command, KeyRange, Rejection};
use metastore_messages::etcdserverpb as pb;
use tonic::Status;

use super::login::NAME_BYTES_MAX;
use crate::api::auth::{audit, passwords};
use crate::api::error::RequestError;
use crate::api::status;
use crate::api::telemetry::record::Stage;
use crate::api::wire::response::EncodedResponse;
use crate::api::worker::call::Call;
use crate::api::worker::header;

/// The longest name of a new role, which is the longest key of a row in etcd's files.
const ROLE_NAME_BYTES_MAX: usize = 32_768;

type Answer = Result<EncodedResponse, Status>;

/// Proposes the change, and writes its audit line.
async fn serve_change(call: &Call, change: AuthChange) -> Answer {
    let context = &call.worker.context;
    let audit_line = call.actor().begin_change(audit::subject(&change));
    let proposed = propose(call, change).await;
    let revision = audit_line.finish(proposed)?;
    // The responses of all these RPCs contain only a header, as field 1, so one type encodes them
    // all.
    Ok(EncodedResponse::of(&pb::AuthEnableResponse { header: Some(header::at(context, revision)) }))
}

/// Proposes the change, and returns the store's current revision for the response header.
async fn propose(call: &Call, change: AuthChange) -> Result<i64, Status> {
    let member_status = &call.worker.context.replica.status;
    // `is_used` says whether the cluster has ever had a user or a role. If this member knows of
    // none, it may only be lagging, so it catches up before the second check.
    if !member_status.auth().is_used() {
        call.linearize().await?;
    }
    // The first change requires every member, so it is tried on empty tables. A change that is
    // invalid or has no effect then needs no absent member.
    if !member_status.auth().is_used() {
        let effects = Auth::default().change(change.clone()).map_err(status::auth)?;
        if effects.is_empty() {
            return Ok(member_status.visible_revision());
        }
        if let Err(why) = call.worker.check_first_user().await {
            return Err(Status::failed_precondition(format!("metastore: {why}")));
        }
    }
    // A standby that forwards writes to its source cluster does not forward these changes. Its
    // error tells the client to make them at the source.
    let forwards = call.worker.context.settings().follow.forward;
    match call.propose(Command::Auth(change)).await {
        Err(RequestError::Rejected(Rejection::Standby)) if forwards => {
            Err(status::USERS_AT_SOURCE.into())
        }
        Err(error) => Err(error.into()),
        Ok(executed) => Ok(executed.revision),
    }
}

/// Hashes a new password.
///
/// An empty password gets a hash that matches nothing, which differs from etcd. Operators give an
/// empty password to users who authenticate by certificate, and etcd lets any client log in as such
/// a user.
async fn hash(call: &Call, password: String) -> Result<PasswordHash, Status> {
    if password.is_empty() {
        return Ok(PasswordHash(Bytes::new()));
    }
    let hash = call.worker.context.auth.passwords.hash(password).await;
    call.record.pass(Stage::Hashed);
    hash.map(PasswordHash).map_err(status::password)
}

pub async fn enable(call: Call, _request: pb::AuthEnableRequest) -> Answer {
    serve_change(&call, AuthChange::Enable).await
}

pub async fn disable(call: Call, _request: pb::AuthDisableRequest) -> Answer {
    serve_change(&call, AuthChange::Disable).await
}

/// As in etcd, the password is ignored if `no_password` is set, and `hashedPassword` is always
/// ignored.
pub async fn add_user(call: Call, request: pb::AuthUserAddRequest) -> Answer {
    let pb::AuthUserAddRequest { name, password, options, hashed_password: _ } = request;
    // A token is invalidated by assigning it to this name, so no real user may have the name.
    if name == ENDED_USER {
        return Err(Status::invalid_argument(
            "metastore: this user name is reserved; choose another",
        ));
    }
    if name.len() > NAME_BYTES_MAX {
        return Err(status::NAME_TOO_LONG.into());
    }
    // An empty name is refused later, so no hash is computed for it.
    let has_no_password = name.is_empty() || options.is_some_and(|it| it.no_password);
    let password = if has_no_password { None } else { Some(hash(&call, password).await?) };
    serve_change(&call, AuthChange::AddUser { name, password }).await
}

pub async fn delete_user(call: Call, request: pb::AuthUserDeleteRequest) -> Answer {
    serve_change(&call, AuthChange::DeleteUser { name: request.name }).await
}

pub async fn set_password(call: Call, request: pb::AuthUserChangePasswordRequest) -> Answer {
    let pb::AuthUserChangePasswordRequest { name, password, hashed_password } = request;
    let password = if password.is_empty() && !hashed_password.is_empty() {
        match BASE64_STANDARD.decode(hashed_password) {
            Ok(given) if passwords::is_hash(&given) => PasswordHash(given.into()),
            _ => return Err(status::NOT_A_HASH.into()),
        }
    } else {
        hash(&call, password).await?
    };
    serve_change(&call, AuthChange::SetPassword { name, password }).await
}

pub async fn grant_role(call: Call, request: pb::AuthUserGrantRoleRequest) -> Answer {
    serve_change(&call, AuthChange::GrantRole { user: request.user, role: request.role }).await
}

pub async fn revoke_role(call: Call, request: pb::AuthUserRevokeRoleRequest) -> Answer {
    serve_change(&call, AuthChange::RevokeRole { user: request.name, role: request.role }).await
}

pub async fn add_role(call: Call, request: pb::AuthRoleAddRequest) -> Answer {
    if request.name.len() > ROLE_NAME_BYTES_MAX {
        return Err(status::ROLE_NAME_TOO_LONG.into());
    }
    serve_change(&call, AuthChange::AddRole { name: request.name }).await
}

pub async fn delete_role(call: Call, request: pb::AuthRoleDeleteRequest) -> Answer {
    serve_change(&call, AuthChange::DeleteRole { name: request.role }).await
}

pub async fn grant(call: Call, request: pb::AuthRoleGrantPermissionRequest) -> Answer {
    let given = request.perm.ok_or(status::PERMISSION_NOT_GIVEN)?;
    let access = Access::from_wire(given.perm_type).ok_or(status::auth(AuthError::Invalid))?;
    let permission = Permission { access, range: KeyRange::from_wire(given.key, given.range_end) };
    serve_change(&call, AuthChange::Grant { role: request.name, permission }).await
}

pub async fn revoke(call: Call, request: pb::AuthRoleRevokePermissionRequest) -> Answer {
    let range = KeyRange::from_wire(request.key, request.range_end);
    serve_change(&call, AuthChange::Revoke { role: request.role, range }).await
}
