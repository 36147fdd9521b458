//! Copies users and roles to a standby, which is a live copy of another cluster, its source. Only
//! differences are written, so that unchanged users keep their tokens.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::row::{Role, Row, Switch, User};
use super::state::Auth;
use super::tables::Tables;
use crate::Rejection;
use crate::command::{SourceUser, SourceUsers};

impl Tables {
    /// The command that makes these tables equal to the `source`'s.
    pub fn difference(&self, source: &Self) -> SourceUsers {
        let copied = |user: &User| SourceUser {
            password: user.password.clone(),
            roles: user.roles.iter().cloned().collect(),
        };
        let user = |tables: &Self, name: &str| tables.user(name).map(copied);
        let role = |tables: &Self, name: &str| tables.role(name).map(|it| it.permissions.clone());
        let users = self.users().chain(source.users()).map(|(name, _)| name);
        let roles = self.roles().chain(source.roles()).map(|(name, _)| name);
        SourceUsers {
            after_changes: self.switch().changes,
            is_enabled: source.is_enabled(),
            revision: source.switch().revision,
            users: changed(users, |name| user(self, name), |name| user(source, name)),
            roles: changed(roles, |name| role(self, name), |name| role(source, name)),
        }
    }
}

/// Returns each name whose old and new values differ, once, together with its new value.
fn changed<'n, T: PartialEq>(
    names: impl Iterator<Item = &'n Arc<str>>,
    old_value: impl Fn(&str) -> Option<T>,
    new_value: impl Fn(&str) -> Option<T>,
) -> Vec<(String, Option<T>)> {
    let names: BTreeSet<_> = names.collect();
    let change = |name: &Arc<str>| {
        let old = old_value(name);
        let new = new_value(name);
        (old != new).then(|| (name.to_string(), new))
    };
    names.into_iter().filter_map(change).collect()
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

        let roles = roles.into_iter().map(|(name, permissions)| {
            Row::Role(name.into(), permissions.map(|permissions| Role { permissions }))
        });
        let users = users.into_iter().map(|(name, user)| {
            let user = user.map(|SourceUser { password, roles }| {
                // Tokens older than `since` are invalid, so it advances only for a new password.
                let old = self.tables.user(&name).filter(|old| old.password == password);
                let since = old.map_or(revision, |old| old.since);
                User { password, roles: roles.into_iter().collect(), since }
            });
            Row::User(name.into(), user)
        });
        let disabled_at =
            if before.is_enabled && !is_enabled { revision } else { before.disabled_at };
        let switch = Switch { is_enabled, revision, disabled_at, changes: before.changes + 1 };
        let mut rows: Vec<_> = roles.chain(users).chain([Row::Switch(switch)]).collect();

        let tables = self.tables.with(&rows)?;
        if !tables.is_possible() {
            return Err(Rejection::OutOfOrder);
        }
        rows.extend(self.tokens.removals(|token| tables.is_outdated(&token.caller())));
        self.tables = Arc::new(tables);
        self.tokens.put(&rows);
        Ok(rows)
    }
}
