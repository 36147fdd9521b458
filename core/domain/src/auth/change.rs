//! The rules of the commands that change users and roles. If a command is invalid for several
//! reasons, it fails with the error that etcd would report.

use std::sync::Arc;

use super::row::{Role, Row, Switch, User};
use super::tables::{ROOT, Tables};
use crate::KeyRange;
use crate::command::{AuthChange, PasswordHash, Permission};
use crate::rejection::AuthError;

/// The rows that a change writes, or the reason why it is refused.
type Decided = Result<Vec<Row>, AuthError>;

/// Returns the rows that `change` writes, or no rows if it changes nothing. If there are rows, the
/// last is the [`Switch`], which contains the enabled flag, the auth revision and the number of
/// changes. The last two differ because AuthEnable increments only the number of changes.
pub(super) fn decide(tables: &Tables, change: AuthChange) -> Decided {
    let before = tables.switch();
    let mut switch =
        Switch { revision: before.revision + 1, changes: before.changes + 1, ..before };
    let rules = Rules { tables, revision: switch.revision };
    let mut rows = match change {
        AuthChange::Enable if before.is_enabled => return Ok(Vec::new()),
        AuthChange::Enable => {
            rules.check_root_exists()?;
            switch.is_enabled = true;
            // As in etcd, AuthEnable does not increment the auth revision.
            switch.revision = before.revision;
            Vec::new()
        }
        AuthChange::Disable if !before.is_enabled => return Ok(Vec::new()),
        AuthChange::Disable => {
            switch.is_enabled = false;
            switch.disabled_at = switch.revision;
            Vec::new()
        }
        AuthChange::AddRoot { .. } if tables.user(ROOT).is_some() => return Ok(Vec::new()),
        AuthChange::AddRoot { password } => {
            switch.is_enabled = true;
            rules.add_root(password)
        }
        AuthChange::ResetRoot { password } => rules.reset_root(password)?,
        AuthChange::AddUser { name, password } => rules.add_user(&name, password)?,
        AuthChange::DeleteUser { name } => rules.delete_user(&name)?,
        AuthChange::SetPassword { name, password } => rules.set_password(&name, password)?,
        AuthChange::GrantRole { user, role } => {
            let Some(rows) = rules.grant_role(&user, role)? else { return Ok(Vec::new()) };
            rows
        }
        AuthChange::RevokeRole { user, role } => rules.revoke_role(&user, &role)?,
        AuthChange::AddRole { name } => rules.add_role(&name)?,
        AuthChange::DeleteRole { name } => rules.delete_role(&name)?,
        AuthChange::Grant { role, permission } => rules.grant_permission(&role, permission)?,
        AuthChange::Revoke { role, range } => rules.revoke_permission(&role, &range)?,
    };
    rows.push(Row::Switch(switch));
    Ok(rows)
}

/// Validates a change against the current tables and builds its rows. It does not modify the
/// tables.
struct Rules<'t> {
    tables: &'t Tables,
    /// The auth revision after the change. Storing it in a user's `since` invalidates the tokens
    /// that were issued earlier.
    revision: u64,
}

fn rows_for_user(name: &str, user: User) -> Vec<Row> {
    vec![Row::User(name.into(), Some(user.into()))]
}

fn rows_for_role(name: &str, role: Role) -> Vec<Row> {
    vec![Row::Role(name.into(), Some(role))]
}

impl Rules<'_> {
    fn existing_user(&self, name: &str) -> Result<User, AuthError> {
        self.tables.user(name).cloned().ok_or(AuthError::UserNotFound)
    }

    fn existing_role(&self, name: &str) -> Result<Role, AuthError> {
        self.tables.role(name).cloned().ok_or(AuthError::RoleNotFound)
    }

    /// Refuses a change that would leave no administrator while auth is on.
    fn check_root_remains(&self, removes_root: bool) -> Result<(), AuthError> {
        if removes_root && self.tables.is_enabled() { Err(AuthError::Invalid) } else { Ok(()) }
    }

    fn check_root_exists(&self) -> Result<(), AuthError> {
        let root = self.tables.user(ROOT).ok_or(AuthError::NoRootUser)?;
        if root.roles.contains(ROOT) { Ok(()) } else { Err(AuthError::NoRootRole) }
    }

    fn add_root(&self, password: PasswordHash) -> Vec<Row> {
        let roles = [ROOT.to_owned()].into();
        let root = User { password: Some(password), roles, since: self.revision };
        let role = self.tables.role(ROOT).cloned().unwrap_or_default();
        [rows_for_user(ROOT, root), rows_for_role(ROOT, role)].concat()
    }

    fn reset_root(&self, password: PasswordHash) -> Decided {
        let root = self.tables.user(ROOT).cloned().ok_or(AuthError::NoRootUser)?;
        Ok(rows_for_user(ROOT, User { password: Some(password), since: self.revision, ..root }))
    }

    fn add_user(&self, name: &str, password: Option<PasswordHash>) -> Decided {
        if name.is_empty() {
            return Err(AuthError::UserEmpty);
        }
        if self.tables.user(name).is_some() {
            return Err(AuthError::UserExists);
        }
        Ok(rows_for_user(name, User { password, roles: [].into(), since: self.revision }))
    }

    fn delete_user(&self, name: &str) -> Decided {
        self.check_root_remains(name == ROOT)?;
        self.existing_user(name)?;
        Ok(vec![Row::User(name.into(), None)])
    }

    /// Replaces the password and invalidates the user's tokens. As in etcd, a user that was added
    /// without a password still has none afterwards.
    fn set_password(&self, name: &str, password: PasswordHash) -> Decided {
        let user = self.existing_user(name)?;
        let password = user.password.is_some().then_some(password);
        Ok(rows_for_user(name, User { password, since: self.revision, ..user }))
    }

    /// Returns `None` if the user already has the role.
    fn grant_role(&self, name: &str, role: String) -> Result<Option<Vec<Row>>, AuthError> {
        let mut user = self.existing_user(name)?;
        // The role root can be granted even if it was never added.
        if role != ROOT {
            self.existing_role(&role)?;
        }
        let is_new = user.roles.insert(role);
        Ok(is_new.then(|| rows_for_user(name, user)))
    }

    fn revoke_role(&self, name: &str, role: &str) -> Decided {
        self.check_root_remains(name == ROOT && role == ROOT)?;
        let mut user = self.existing_user(name)?;
        let was_granted = user.roles.remove(role);
        if was_granted { Ok(rows_for_user(name, user)) } else { Err(AuthError::RoleNotGranted) }
    }

    fn add_role(&self, name: &str) -> Decided {
        if name.is_empty() {
            return Err(AuthError::RoleEmpty);
        }
        if self.tables.role(name).is_some() {
            return Err(AuthError::RoleExists);
        }
        Ok(rows_for_role(name, Role::default()))
    }

    fn delete_role(&self, role: &str) -> Decided {
        self.check_root_remains(role == ROOT)?;
        self.existing_role(role)?;
        let mut rows = vec![Row::Role(role.into(), None)];
        for name in self.tables.holders(role) {
            let old = self.tables.user(name).ok_or(AuthError::UserNotFound)?;
            // A set from which the last role is removed would keep its memory.
            let roles = old.roles.iter().filter(|it| *it != role).cloned().collect();
            let user = User { password: old.password.clone(), roles, since: old.since };
            rows.push(Row::User(Arc::clone(name), Some(user.into())));
        }
        Ok(rows)
    }

    /// A permission for the same range is replaced, so a second grant can narrow the first.
    fn grant_permission(&self, name: &str, permission: Permission) -> Decided {
        let range = &permission.range;
        if range.start().is_empty() || range.is_empty() {
            return Err(AuthError::Invalid);
        }
        let Role { mut permissions } = self.existing_role(name)?;
        if let Some(granted) = permissions.iter_mut().find(|it| it.range == *range) {
            granted.access = permission.access;
        } else {
            // The permissions stay ordered by their first keys.
            let at = permissions.partition_point(|it| it.range.start() <= range.start());
            permissions.insert(at, permission);
        }
        Ok(rows_for_role(name, Role { permissions }))
    }

    fn revoke_permission(&self, name: &str, range: &KeyRange) -> Decided {
        let Role { mut permissions } = self.existing_role(name)?;
        let Some(index) = permissions.iter().position(|it| it.range == *range) else {
            return Err(AuthError::PermissionNotGranted);
        };
        permissions.remove(index);
        Ok(rows_for_role(name, Role { permissions }))
    }
}
