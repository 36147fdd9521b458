//! Converts the `Follow` commands to the messages of the raft log, and back. A standby cluster uses
//! these commands to copy the changes of its source cluster, and to take over from that source. A
//! conversion from a message returns `None` if the message contains an unknown or invalid value.

use bytes::Bytes;
use metastore_domain::KeyRange;
use metastore_domain::command::{
    Access, Follow, KeyChange, PasswordHash, Permission, SourcePut, SourceRevision, SourceUser,
    SourceUsers,
};
use metastore_domain::role::{
    AuthVersion, Cause, Change, Claim, Comparison, SourceKind, Stop, Successor,
};
use metastore_messages::replicated as wire;
use wire::follow::Change as WireChange;

// The values of `TakeOver.kind`. They are stored in the log, so they never change.
const BEGIN_FROM_ETCD: u32 = 1;
const UNDO: u32 = 2;
const SERVE: u32 = 3;
const FINISH: u32 = 4;
const BEGIN_FROM_METASTORE: u32 = 5;

// The values of `KeyChange.kind`, which are stored too.
const PUT: u32 = 0;
const DELETE: u32 = 1;
const DELETE_RANGE: u32 = 2;
const DELETE_LEASED: u32 = 3;

pub(super) fn to_wire(follow: &Follow) -> wire::Follow {
    let grants =
        |all: &[(i64, i64)]| all.iter().map(|&(id, ttl)| wire::LeaseGrant { id, ttl }).collect();
    let change = match follow {
        Follow::Revision(it) => WireChange::Revision(wire::SourceRevision {
            number: it.number,
            changes: it.changes.iter().map(key_change_to_wire).collect(),
            leases: grants(&it.leases),
        }),
        &Follow::Compact { revision } => WireChange::Compact(wire::Compact { revision }),
        Follow::Leases { granted, ended } => WireChange::Leases(wire::SourceLeases {
            granted: grants(granted),
            ended: ended.clone(),
        }),
        Follow::Users(users) => WireChange::Users(users_to_wire(users)),
        &Follow::Compared(Comparison { revision, is_equal }) => {
            WireChange::Compared(wire::SourceCompared { revision, is_equal })
        }
        &Follow::Stop { revision, reason } => {
            WireChange::Stop(wire::StopFollowing { revision, reason: reason as u32 })
        }
        Follow::TakeOver { attempt, change } => {
            let message = |kind| wire::TakeOver { attempt: *attempt, kind, ..Default::default() };
            WireChange::TakeOver(match change {
                Change::Begin(SourceKind::Etcd) => message(BEGIN_FROM_ETCD),
                Change::Begin(SourceKind::Metastore) => message(BEGIN_FROM_METASTORE),
                &Change::Undo(cause) => wire::TakeOver { cause: cause as u32, ..message(UNDO) },
                &Change::Serve { revision } => wire::TakeOver { revision, ..message(SERVE) },
                &Change::Finish { ref leases, may_renew } => {
                    wire::TakeOver { leases: grants(leases), may_renew, ..message(FINISH) }
                }
            })
        }
        &Follow::HandOver(Claim { successor, source_hand_overs, revision, auth_version }) => {
            WireChange::HandOver(wire::HandOver {
                successor_id: successor.cluster_id,
                hand_overs: successor.hand_overs,
                revision,
                source_hand_overs,
                is_auth_enabled: auth_version.is_enabled,
                auth_revision: auth_version.revision,
            })
        }
    };
    wire::Follow { change: Some(change) }
}

pub(super) fn from_wire(follow: wire::Follow) -> Option<Follow> {
    let grants = |all: &[wire::LeaseGrant]| all.iter().map(|it| (it.id, it.ttl)).collect();
    Some(match follow.change? {
        WireChange::Revision(it) => Follow::Revision(SourceRevision {
            number: it.number,
            changes: it.changes.into_iter().map(key_change_from_wire).collect::<Option<_>>()?,
            leases: grants(&it.leases),
        }),
        WireChange::Compact(wire::Compact { revision }) => Follow::Compact { revision },
        WireChange::Leases(it) => Follow::Leases { granted: grants(&it.granted), ended: it.ended },
        WireChange::Users(users) => Follow::Users(Box::new(users_from_wire(users)?)),
        WireChange::Compared(wire::SourceCompared { revision, is_equal }) => {
            if revision <= 0 {
                return None;
            }
            Follow::Compared(Comparison { revision, is_equal })
        }
        WireChange::Stop(wire::StopFollowing { revision, reason }) => {
            Follow::Stop { revision, reason: Stop::from_number(reason)? }
        }
        WireChange::TakeOver(wire::TakeOver {
            attempt,
            kind,
            cause,
            revision,
            leases,
            may_renew,
        }) => {
            let change = match kind {
                BEGIN_FROM_ETCD => Change::Begin(SourceKind::Etcd),
                UNDO => Change::Undo(Cause::from_number(cause)?),
                SERVE => Change::Serve { revision },
                FINISH => Change::Finish { leases: grants(&leases), may_renew },
                BEGIN_FROM_METASTORE => Change::Begin(SourceKind::Metastore),
                _ => return None,
            };
            Follow::TakeOver { attempt, change }
        }
        WireChange::HandOver(it) => Follow::HandOver(Claim {
            successor: Successor { cluster_id: it.successor_id, hand_overs: it.hand_overs },
            revision: it.revision,
            source_hand_overs: it.source_hand_overs,
            auth_version: AuthVersion {
                is_enabled: it.is_auth_enabled,
                revision: it.auth_revision,
            },
        }),
    })
}

fn key_change_to_wire(change: &KeyChange) -> wire::KeyChange {
    let message = |kind| wire::KeyChange { kind, ..wire::KeyChange::default() };
    match change.clone() {
        KeyChange::Put(SourcePut { key, value, lease, create, version }) => {
            wire::KeyChange { key, value, lease, create_revision: create, version, ..message(PUT) }
        }
        KeyChange::Delete { key } => wire::KeyChange { key, ..message(DELETE) },
        KeyChange::DeleteRange { first, last } => {
            wire::KeyChange { key: first, last, ..message(DELETE_RANGE) }
        }
        KeyChange::DeleteLeased { lease, count } => {
            wire::KeyChange { lease, count, ..message(DELETE_LEASED) }
        }
    }
}

fn key_change_from_wire(change: wire::KeyChange) -> Option<KeyChange> {
    let wire::KeyChange { kind, key, value, lease, create_revision: create, version, last, count } =
        change;
    Some(match kind {
        PUT => KeyChange::Put(SourcePut { key, value, lease, create, version }),
        DELETE => KeyChange::Delete { key },
        DELETE_RANGE => KeyChange::DeleteRange { first: key, last },
        DELETE_LEASED => KeyChange::DeleteLeased { lease, count },
        _ => return None,
    })
}

fn users_to_wire(users: &SourceUsers) -> wire::SourceUsers {
    let user = |(name, user): &(String, Option<SourceUser>)| wire::SourceUser {
        name: name.clone(),
        is_removed: user.is_none(),
        password: user.as_ref().and_then(|it| Some(it.password.clone()?.0)),
        roles: user.as_ref().map(|it| it.roles.clone()).unwrap_or_default(),
    };
    let permission = |Permission { access, range }: &Permission| wire::SourcePermission {
        access: *access as i32,
        key: range.start().clone(),
        range_end: range.wire_end(),
    };
    let role = |(name, role): &(String, Option<Vec<Permission>>)| wire::SourceRole {
        name: name.clone(),
        is_removed: role.is_none(),
        permissions: role.iter().flatten().map(permission).collect(),
    };
    wire::SourceUsers {
        after_changes: users.after_changes,
        is_enabled: users.is_enabled,
        auth_revision: users.revision,
        users: users.users.iter().map(user).collect(),
        roles: users.roles.iter().map(role).collect(),
    }
}

/// Returns `None` if a user or a role has an empty name, or a permission has an empty key, which
/// the stored rows cannot represent.
fn users_from_wire(users: wire::SourceUsers) -> Option<SourceUsers> {
    Some(SourceUsers {
        after_changes: users.after_changes,
        is_enabled: users.is_enabled,
        revision: users.auth_revision,
        users: users.users.into_iter().map(user_from_wire).collect::<Option<_>>()?,
        roles: users.roles.into_iter().map(role_from_wire).collect::<Option<_>>()?,
    })
}

/// Returns the name, with the user unless it was removed.
fn user_from_wire(user: wire::SourceUser) -> Option<(String, Option<SourceUser>)> {
    let wire::SourceUser { name, is_removed, password, roles } = user;
    if name.is_empty() {
        return None;
    }
    let password = password.map(|hash| PasswordHash(unshared(&hash)));
    let user = if is_removed { None } else { Some(SourceUser { password, roles }) };
    Some((name, user))
}

/// Returns the name, with the permissions unless the role was removed.
fn role_from_wire(role: wire::SourceRole) -> Option<(String, Option<Vec<Permission>>)> {
    let wire::SourceRole { name, is_removed, permissions } = role;
    if name.is_empty() {
        return None;
    }
    let permissions = permissions.iter().map(permission_from_wire).collect::<Option<_>>()?;
    let permissions = if is_removed { None } else { Some(permissions) };
    Some((name, permissions))
}

fn permission_from_wire(permission: &wire::SourcePermission) -> Option<Permission> {
    let access = Access::from_wire(permission.access)?;
    if permission.key.is_empty() {
        return None;
    }
    let range = KeyRange::from_wire(unshared(&permission.key), unshared(&permission.range_end));
    Some(Permission { access, range })
}

/// Copies bytes that the auth tables keep for a long time. A shared slice would keep the whole
/// buffer of the log entry in memory.
fn unshared(bytes: &[u8]) -> Bytes {
    Bytes::copy_from_slice(bytes)
}
