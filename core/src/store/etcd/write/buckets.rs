//! Writes the buckets of an etcd snapshot file other than `key`: leases, users, roles, and etcd's
//! metadata. Each function adds the rows of one bucket to `tree`, in the order of their keys.
//!
//! The file states neither a storage version nor a cluster version, and its term is never 0. So
//! etcd 3.5 treats it as a file of its own version, and later versions upgrade it. Members, alarms
//! and tokens are left out, because a restore creates a new cluster.

use std::sync::Arc;

use bytes::Bytes;
use metastore_domain::auth::{Role, Row, Switch, User};
use metastore_domain::command::Permission;
use metastore_domain::{Fault, Revision};
use metastore_messages::authpb;
use prost::Message;

use super::supervisor::WriteError;
use super::tree::Tree;
use crate::store::auth::TABLES_RANGE;
use crate::store::codec::{damaged_row, decode_lease};
use crate::store::columns::Column;
use crate::store::engine::Reads;
use crate::store::etcd::layout::{self, revision_key};
use crate::store::provenance::Provenance;
use crate::store::read::users::visit_rows;
use crate::store::state::StateRow;

pub(super) fn meta(
    reads: &dyn Reads,
    state: &StateRow,
    tree: &mut Tree<'_, '_>,
) -> Result<(), WriteError> {
    tree.add(layout::CONSISTENT_INDEX, &state.applied_index.to_be_bytes())?;
    let compacted = (state.compacted >= 0).then(|| revision_key(Revision::new(state.compacted, 0)));
    if let Some(compacted) = &compacted {
        tree.add(layout::FINISHED_COMPACTION, compacted)?;
    }
    if Provenance::read(reads)? == Provenance::Encrypted {
        tree.add(layout::WAS_ENCRYPTED, &[1])?;
    }
    if let Some(compacted) = &compacted {
        tree.add(layout::SCHEDULED_COMPACTION, compacted)?;
    }
    tree.add(layout::TERM, &state.applied_term.max(1).to_be_bytes())
}

pub(super) fn leases(reads: &dyn Reads, tree: &mut Tree<'_, '_>) -> Result<(), WriteError> {
    let mut cursor = reads.cursor(Column::Lease, &[], None)?;
    while let Some((key, row)) = cursor.row() {
        let (id, ttl, remaining_ttl) =
            decode_lease(key, row).ok_or_else(|| damaged_row(Column::Lease, key))?;
        // This store marks a lease that is being revoked in several steps with the TTL 0. It is
        // written with the TTL 1, so that it expires soon after the restore.
        tree.add(key, &layout::Lease { id, ttl: ttl.max(1), remaining_ttl }.encode_to_vec())?;
        cursor.advance()?;
    }
    Ok(())
}

/// Adds whether auth is on, and the auth revision.
pub(super) fn auth_switch(reads: &dyn Reads, tree: &mut Tree<'_, '_>) -> Result<(), WriteError> {
    let mut switch = Switch::default();
    visit_rows(reads, TABLES_RANGE, |row| -> Result<(), Fault> {
        if let Row::Switch(found) = row {
            switch = found;
        }
        Ok(())
    })?;
    tree.add(layout::AUTH_ENABLED, &[u8::from(switch.is_enabled)])?;
    tree.add(layout::AUTH_REVISION, &switch.revision.to_be_bytes())
}

pub(super) fn users(reads: &dyn Reads, tree: &mut Tree<'_, '_>) -> Result<(), WriteError> {
    visit_rows(reads, TABLES_RANGE, |row| {
        let Row::User(name, Some(user)) = row else { return Ok(()) };
        let User { password, roles, since: _ } = Arc::unwrap_or_clone(user);
        let user = authpb::User {
            name: Bytes::copy_from_slice(name.as_bytes()),
            options: Some(authpb::UserAddOptions { no_password: password.is_none() }),
            password: password.map(|hash| hash.0).unwrap_or_default(),
            roles: roles.into_iter().collect(),
        };
        tree.add(&user.name, &user.encode_to_vec())
    })
}

pub(super) fn roles(reads: &dyn Reads, tree: &mut Tree<'_, '_>) -> Result<(), WriteError> {
    let permission = |Permission { access, range }| authpb::Permission {
        perm_type: access as i32,
        key: range.start().clone(),
        range_end: range.wire_end(),
    };
    visit_rows(reads, TABLES_RANGE, |row| {
        let Row::Role(name, Some(Role { permissions })) = row else { return Ok(()) };
        let role = authpb::Role {
            name: Bytes::copy_from_slice(name.as_bytes()),
            key_permission: permissions.into_iter().map(permission).collect(),
        };
        tree.add(&role.name, &role.encode_to_vec())
    })
}
