//! What is stored of users, roles and tokens. `store/auth.rs` has the bytes.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::command::{ENDED_USER, PasswordHash, Permission, TokenHash};

/// A token with two renewals has a long-lived client. etcdctl uses each token for one command.
pub(super) const RENEWALS_MAX: u8 = 2;

/// A row to write. `None` removes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Row {
    Switch(Switch),
    User(Arc<str>, Option<User>),
    Role(Arc<str>, Option<Role>),
    Token(TokenHash, Option<Token>),
    /// The clock by which tokens expire, in milliseconds.
    Clock(i64),
}

/// Whether auth is on, and the counters of changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Switch {
    pub is_enabled: bool,
    /// etcd's auth revision. AuthEnable does not increment it.
    pub revision: u64,
    /// The revision at which auth was last turned off. Older tokens are invalid.
    pub disabled_at: u64,
    /// All changes, AuthEnable too. 0: the cluster has never had a user or a role.
    pub changes: u64,
}

impl Default for Switch {
    fn default() -> Self {
        Self { is_enabled: false, revision: 1, disabled_at: 0, changes: 0 }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct User {
    /// `None`: only a certificate or a foreign JWT identifies the user.
    pub password: Option<PasswordHash>,
    pub roles: BTreeSet<String>,
    /// The auth revision at which the user was added, or got its password. Older tokens are
    /// invalid.
    pub since: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Role {
    /// Ordered by their first keys. No two have the same range.
    pub permissions: Vec<Permission>,
}

/// A simple token. The token itself is never stored, only its hash.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Token {
    pub user: Arc<str>,
    /// The auth revision at which the password was checked.
    pub issued_at: u64,
    /// When a member last reported its use, on the clock of [`Row::Clock`].
    pub used_ms: i64,
    /// How often members have reported its use, up to 2.
    pub renewals: u8,
}

impl Token {
    /// Whether this row only records that the token was ended (`TokenChange::end`).
    pub fn is_ended(&self) -> bool {
        &*self.user == ENDED_USER
    }
}

impl Row {
    /// Passes all fields to `sink`, for the checksums that members compare.
    pub fn feed(&self, sink: &mut dyn FnMut(&[u8])) {
        // Lengths keep the fields apart.
        let mut take = |field: &[u8]| {
            sink(&(field.len() as u64).to_be_bytes());
            sink(field);
        };
        match self {
            Self::Switch(Switch { is_enabled, revision, disabled_at, changes }) => {
                let numbers = [u64::from(*is_enabled), *revision, *disabled_at, *changes];
                take(numbers.map(u64::to_be_bytes).as_flattened());
            }
            Self::User(name, user) => {
                take(name.as_bytes());
                let Some(User { password, roles, since }) = user else { return };
                take(&since.to_be_bytes());
                if let Some(hash) = password {
                    take(&hash.0);
                }
                for role in roles {
                    take(role.as_bytes());
                }
            }
            Self::Role(name, role) => {
                take(name.as_bytes());
                let Some(Role { permissions }) = role else { return };
                take(&(permissions.len() as u64).to_be_bytes());
                for Permission { access, range } in permissions {
                    take(&[*access as u8]);
                    take(range.start());
                    take(&range.wire_end());
                }
            }
            Self::Token(hash, token) => {
                take(hash);
                let Some(Token { user, issued_at, used_ms, renewals }) = token else { return };
                take(user.as_bytes());
                take([issued_at.to_be_bytes(), used_ms.to_be_bytes()].as_flattened());
                take(&[*renewals]);
            }
            Self::Clock(now_ms) => take(&now_ms.to_be_bytes()),
        }
    }

    /// The approximate size of the row in memory, in bytes.
    pub fn weight(&self) -> usize {
        let mut bytes = 0;
        self.feed(&mut |field| bytes += field.len() + size_of::<usize>());
        bytes
    }
}
