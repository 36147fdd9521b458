//! Users, roles and simple tokens, and the commands that change them.
//!
//! The limits on the size of the tables and on the number of tokens are left out: no run gets near
//! them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use metastore_domain::KeyRange;
use metastore_domain::command::{Access, AuthChange, Permission, TokenChange, TokenHash};
use metastore_domain::rejection::AuthError;

pub const ROOT: &str = "root";

/// The permissions of a role, by `key` and `range_end` as they were granted.
pub type Role = BTreeMap<(Bytes, Bytes), Access>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct User {
    pub password: Option<Bytes>,
    pub roles: BTreeSet<String>,
    /// Tokens of an older auth revision are invalid.
    pub valid_from: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Token {
    pub user: String,
    pub issued_at: u64,
    idle_ms: i64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Auth {
    pub is_enabled: bool,
    pub revision: u64,
    pub users: BTreeMap<String, User>,
    pub roles: BTreeMap<String, Role>,
    pub tokens: BTreeMap<TokenHash, Token>,
}

impl Default for Auth {
    fn default() -> Self {
        let (users, roles, tokens) = Default::default();
        Self { is_enabled: false, revision: 1, users, roles, tokens }
    }
}

fn refuse_if(is_wrong: bool, error: AuthError) -> Result<(), AuthError> {
    if is_wrong { Err(error) } else { Ok(()) }
}

/// `key` and `range_end`.
pub fn wire(range: &KeyRange) -> (Bytes, Bytes) {
    (range.start().clone(), range.wire_end())
}

impl Auth {
    pub(super) fn change(&mut self, change: &AuthChange) -> Result<(), AuthError> {
        let is_uncounted = match change {
            AuthChange::Enable => true,
            AuthChange::Disable => !self.is_enabled,
            AuthChange::AddRoot { .. } => self.users.contains_key(ROOT),
            AuthChange::GrantRole { user, role } => self.has_role(user, role),
            _ => false,
        };
        let mut next = Self { revision: self.revision + u64::from(!is_uncounted), ..self.clone() };
        next.edit(change)?;
        *self = next;
        Ok(())
    }

    pub(super) fn change_tokens(&mut self, change: &TokenChange) -> Result<(), AuthError> {
        match change {
            TokenChange::Issue { hash, user, issued_at } => {
                refuse_if(!self.is_enabled, AuthError::NotEnabled)?;
                let is_valid = self.users.get(user).is_some_and(|it| it.valid_from <= *issued_at);
                refuse_if(!is_valid, AuthError::LoginFailed)?;
                let token = Token { user: user.clone(), issued_at: *issued_at, idle_ms: 0 };
                self.tokens.insert(*hash, token);
            }
            TokenChange::Renew(hashes) => {
                let used = self.tokens.iter_mut().filter(|(hash, _)| hashes.contains(hash));
                used.for_each(|(_, token)| token.idle_ms = 0);
            }
            TokenChange::Tick { elapsed_ms, keep_ms } => {
                self.tokens.values_mut().for_each(|token| token.idle_ms += elapsed_ms);
                self.tokens.retain(|_, token| token.idle_ms <= *keep_ms);
            }
        }
        Ok(())
    }

    pub fn has_role(&self, user: &str, role: &str) -> bool {
        self.users.get(user).is_some_and(|user| user.roles.contains(role))
    }

    /// Works on a copy that has the new revision. A refusal discards the copy.
    fn edit(&mut self, change: &AuthChange) -> Result<(), AuthError> {
        match change {
            AuthChange::Enable => {
                refuse_if(!self.users.contains_key(ROOT), AuthError::NoRootUser)?;
                refuse_if(!self.has_role(ROOT, ROOT), AuthError::NoRootRole)?;
                self.is_enabled = true;
            }
            AuthChange::Disable if !self.is_enabled => {}
            AuthChange::Disable => {
                self.is_enabled = false;
                self.users.clone().keys().for_each(|name| self.end_tokens(name));
            }
            AuthChange::AddRoot { .. } if self.users.contains_key(ROOT) => {}
            AuthChange::AddRoot { password } => {
                self.add_user(ROOT, Some(password.0.clone()))?;
                self.user(ROOT)?.roles.insert(ROOT.to_owned());
                self.roles.entry(ROOT.to_owned()).or_default();
                self.is_enabled = true;
            }
            AuthChange::ResetRoot { password } => {
                let root = self.users.get_mut(ROOT).ok_or(AuthError::NoRootUser)?;
                root.password = Some(password.0.clone());
                self.end_tokens(ROOT);
            }
            AuthChange::AddUser { name, password } => {
                self.add_user(name, password.as_ref().map(|it| it.0.clone()))?;
            }
            AuthChange::DeleteUser { name } => {
                refuse_if(self.is_enabled && name == ROOT, AuthError::Invalid)?;
                self.users.remove(name).ok_or(AuthError::UserNotFound)?;
                self.end_tokens(name);
            }
            AuthChange::SetPassword { name, password } => {
                if let Some(old) = &mut self.user(name)?.password {
                    old.clone_from(&password.0);
                }
                self.end_tokens(name);
            }
            AuthChange::GrantRole { user, role } => {
                self.user(user)?.roles.insert(role.clone());
                refuse_if(role != ROOT && !self.roles.contains_key(role), AuthError::RoleNotFound)?;
            }
            AuthChange::RevokeRole { user, role } => {
                refuse_if(self.is_enabled && user == ROOT && role == ROOT, AuthError::Invalid)?;
                refuse_if(!self.user(user)?.roles.remove(role), AuthError::RoleNotGranted)?;
            }
            AuthChange::AddRole { name } => {
                refuse_if(name.is_empty(), AuthError::RoleEmpty)?;
                let old = self.roles.insert(name.clone(), Role::new());
                refuse_if(old.is_some(), AuthError::RoleExists)?;
            }
            AuthChange::DeleteRole { name } => {
                refuse_if(self.is_enabled && name == ROOT, AuthError::Invalid)?;
                self.roles.remove(name).ok_or(AuthError::RoleNotFound)?;
                self.users.values_mut().for_each(|user| _ = user.roles.remove(name));
            }
            AuthChange::Grant { role, permission: Permission { access, range } } => {
                refuse_if(range.start().is_empty() || range.is_empty(), AuthError::Invalid)?;
                self.role(role)?.insert(wire(range), *access);
            }
            AuthChange::Revoke { role, range } => {
                self.role(role)?.remove(&wire(range)).ok_or(AuthError::PermissionNotGranted)?;
            }
        }
        Ok(())
    }

    fn user(&mut self, name: &str) -> Result<&mut User, AuthError> {
        self.users.get_mut(name).ok_or(AuthError::UserNotFound)
    }

    fn role(&mut self, name: &str) -> Result<&mut Role, AuthError> {
        self.roles.get_mut(name).ok_or(AuthError::RoleNotFound)
    }

    fn add_user(&mut self, name: &str, password: Option<Bytes>) -> Result<(), AuthError> {
        refuse_if(name.is_empty(), AuthError::UserEmpty)?;
        let user = User { password, roles: BTreeSet::new(), valid_from: self.revision };
        refuse_if(self.users.insert(name.to_owned(), user).is_some(), AuthError::UserExists)
    }

    fn end_tokens(&mut self, name: &str) {
        self.tokens.retain(|_, token| token.user != name);
        if let Some(user) = self.users.get_mut(name) {
            user.valid_from = self.revision;
        }
    }
}
