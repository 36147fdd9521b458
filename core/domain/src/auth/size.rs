//! The sizes that are counted for users, roles and permissions.
//!
//! The formulas of the functions must never change: their total decides whether a log entry is
//! refused, and all releases must apply an entry in the same way.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use super::row::{Role, Row, User};
use crate::command::{PasswordHash, Permission};

/// The size of a user, a role, a permission or a token, excluding its names and keys.
pub(super) const ENTRY_BYTES: usize = 128;

pub(super) fn permission_bytes(Permission { range, .. }: &Permission) -> usize {
    ENTRY_BYTES + range.start().len() + range.end().map_or(0, |end| end.len())
}

/// The size of one copy of a role.
pub(super) fn own_role_bytes(name: &str, role: &Role) -> usize {
    ENTRY_BYTES + name.len() + role.permissions.iter().map(permission_bytes).sum::<usize>()
}

/// The size of a user without its roles.
pub(super) fn own_user_bytes(name: &str, password: Option<&PasswordHash>) -> usize {
    ENTRY_BYTES + name.len() + password.map_or(0, |it| it.0.len())
}

/// Computes the size of the tables that `Tables::restore` would build, without keeping the rows.
///
/// Restored users with the same roles share their merged permissions, so those count only once.
/// The result can therefore be far below `Tables::bytes`.
#[derive(Debug, Default)]
pub struct RestoredSize {
    bytes: usize,
    /// The size of each role's permissions.
    permission_bytes: BTreeMap<Arc<str>, usize>,
    /// A hash of each set of roles whose merged permissions are counted.
    merged: BTreeSet<u64>,
}

impl RestoredSize {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Counts a row. The roles must precede the users.
    pub fn add(&mut self, row: &Row) {
        match row {
            Row::Role(name, Some(role)) => self.add_role(name, role),
            Row::User(name, Some(user)) => self.add_user(name, user),
            Row::Role(..) | Row::User(..) | Row::Switch(_) | Row::Token(..) | Row::Clock(_) => {}
        }
    }

    pub(super) fn add_role(&mut self, name: &Arc<str>, role: &Role) {
        self.bytes += own_role_bytes(name, role);
        let bytes = role.permissions.iter().map(permission_bytes).sum();
        self.permission_bytes.insert(Arc::clone(name), bytes);
    }

    pub(super) fn add_user(&mut self, name: &str, user: &User) {
        self.bytes += own_user_bytes(name, user.password.as_ref());
        let roles_hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(&user.roles);
        let is_first_with_these_roles = self.merged.insert(roles_hash);
        for role in &user.roles {
            self.bytes += ENTRY_BYTES + role.len();
            if is_first_with_these_roles {
                self.bytes += self.permission_bytes.get(role.as_str()).unwrap_or(&0);
            }
        }
    }
}
