//! Converts the users and roles of an etcd database into rows of this store. The *switch* row
//! records whether auth is on, and the auth revision.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use metastore_domain::auth::{ROOT, RestoredSize, Role, Row, Switch, Tables, User};
use metastore_domain::command::{Access, PasswordHash, Permission};
use metastore_domain::{Fault, KeyRange};
use metastore_messages::authpb;
use prost::Message;

use super::bolt::{self, Bolt};
use crate::store::etcd::layout::{
    AUTH_ENABLED, AUTH_REVISION, BUCKET_AUTH, BUCKET_ROLES, BUCKET_USERS,
};

/// The users and roles, with the auth revision even if there are none.
pub fn tables(bolt: &Bolt<'_>) -> Result<Tables, Fault> {
    let mut rows = read(bolt)?;
    // `read` leaves out the switch if there are no users or roles and auth is off.
    rows.push(Row::Switch(read_switch(bolt)?));
    Ok(Tables::restore(&rows))
}

/// Reads the rows of the roles, the users and the switch. If there are neither users nor roles and
/// auth is off, it returns no rows, so that the imported store stays at the first feature level.
pub(super) fn read(bolt: &Bolt<'_>) -> Result<Vec<Row>, Fault> {
    let switch = read_switch(bolt)?;
    let mut rows = Vec::new();
    visit_rows(bolt, switch.revision, &mut |row| rows.push(row))?;
    if !rows.is_empty() || switch.is_enabled {
        rows.push(Row::Switch(switch));
    }
    let satisfies_invariants = Tables::restore(&rows).satisfies_invariants();
    if !satisfies_invariants {
        return Err(bolt.damaged("auth is on, and there is no user root with the role root"));
    }
    Ok(rows)
}

/// The size that the users and roles have once they are read. Merging their permissions can take
/// far more memory than their rows, so check this first.
pub fn users_size(bolt: &Bolt<'_>) -> Result<RestoredSize, Fault> {
    let mut size = RestoredSize::default();
    visit_rows(bolt, read_switch(bolt)?.revision, &mut |row| size.add(&row))?;
    Ok(size)
}

/// Visits the roles, and then the users. In this order, a user's references to missing roles can be
/// dropped.
fn visit_rows(bolt: &Bolt<'_>, revision: u64, visit: &mut dyn FnMut(Row)) -> Result<(), Fault> {
    let mut role_names = BTreeSet::new();
    for bucket in [BUCKET_ROLES, BUCKET_USERS] {
        bolt.rows(bucket, &mut |bolt::Row { page, key, value, .. }| {
            let damaged = || bolt.damaged_at(page, "a user or a role does not decode");
            let name: Arc<str> = str::from_utf8(&key).map_err(|_utf8| damaged())?.into();
            // The value is decoded from a slice, so that the result does not keep the page in
            // memory.
            if bucket == BUCKET_ROLES {
                role_names.insert(Arc::clone(&name));
                let role = decode_role(&key, &value).ok_or_else(damaged)?;
                visit(Row::Role(name, Some(role)));
            } else {
                let user = decode_user(&key, &value, &role_names, revision).ok_or_else(damaged)?;
                visit(Row::User(name, Some(user.into())));
            }
            Ok(())
        })?;
    }
    Ok(())
}

fn read_switch(bolt: &Bolt<'_>) -> Result<Switch, Fault> {
    // `changes` must not be 0, which would mean that there has never been a user or a role.
    let mut switch = Switch { changes: 1, ..Switch::default() };
    bolt.rows(BUCKET_AUTH, &mut |row| {
        let value_as_number = row.value.as_ref().try_into().map(i64::from_be_bytes);
        match (row.key.as_ref(), row.value.as_ref(), value_as_number) {
            (AUTH_ENABLED, [is_on @ (0 | 1)], _) => switch.is_enabled = *is_on == 1,
            (AUTH_REVISION, _, Ok(revision @ 0..)) => {
                switch.revision = revision.max(1).unsigned_abs();
            }
            // Any other row is an error. If a damaged row were read as "auth is off", every client
            // could access every key.
            _ => return Err(bolt.damaged_at(row.page, "a row of the bucket auth is unknown")),
        }
        Ok(())
    })?;
    Ok(switch)
}

/// Decodes a user, without the roles that do not exist. `since` is the oldest auth revision whose
/// tokens are valid for the user. etcd does not record when a password was set, so the caller
/// passes the newest auth revision, and older tokens are invalid, as in etcd.
fn decode_user(name: &[u8], row: &[u8], roles: &BTreeSet<Arc<str>>, since: u64) -> Option<User> {
    let user = authpb::User::decode(row).ok().filter(|it| it.name == name)?;
    let has_password = !user.options.is_some_and(|it| it.no_password);
    // The role `root` can be granted without having been created.
    let exists = |role: &String| role == ROOT || roles.contains(role.as_str());
    Some(User {
        password: has_password.then_some(PasswordHash(user.password)),
        roles: user.roles.into_iter().filter(exists).collect(),
        since,
    })
}

fn decode_role(name: &[u8], row: &[u8]) -> Option<Role> {
    let role = authpb::Role::decode(row).ok().filter(|it| it.name == name)?;
    let mut permissions: Vec<Permission> = Vec::new();
    let mut index_by_bounds: BTreeMap<(Bytes, Bytes), usize> = BTreeMap::new();
    for authpb::Permission { perm_type, key, range_end } in role.key_permission {
        let access = Access::from_wire(perm_type)?;
        // Older versions of etcd accept a permission for the empty key, which no client can write.
        // A permission for only that key is dropped, and a range starts at the next key instead.
        let key = match (key.is_empty(), range_end.is_empty()) {
            (true, true) => continue,
            (true, false) => Bytes::from_static(b"\0"),
            (false, _) => key,
        };
        // etcd may list a range twice, and then grants both kinds of access. Such entries are
        // merged.
        let bounds = (key.clone(), range_end.clone());
        let earlier = index_by_bounds.get(&bounds).and_then(|index| permissions.get_mut(*index));
        if let Some(earlier) = earlier {
            if earlier.access != access {
                earlier.access = Access::ReadWrite;
            }
        } else {
            index_by_bounds.insert(bounds, permissions.len());
            permissions.push(Permission { access, range: KeyRange::from_wire(key, range_end) });
        }
    }
    permissions.sort_by(|a, b| a.range.start().cmp(b.range.start()));
    Some(Role { permissions })
}
