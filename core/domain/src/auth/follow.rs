//! Copies users and roles to a standby, which is a live copy of another cluster, its source. Only
//! differences are written, so that unchanged users keep their tokens.
//!
//! The [`Switch`] is the row that says whether auth is on, and counts all changes of the tables. A
//! difference records that count as `after_changes`, and applies only while the count is the same.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::row::{Role, Row, Switch, User};
use super::state::Auth;
use super::tables::Tables;
use crate::Rejection;
use crate::command::{Permission, SourceUser, SourceUsers};

impl Tables {
    /// The command that makes these tables equal to the `source`'s.
    pub fn difference(&self, source: &Self) -> SourceUsers {
        let user_names = self.users().chain(source.users()).map(|(name, _)| name);
        let role_names = self.roles().chain(source.roles()).map(|(name, _)| name);
        SourceUsers {
            after_changes: self.switch().changes,
            is_enabled: source.is_enabled(),
            revision: source.switch().revision,
            users: self.differing_values(source, user_names, Self::copy_of_user),
            roles: self.differing_values(source, role_names, Self::copy_of_permissions),
        }
    }

    /// Returns each of `names` whose value differs between these tables and `source`, once,
    /// together with its value in `source`.
    fn differing_values<'n, T: PartialEq>(
        &self,
        source: &Self,
        names: impl Iterator<Item = &'n Arc<str>>,
        value_in: fn(&Self, &str) -> Option<T>,
    ) -> Vec<(String, Option<T>)> {
        let mut differing = Vec::new();
        for name in names.collect::<BTreeSet<_>>() {
            let source_value = value_in(source, name);
            if value_in(self, name) != source_value {
                differing.push((name.to_string(), source_value));
            }
        }
        differing
    }

    fn copy_of_user(&self, name: &str) -> Option<SourceUser> {
        let User { password, roles, .. } = self.user(name)?;
        Some(SourceUser { password: password.clone(), roles: roles.iter().cloned().collect() })
    }

    fn copy_of_permissions(&self, role: &str) -> Option<Vec<Permission>> {
        self.role(role).map(|it| it.permissions.clone())
    }

    /// The user to store for `copied`, which the source has at the auth revision `revision`.
    fn user_to_store(&self, name: &str, copied: SourceUser, revision: u64) -> User {
        let SourceUser { password, roles } = copied;
        // Tokens older than `since` are invalid, so it advances only for a new password.
        let since = match self.user(name) {
            Some(old) if old.password == password => old.since,
            Some(_) | None => revision,
        };
        User { password, roles: roles.into_iter().collect(), since }
    }
}

impl Auth {
    /// Applies the result of [`Tables::difference`], and ends the tokens that it invalidates.
    /// Returns the rows to store. The difference is rejected if the tables have changed since it
    /// was computed, or if it would lower the auth revision.
    pub fn follow(&mut self, source: SourceUsers) -> Result<Vec<Row>, Rejection> {
        let SourceUsers { after_changes, is_enabled, revision, users, roles } = source;
        let before = self.tables.switch();
        if after_changes != before.changes || revision < before.revision {
            return Err(Rejection::OutOfOrder);
        }

        let role_rows = roles.into_iter().map(|(name, permissions)| {
            Row::Role(name.into(), permissions.map(|permissions| Role { permissions }))
        });
        let user_rows = users.into_iter().map(|(name, copied)| {
            let user = copied.map(|it| self.tables.user_to_store(&name, it, revision).into());
            Row::User(name.into(), user)
        });
        let disabled_at =
            if before.is_enabled && !is_enabled { revision } else { before.disabled_at };
        let switch = Switch { is_enabled, revision, disabled_at, changes: before.changes + 1 };
        let mut rows: Vec<_> = role_rows.chain(user_rows).chain([Row::Switch(switch)]).collect();

        let tables = self.tables.with_rows(&rows)?;
        // The result must satisfy the invariants that all other commands preserve.
        if !tables.satisfies_invariants() {
            return Err(Rejection::OutOfOrder);
        }
        rows.extend(self.tokens.removals(|token| tables.is_outdated(&token.caller())));
        self.tables = Arc::new(tables);
        self.tokens.apply_rows(&rows);
        Ok(rows)
    }
}
