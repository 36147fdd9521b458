//! Encodes and decodes the RocksDB rows of users, roles and tokens, and the *switch* row, which
//! records whether auth is on, and the auth revision.
//!
//! These rows are stored in the existing column family `meta`, because an earlier release without
//! users would refuse a directory or a snapshot with an unknown column family, even an empty one.

use std::ops::Range;
use std::sync::Arc;

use metastore_domain::KeyRange;
use metastore_domain::auth::{Role, Row, Switch, Token, User};
use metastore_domain::command::{Access, PasswordHash, Permission};
use metastore_messages::stored as pb;
use prost::Message;

use super::codec::{decode_number, encode_number};

const SWITCH: &[u8] = b"auth/switch";
const USER_PREFIX: &[u8] = b"auth/user/";
const ROLE_PREFIX: &[u8] = b"auth/role/";
pub(super) const TOKEN_PREFIX: &[u8] = b"token/";
/// The row of the clock by which tokens expire.
const CLOCK: &[u8] = b"token-clock";
/// The key range of the switch, the users and the roles. `0` is the byte after `/`.
pub(super) const TABLES_RANGE: Range<&[u8]> = b"auth/"..b"auth0";
/// The key range of the tokens and of their clock, which sorts first because `-` is below `/`.
pub(super) const TOKEN_RANGE: Range<&[u8]> = CLOCK..b"token0";

/// Returns the row's key, as two parts to concatenate, and its value. The value is `None` if the
/// row is to be removed.
pub(super) fn encode(row: &Row) -> ([&[u8]; 2], Option<Vec<u8>>) {
    match row {
        &Row::Switch(Switch { is_enabled, revision, disabled_at, changes }) => {
            let switch = pb::Switch { is_enabled, revision, disabled_at, changes };
            ([SWITCH, b""], Some(switch.encode_to_vec()))
        }
        Row::User(name, user) => ([USER_PREFIX, name.as_bytes()], user.as_deref().map(encode_user)),
        Row::Role(name, role) => ([ROLE_PREFIX, name.as_bytes()], role.as_ref().map(encode_role)),
        Row::Token(hash, token) => ([TOKEN_PREFIX, hash], token.as_ref().map(encode_token)),
        Row::Clock(now_ms) => ([CLOCK, b""], Some(encode_number(*now_ms).to_vec())),
    }
}

/// Returns `None` if the row is damaged. That includes values that are never stored, such as an
/// empty name or an auth revision of 0.
pub(super) fn decode(key: &[u8], value: &[u8]) -> Option<Row> {
    if key == SWITCH {
        decode_switch(value).map(Row::Switch)
    } else if key == CLOCK {
        decode_number(value).map(Row::Clock)
    } else if let Some(name) = key.strip_prefix(USER_PREFIX) {
        Some(Row::User(decode_name(name)?, Some(decode_user(value)?.into())))
    } else if let Some(name) = key.strip_prefix(ROLE_PREFIX) {
        Some(Row::Role(decode_name(name)?, Some(decode_role(value)?)))
    } else {
        let hash = key.strip_prefix(TOKEN_PREFIX)?.try_into().ok()?;
        Some(Row::Token(hash, Some(decode_token(value)?)))
    }
}

fn decode_name(bytes: &[u8]) -> Option<Arc<str>> {
    str::from_utf8(bytes).ok().filter(|name| !name.is_empty()).map(Arc::from)
}

fn decode_switch(value: &[u8]) -> Option<Switch> {
    let pb::Switch { is_enabled, revision, disabled_at, changes } = Message::decode(value).ok()?;
    (revision > 0 && changes > 0).then_some(Switch { is_enabled, revision, disabled_at, changes })
}

fn encode_user(user: &User) -> Vec<u8> {
    let password = user.password.as_ref().map(|hash| hash.0.clone());
    let roles = user.roles.iter().cloned().collect();
    pb::User { password, roles, since: user.since }.encode_to_vec()
}

fn decode_user(value: &[u8]) -> Option<User> {
    let pb::User { password, roles, since } = Message::decode(value).ok()?;
    let roles = roles.into_iter().collect();
    (since > 0).then(|| User { password: password.map(PasswordHash), roles, since })
}

fn encode_role(role: &Role) -> Vec<u8> {
    let permission = |Permission { access, range }: &Permission| pb::Permission {
        access: *access as i32,
        key: range.start().clone(),
        range_end: range.wire_end(),
    };
    pb::Role { permissions: role.permissions.iter().map(permission).collect() }.encode_to_vec()
}

fn decode_role(value: &[u8]) -> Option<Role> {
    let permission = |pb::Permission { access, key, range_end }| {
        if key.is_empty() {
            return None;
        }
        let access = Access::from_wire(access)?;
        Some(Permission { access, range: KeyRange::from_wire(key, range_end) })
    };
    let permissions = pb::Role::decode(value).ok()?.permissions.into_iter().map(permission);
    Some(Role { permissions: permissions.collect::<Option<_>>()? })
}

fn encode_token(token: &Token) -> Vec<u8> {
    let &Token { ref user, issued_at, used_ms, renewals } = token;
    let user = user.to_string();
    let renewals = renewals.into();
    pb::Token { user, issued_at, used_ms, renewals }.encode_to_vec()
}

pub(super) fn decode_token(value: &[u8]) -> Option<Token> {
    let pb::Token { user, issued_at, used_ms, renewals } = Message::decode(value).ok()?;
    if issued_at == 0 || user.is_empty() {
        return None;
    }
    let renewals = renewals.try_into().ok()?;
    Some(Token { user: user.into(), issued_at, used_ms, renewals })
}
