//! Converts the commands about users, roles and tokens to the messages of the raft log, and back.

use bytes::Bytes;
use metastore_domain::KeyRange;
use metastore_domain::command::{Access, AuthChange, PasswordHash, Permission, TokenChange};
use metastore_messages::replicated as wire;
use wire::envelope::Command as Wire;

// The values of `ChangeAuth.kind`. They are stored in the log, so they never change.
const ENABLE: u32 = 1;
const DISABLE: u32 = 2;
const ADD_ROOT: u32 = 3;
const RESET_ROOT: u32 = 4;
const ADD_USER: u32 = 5;
const DELETE_USER: u32 = 6;
const SET_PASSWORD: u32 = 7;
const GRANT_ROLE: u32 = 8;
const REVOKE_ROLE: u32 = 9;
const ADD_ROLE: u32 = 10;
const DELETE_ROLE: u32 = 11;
const GRANT_PERMISSION: u32 = 12;
const REVOKE_PERMISSION: u32 = 13;

pub(super) fn change_to_wire(change: &AuthChange) -> wire::ChangeAuth {
    let message = |kind, user: &str, role: &str| wire::ChangeAuth {
        kind,
        user: user.to_owned(),
        role: role.to_owned(),
        ..wire::ChangeAuth::default()
    };
    let with_password = |kind, user, password: Option<&PasswordHash>| wire::ChangeAuth {
        password: password.map(|hash| hash.0.clone()),
        ..message(kind, user, "")
    };
    let with_range = |kind, role, range: &KeyRange| wire::ChangeAuth {
        key: range.start().clone(),
        range_end: range.wire_end(),
        ..message(kind, "", role)
    };
    match change {
        AuthChange::Enable => message(ENABLE, "", ""),
        AuthChange::Disable => message(DISABLE, "", ""),
        AuthChange::AddRoot { password } => with_password(ADD_ROOT, "", Some(password)),
        AuthChange::ResetRoot { password } => with_password(RESET_ROOT, "", Some(password)),
        AuthChange::AddUser { name, password } => with_password(ADD_USER, name, password.as_ref()),
        AuthChange::DeleteUser { name } => message(DELETE_USER, name, ""),
        AuthChange::SetPassword { name, password } => {
            with_password(SET_PASSWORD, name, Some(password))
        }
        AuthChange::GrantRole { user, role } => message(GRANT_ROLE, user, role),
        AuthChange::RevokeRole { user, role } => message(REVOKE_ROLE, user, role),
        AuthChange::AddRole { name } => message(ADD_ROLE, "", name),
        AuthChange::DeleteRole { name } => message(DELETE_ROLE, "", name),
        AuthChange::Grant { role, permission: Permission { access, range } } => {
            wire::ChangeAuth { access: *access as i32, ..with_range(GRANT_PERMISSION, role, range) }
        }
        AuthChange::Revoke { role, range } => with_range(REVOKE_PERMISSION, role, range),
    }
}

/// Returns `None` if the kind or the access type is unknown, or if a required password is missing.
pub(super) fn change_from_wire(change: wire::ChangeAuth) -> Option<AuthChange> {
    let wire::ChangeAuth { kind, user, role, password, access, key, range_end } = change;
    // The bytes are copied, because the auth tables keep them for a long time. A shared slice would
    // keep the whole buffer of the log entry in memory.
    let copy = |bytes: Bytes| Bytes::copy_from_slice(&bytes);
    let password = password.map(copy).map(PasswordHash);
    let range = KeyRange::from_wire(copy(key), copy(range_end));
    Some(match kind {
        ENABLE => AuthChange::Enable,
        DISABLE => AuthChange::Disable,
        ADD_ROOT => AuthChange::AddRoot { password: password? },
        RESET_ROOT => AuthChange::ResetRoot { password: password? },
        ADD_USER => AuthChange::AddUser { name: user, password },
        DELETE_USER => AuthChange::DeleteUser { name: user },
        SET_PASSWORD => AuthChange::SetPassword { name: user, password: password? },
        GRANT_ROLE => AuthChange::GrantRole { user, role },
        REVOKE_ROLE => AuthChange::RevokeRole { user, role },
        ADD_ROLE => AuthChange::AddRole { name: role },
        DELETE_ROLE => AuthChange::DeleteRole { name: role },
        GRANT_PERMISSION => {
            let permission = Permission { access: Access::from_wire(access)?, range };
            AuthChange::Grant { role, permission }
        }
        REVOKE_PERMISSION => AuthChange::Revoke { role, range },
        _ => return None,
    })
}

pub(super) fn tokens_to_wire(change: &TokenChange) -> Wire {
    match change {
        TokenChange::Issue { hash, user, issued_at } => Wire::IssueToken(wire::IssueToken {
            hash: Bytes::copy_from_slice(hash),
            user: user.clone(),
            auth_revision: *issued_at,
        }),
        TokenChange::Renew(hashes) => {
            let hashes = hashes.iter().map(|hash| Bytes::copy_from_slice(hash)).collect();
            Wire::RenewTokens(wire::RenewTokens { hashes })
        }
        &TokenChange::Tick { elapsed_ms, keep_ms } => {
            Wire::AgeTokens(wire::AgeTokens { elapsed_ms, keep_ms })
        }
    }
}

/// Returns `None` if the hash has the wrong length, or if the user or the auth revision is missing.
pub(super) fn issue_from_wire(issue: wire::IssueToken) -> Option<TokenChange> {
    let wire::IssueToken { hash, user, auth_revision: issued_at } = issue;
    let hash = hash.as_ref().try_into().ok()?;
    (issued_at > 0 && !user.is_empty()).then_some(TokenChange::Issue { hash, user, issued_at })
}

pub(super) fn renewal_from_wire(renewal: &wire::RenewTokens) -> Option<TokenChange> {
    let hashes = renewal.hashes.iter().map(|hash| hash.as_ref().try_into().ok());
    hashes.collect::<Option<_>>().map(TokenChange::Renew)
}
