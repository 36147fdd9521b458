//! An immutable version of all users and roles. A change creates new tables, so readers need no
//! lock.
//!
//! For fast checks, the permissions of all roles of a user are *merged* into one set of readable
//! keys and one set of writable keys.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::intervals::{Interval, Intervals};
use super::row::{Role, Row, Switch, User};
use super::shared_map::SharedMap;
use super::size::{ENTRY_BYTES, RestoredSize, own_role_bytes, own_user_bytes, permission_bytes};
use crate::command::{Access, AuthChange, Permission};
use crate::rejection::AuthError;
use crate::role::AuthVersion;

/// The name of the first user, and of the role that has every right.
pub const ROOT: &str = "root";
/// A change is refused if it grows users, roles and merged permissions beyond this size. The size
/// allows about 500,000 permissions, each counted once for its role and once for every user with
/// that role. This is a rule of applying an entry, so it never changes. Members refuse a change
/// before its proposal at a lower, configurable size.
pub(super) const BYTES_MAX: usize = 64 << 20;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tables {
    /// Whether auth is on, and the counters of its changes.
    switch: Switch,
    accounts: SharedMap<Arc<str>, Arc<Account>>,
    roles: SharedMap<Arc<str>, Arc<Role>>,
    /// A set of (role, user) pairs, to find the users that hold a role.
    holders: SharedMap<(Arc<str>, Arc<str>), ()>,
    /// The size of these tables, as `size.rs` counts it. It is known before permissions are merged,
    /// so an oversized change is refused early.
    bytes: usize,
}

/// A user, with the permissions of all its roles.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Account {
    /// A change of a role creates new accounts for all its holders, which share this with the old.
    pub user: Arc<User>,
    pub is_root: bool,
    /// Users with the same roles share these, if they were merged by the same change.
    rights: Arc<Rights>,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Rights {
    readable: Intervals,
    writable: Intervals,
}

impl Account {
    /// The sets that must contain a key for `access` to be allowed: the readable keys, the writable
    /// keys, or both.
    pub(super) fn key_sets(&self, access: Access) -> impl Iterator<Item = &Intervals> {
        let Rights { readable, writable } = &*self.rights;
        let sets = [(access.reads(), readable), (access.writes(), writable)];
        sets.into_iter().filter_map(|(is_needed, set)| is_needed.then_some(set))
    }

    fn new(user: Arc<User>, rights: Arc<Rights>) -> Arc<Self> {
        Arc::new(Self { is_root: user.roles.contains(ROOT), user, rights })
    }
}

impl Tables {
    /// The tables that these stored rows describe.
    pub fn restore(rows: &[Row]) -> Self {
        let mut tables = Self::default();
        let affected_users = tables.apply_rows(rows);
        tables.merge_permissions(affected_users);
        tables
    }

    pub fn switch(&self) -> Switch {
        self.switch
    }

    pub fn is_enabled(&self) -> bool {
        self.switch.is_enabled
    }

    pub fn version(&self) -> AuthVersion {
        AuthVersion { is_enabled: self.switch.is_enabled, revision: self.switch.revision }
    }

    /// Whether the cluster has ever had a user or a role.
    pub fn is_used(&self) -> bool {
        self.switch.changes > 0
    }

    pub fn user(&self, name: &str) -> Option<&User> {
        self.account(name).map(|account| &*account.user)
    }

    pub fn role(&self, name: &str) -> Option<&Role> {
        self.roles.get(name).map(Arc::as_ref)
    }

    /// Ordered by name.
    pub fn users(&self) -> impl Iterator<Item = (&Arc<str>, &User)> {
        self.accounts.iter().map(|(name, account)| (name, &*account.user))
    }

    /// Ordered by name.
    pub fn roles(&self) -> impl Iterator<Item = (&Arc<str>, &Role)> {
        self.roles.iter().map(|(name, role)| (name, role.as_ref()))
    }

    /// The size that the limits on users and roles refer to.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The size that these tables have after a restart. This visits every user and role.
    pub fn restored_size(&self) -> RestoredSize {
        let mut size = RestoredSize::default();
        self.roles().for_each(|(name, role)| size.add_role(name, role));
        self.users().for_each(|(name, user)| size.add_user(name, user));
        size
    }

    /// The bytes by which `change` would grow these tables. It is 0 for a change that only removes
    /// or replaces something, and for the changes that give an administrator access.
    pub fn growth(&self, change: &AuthChange) -> usize {
        match change {
            AuthChange::AddUser { name, password } if self.user(name).is_none() => {
                own_user_bytes(name, password.as_ref())
            }
            AuthChange::AddRole { name } if self.role(name).is_none() => {
                // Users can hold the role root before it is added.
                ENTRY_BYTES + name.len() * (1 + self.holders(name).count())
            }
            AuthChange::GrantRole { user, role } => {
                let is_held = self.user(user).is_some_and(|it| it.roles.contains(role));
                if is_held { 0 } else { self.role_bytes(role) }
            }
            AuthChange::Grant { role, permission } => {
                let mut granted = self.role(role).into_iter().flat_map(|it| &it.permissions);
                if granted.any(|it| it.range == permission.range) {
                    0
                } else {
                    permission_bytes(permission) * (1 + self.holders(role).count())
                }
            }
            AuthChange::AddUser { .. }
            | AuthChange::AddRole { .. }
            | AuthChange::Enable
            | AuthChange::Disable
            | AuthChange::AddRoot { .. }
            | AuthChange::ResetRoot { .. }
            | AuthChange::SetPassword { .. }
            | AuthChange::DeleteUser { .. }
            | AuthChange::DeleteRole { .. }
            | AuthChange::RevokeRole { .. }
            | AuthChange::Revoke { .. } => 0,
        }
    }

    /// The names of the users that hold `role`, in ascending order.
    pub(super) fn holders(&self, role: &str) -> impl Iterator<Item = &Arc<str>> {
        // The empty user name sorts first, so this starts at the first pair of the role.
        let pairs = self.holders.iter_from(&(role.into(), "".into()));
        pairs.map_while(move |((held_role, user), ())| (**held_role == *role).then_some(user))
    }

    /// Whether the tables satisfy the invariants that every command preserves.
    pub fn satisfies_invariants(&self) -> bool {
        let Switch { is_enabled, revision, disabled_at, .. } = self.switch;
        let exists = |role: &String| role == ROOT || self.role(role).is_some();
        // `since` is the auth revision at which the user was added or its password was set.
        let is_consistent = |user: &User| user.since <= revision && user.roles.iter().all(exists);
        let is_empty = self.accounts.is_empty() && self.roles.is_empty();
        let has_root = self.account(ROOT).is_some_and(|root| root.is_root);
        (self.is_used() || is_empty)
            && (!is_enabled || has_root)
            && disabled_at <= revision
            && self.users().all(|(_, user)| is_consistent(user))
    }

    pub(super) fn account(&self, name: &str) -> Option<&Account> {
        self.accounts.get(name).map(Arc::as_ref)
    }

    /// Returns new tables with `rows` applied. Permissions are merged again only for the affected
    /// users.
    pub(super) fn with_rows(&self, rows: &[Row]) -> Result<Self, AuthError> {
        let mut next = self.clone();
        let affected_users = next.apply_rows(rows);
        // Tables that are already too large may still change, provided that they do not grow.
        if next.bytes > BYTES_MAX && next.bytes > self.bytes {
            return Err(AuthError::TooLarge);
        }
        next.merge_permissions(affected_users);
        Ok(next)
    }

    /// Applies the rows without merging permissions. Returns the users whose permissions may have
    /// changed.
    fn apply_rows(&mut self, rows: &[Row]) -> BTreeSet<Arc<str>> {
        let mut affected_users = BTreeSet::new();
        for row in rows {
            match row {
                Row::Switch(switch) => self.switch = *switch,
                Row::User(name, user) => {
                    self.put_user(name, user.as_ref());
                    affected_users.insert(Arc::clone(name));
                }
                Row::Role(name, role) => {
                    self.put_role(name, role.as_ref());
                    affected_users.extend(self.holders(name).cloned());
                }
                Row::Token(..) | Row::Clock(_) => {}
            }
        }
        affected_users
    }

    /// Adds, replaces or removes a user. The user has no rights until [`Self::merge_permissions`]
    /// has run.
    fn put_user(&mut self, name: &Arc<str>, user: Option<&Arc<User>>) {
        if let Some(old) = self.accounts.remove(name) {
            self.bytes -= self.user_bytes(name, &old.user);
            for role in &old.user.roles {
                self.holders.remove(&self.holding(role, name));
            }
        }
        if let Some(user) = user {
            self.bytes += self.user_bytes(name, user);
            for role in &user.roles {
                self.holders.insert(self.holding(role, name), ());
            }
            let account = Account::new(Arc::clone(user), Arc::default());
            self.accounts.insert(Arc::clone(name), account);
        }
    }

    /// The key in `holders` for a user that holds a role. It shares the name of an existing role.
    fn holding(&self, role: &str, user: &Arc<str>) -> (Arc<str>, Arc<str>) {
        let stored_name = self.roles.get_key_value(role).map(|(name, _)| Arc::clone(name));
        (stored_name.unwrap_or_else(|| role.into()), Arc::clone(user))
    }

    fn put_role(&mut self, name: &Arc<str>, role: Option<&Role>) {
        let holder_count = self.holders(name).count();
        self.bytes -= self.bytes_of_all_copies(name, holder_count);
        if let Some(role) = role {
            // The stored name is kept, because `holders` shares it.
            let stored_name = self.roles.get_key_value(name).map_or(name, |(stored, _)| stored);
            self.roles.insert(Arc::clone(stored_name), Arc::new(role.clone()));
        } else {
            self.roles.remove(name);
        }
        self.bytes += self.bytes_of_all_copies(name, holder_count);
    }

    /// A role is charged once for each holder, and once more for itself if it exists.
    fn bytes_of_all_copies(&self, role: &str, holder_count: usize) -> usize {
        let copies = if self.role(role).is_some() { holder_count + 1 } else { holder_count };
        copies * self.role_bytes(role)
    }

    /// Recomputes the readable and writable keys of `users` from their roles.
    fn merge_permissions(&mut self, users: BTreeSet<Arc<str>>) {
        let with_user = |name: Arc<str>| {
            let user = Arc::clone(&self.account(&name)?.user);
            Some((name, user))
        };
        let users: Vec<_> = users.into_iter().filter_map(with_user).collect();
        let mut rights_by_roles = BTreeMap::new();
        for (name, user) in &users {
            let rights = rights_by_roles
                .entry(&user.roles)
                .or_insert_with(|| Arc::new(self.merged_rights(user)));
            let account = Account::new(Arc::clone(user), Arc::clone(rights));
            self.accounts.insert(Arc::clone(name), account);
        }
    }

    fn merged_rights(&self, user: &User) -> Rights {
        let mut readable = Vec::new();
        let mut writable = Vec::new();
        for Permission { access, range } in self.permissions(user) {
            // Both sets share the bounds of the interval.
            let interval = Interval::of(range);
            if access.reads() {
                readable.push(interval.clone());
            }
            if access.writes() {
                writable.push(interval);
            }
        }
        Rights { readable: Intervals::merge(readable), writable: Intervals::merge(writable) }
    }

    fn permissions<'t>(&'t self, user: &'t User) -> impl Iterator<Item = &'t Permission> {
        user.roles.iter().filter_map(|name| self.role(name)).flat_map(|role| &role.permissions)
    }

    /// The size that is charged for one copy of a role. The role need not exist, because `root` can
    /// be granted without being added.
    fn role_bytes(&self, name: &str) -> usize {
        self.role(name).map_or(ENTRY_BYTES, |role| own_role_bytes(name, role))
    }

    fn user_bytes(&self, name: &str, user: &User) -> usize {
        let own = own_user_bytes(name, user.password.as_ref());
        own + user.roles.iter().map(|role| self.role_bytes(role)).sum::<usize>()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::KeyRange;
    use crate::auth::Auth;

    fn user(name: usize, roles: impl IntoIterator<Item = u8>) -> Row {
        let roles = roles.into_iter().map(|role| role.to_string()).collect();
        Row::User(name.to_string().into(), Some(User { password: None, roles, since: 1 }.into()))
    }

    fn role(name: u8, keys: u8) -> Row {
        let range = |key| KeyRange::single(vec![key].into());
        let permission = |key| Permission { access: Access::Read, range: range(key) };
        let permissions = (0..keys).map(permission).collect();
        Row::Role(name.to_string().into(), Some(Role { permissions }))
    }

    #[test]
    fn a_change_of_one_user_copies_few_others() {
        let tables = Tables::restore(&(0..3000).map(|name| user(name, [])).collect::<Vec<_>>());
        let _next = tables.with_rows(&[user(7, [1])]).unwrap();
        let copied = tables.accounts.iter().filter(|(_, it)| Arc::strong_count(it) > 1);
        assert!(copied.count() < 300);
    }

    #[test]
    fn a_role_is_merged_once_for_all_its_holders() {
        let tables = Tables::restore(&(0..100).map(|name| user(name, [1])).collect::<Vec<_>>());
        let tables = tables.with_rows(&[role(1, 5)]).unwrap();
        assert_eq!(Arc::strong_count(&tables.account("7").unwrap().rights), 100);
    }

    #[test]
    fn a_change_of_a_role_copies_neither_its_holders_nor_its_name() {
        let before = Tables::restore(&[role(1, 1), user(7, [1]), user(8, [1])]);
        let after = before.with_rows(&[role(1, 2)]).unwrap();
        assert!(std::ptr::eq(before.user("7").unwrap(), after.user("7").unwrap()));
        let (name, _) = after.roles().next().unwrap();
        assert!(after.holders.iter().all(|((held, _), ())| Arc::ptr_eq(held, name)));
    }

    #[test]
    fn restored_users_with_the_same_roles_count_their_permissions_once() {
        let size_with = |users: usize| {
            let mut size = RestoredSize::default();
            size.add(&role(1, 200));
            (0..users).for_each(|name| size.add(&user(name, [1])));
            size.bytes()
        };
        assert_eq!(size_with(1), Tables::restore(&[role(1, 200), user(0, [1])]).bytes());
        assert!(size_with(100) < 2 * size_with(1));
    }

    fn change() -> impl Strategy<Value = AuthChange> {
        let name = || prop::sample::select(vec!["a", "bc", ROOT]).prop_map(str::to_owned);
        let range = || (1..4usize).prop_map(|len| KeyRange::single(vec![1; len].into()));
        prop_oneof![
            name().prop_map(|name| AuthChange::AddUser { name, password: None }),
            name().prop_map(|name| AuthChange::AddRole { name }),
            name().prop_map(|name| AuthChange::DeleteRole { name }),
            (name(), name()).prop_map(|(user, role)| AuthChange::GrantRole { user, role }),
            (name(), range()).prop_map(|(role, range)| AuthChange::Revoke { role, range }),
            (name(), range()).prop_map(|(role, range)| {
                AuthChange::Grant { role, permission: Permission { access: Access::Read, range } }
            }),
        ]
    }

    fn row() -> impl Strategy<Value = Row> {
        prop_oneof![
            (0..4usize, prop::collection::vec(0..4u8, 0..3))
                .prop_map(|(it, roles)| user(it, roles)),
            (0..4u8, 0..4u8).prop_map(|(name, keys)| role(name, keys)),
            (0..4u8).prop_map(|name| Row::User(name.to_string().into(), None)),
            (0..4u8).prop_map(|name| Row::Role(name.to_string().into(), None)),
        ]
    }

    proptest! {
        #[test]
        fn the_growth_of_a_change_is_known_before_it(changes in prop::collection::vec(change(), 0..60)) {
            let mut auth = Auth::default();
            for change in changes {
                let before = auth.tables.bytes();
                let growth = auth.tables.growth(&change);
                if auth.change(change).is_ok() {
                    prop_assert_eq!(auth.tables.bytes().saturating_sub(before), growth);
                }
            }
        }

        #[test]
        fn changed_tables_are_those_that_a_restart_finds(rows in prop::collection::vec(row(), 0..30)) {
            let tables = rows.chunks(2).fold(Tables::default(), |it, rows| it.with_rows(rows).unwrap());
            let roles = tables.roles().map(|(name, it)| Row::Role(name.clone(), Some(it.clone())));
            let users = tables.users().map(|(name, it)| Row::User(name.clone(), Some(it.clone().into())));
            prop_assert_eq!(&Tables::restore(&roles.chain(users).collect::<Vec<_>>()), &tables);
            let roles = tables.roles().map(|(name, _)| tables.role_bytes(name));
            let users = tables.users().map(|(name, user)| tables.user_bytes(name, user));
            prop_assert_eq!(roles.chain(users).sum::<usize>(), tables.bytes);
        }
    }
}
