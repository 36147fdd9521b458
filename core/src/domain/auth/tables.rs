//! All users and roles at one moment. A change makes new tables, so readers need no lock.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::intervals::Intervals;
use super::row::{Role, Row, Switch, User};
use crate::domain::command::{Access, Permission};
use crate::domain::rejection::AuthError;

/// The name of the first user, and of the role that has every right.
pub const ROOT: &str = "root";
/// The most memory for users, roles and merged permissions: about 500,000 permissions, counted
/// once for their role and once for each user that has it.
pub(super) const BYTES_MAX: usize = 64 << 20;
/// The memory of a user, a role, a permission or an interval, without its texts.
const ENTRY_BYTES: usize = 128;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tables {
    switch: Switch,
    accounts: BTreeMap<Arc<str>, Arc<Account>>,
    roles: BTreeMap<Arc<str>, Arc<Role>>,
}

/// A user, with the permissions of all its roles.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Account {
    pub user: User,
    pub is_root: bool,
    readable: Intervals,
    writable: Intervals,
}

impl Account {
    /// The sets of keys that `access` needs.
    pub(super) fn keys(&self, access: Access) -> impl Iterator<Item = &Intervals> {
        let sets = [(access.reads(), &self.readable), (access.writes(), &self.writable)];
        sets.into_iter().filter_map(|(is_needed, set)| is_needed.then_some(set))
    }

    /// An account whose permissions are not merged yet.
    fn of(user: User) -> Self {
        let (is_root, (readable, writable)) = (user.roles.contains(ROOT), Default::default());
        Self { user, is_root, readable, writable }
    }
}

impl Tables {
    /// The tables that these stored rows describe.
    pub fn restore(rows: &[Row]) -> Self {
        let mut tables = Self::default();
        let stale = tables.put(rows);
        tables.merge(stale);
        tables
    }

    pub fn switch(&self) -> Switch {
        self.switch
    }

    pub fn is_enabled(&self) -> bool {
        self.switch.is_enabled
    }

    /// Whether the cluster has ever had a user or a role. From then on it has feature level 2.
    pub fn is_used(&self) -> bool {
        self.switch.changes > 0
    }

    pub fn user(&self, name: &str) -> Option<&User> {
        self.account(name).map(|account| &account.user)
    }

    pub fn role(&self, name: &str) -> Option<&Role> {
        self.roles.get(name).map(Arc::as_ref)
    }

    /// Ordered by name.
    pub fn users(&self) -> impl Iterator<Item = (&Arc<str>, &User)> {
        self.accounts.iter().map(|(name, account)| (name, &account.user))
    }

    /// Ordered by name.
    pub fn roles(&self) -> impl Iterator<Item = (&Arc<str>, &Role)> {
        self.roles.iter().map(|(name, role)| (name, role.as_ref()))
    }

    /// Whether commands can have led to these tables.
    pub fn is_possible(&self) -> bool {
        let Switch { is_enabled, revision, disabled_at, .. } = self.switch;
        let exists = |role: &String| role == ROOT || self.role(role).is_some();
        let is_whole = |user: &User| user.since <= revision && user.roles.iter().all(exists);
        (self.is_used() || self.accounts.is_empty() && self.roles.is_empty())
            && (!is_enabled || self.account(ROOT).is_some_and(|root| root.is_root))
            && disabled_at <= revision
            && self.users().all(|(_, user)| is_whole(user))
    }

    pub(super) fn account(&self, name: &str) -> Option<&Account> {
        self.accounts.get(name).map(Arc::as_ref)
    }

    /// The tables after a change. Only the permissions of the users that it concerns are merged
    /// again.
    pub(super) fn with(&self, rows: &[Row]) -> Result<Self, AuthError> {
        let mut next = self.clone();
        let stale = next.put(rows);
        let bytes = next.bytes();
        if bytes > BYTES_MAX && bytes > self.bytes() {
            return Err(AuthError::TooLarge);
        }
        next.merge(stale);
        Ok(next)
    }

    /// Takes the rows. Returns the users whose permissions may have changed.
    fn put(&mut self, rows: &[Row]) -> BTreeSet<Arc<str>> {
        let (mut stale, mut roles) = (BTreeSet::new(), BTreeSet::<&str>::new());
        for row in rows {
            match row {
                Row::Switch(switch) => self.switch = *switch,
                Row::User(name, Some(user)) => {
                    self.accounts.insert(Arc::clone(name), Arc::new(Account::of(user.clone())));
                    stale.insert(Arc::clone(name));
                }
                Row::User(name, None) => _ = self.accounts.remove(name),
                Row::Role(name, Some(role)) => {
                    self.roles.insert(Arc::clone(name), Arc::new(role.clone()));
                    roles.insert(name);
                }
                Row::Role(name, None) => _ = self.roles.remove(name),
                Row::Token(..) | Row::Clock(_) => {}
            }
        }
        let has_one = |user: &User| user.roles.iter().any(|role| roles.contains(role.as_str()));
        let holders = self.users().filter(|(_, user)| has_one(user));
        stale.extend(holders.map(|(name, _)| Arc::clone(name)));
        stale
    }

    fn merge(&mut self, users: BTreeSet<Arc<str>>) {
        for name in users {
            let Some(user) = self.user(&name).cloned() else { continue };
            let merged = |allows: fn(Access) -> bool| {
                let granted = self.permissions(&user).filter(|it| allows(it.access));
                Intervals::merge(granted.map(|it| &it.range))
            };
            let (readable, writable) = (merged(Access::reads), merged(Access::writes));
            let account = Account { readable, writable, ..Account::of(user) };
            self.accounts.insert(name, Arc::new(account));
        }
    }

    fn permissions<'t>(&'t self, user: &'t User) -> impl Iterator<Item = &'t Permission> {
        user.roles.iter().filter_map(|name| self.role(name)).flat_map(|role| &role.permissions)
    }

    /// An upper bound of the memory. It does not depend on the merge, so it is known before.
    fn bytes(&self) -> usize {
        let of_permission = |Permission { range, .. }: &Permission| {
            ENTRY_BYTES + range.start().len() + range.end().map_or(0, |end| end.len())
        };
        let sum = |role: &Role| role.permissions.iter().map(of_permission).sum::<usize>();
        let roles: BTreeMap<&str, usize> =
            self.roles().map(|(name, role)| (&**name, name.len() + sum(role))).collect();
        let of_role = |name: &str| ENTRY_BYTES + roles.get(name).unwrap_or(&0);
        let of_user = |(name, user): (&Arc<str>, &User)| {
            let own = ENTRY_BYTES + name.len() + user.password.as_ref().map_or(0, |it| it.0.len());
            own + user.roles.iter().map(|role| of_role(role)).sum::<usize>()
        };
        roles.keys().map(|name| of_role(name)).chain(self.users().map(of_user)).sum()
    }
}
