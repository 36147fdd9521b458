//! The stored form of users, roles and tokens. `store/auth.rs` encodes these rows.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::command::{ENDED_USER, PasswordHash, Permission, TokenHash};

/// Renewals of a token are counted up to this number. A token that reaches it is considered to have
/// a long-lived client, unlike etcdctl, which uses each token for one command.
pub(super) const RENEWALS_MAX: u8 = 2;

/// A row to write. `None` removes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Row {
    Switch(Switch),
    /// The tables share the user with the row, because one change can rewrite all users.
    User(Arc<str>, Option<Arc<User>>),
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
    /// The number of all changes, including AuthEnable. It is 0 if the cluster has never had a user
    /// or a role.
    pub changes: u64,
}

impl Default for Switch {
    fn default() -> Self {
        Self { is_enabled: false, revision: 1, disabled_at: 0, changes: 0 }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct User {
    /// Without a password, the user is identified only by a certificate, or by a JWT that another
    /// program has signed.
    pub password: Option<PasswordHash>,
    pub roles: BTreeSet<String>,
    /// The auth revision at which the user was added or its password was last set. Tokens that were
    /// issued earlier are invalid.
    pub since: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Role {
    /// Ordered by their first keys. No two have the same range.
    pub permissions: Vec<Permission>,
}

/// A simple token, which is a random string as opposed to a JWT. Only its hash is stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Token {
    pub user: Arc<str>,
    /// The auth revision at which the password was checked.
    pub issued_at: u64,
    /// When a member last reported its use, on the clock of [`Row::Clock`].
    pub used_ms: i64,
    /// How many times members have reported the use of the token, up to `RENEWALS_MAX`.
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
        // Each field is prefixed with its length, so that the boundaries of fields affect the
        // checksum.
        let mut feed_field = |field: &[u8]| {
            sink(&(field.len() as u64).to_be_bytes());
            sink(field);
        };
        match self {
            Self::Switch(Switch { is_enabled, revision, disabled_at, changes }) => {
                let numbers = [u64::from(*is_enabled), *revision, *disabled_at, *changes];
                feed_field(numbers.map(u64::to_be_bytes).as_flattened());
            }
            Self::User(name, user) => {
                feed_field(name.as_bytes());
                let Some(User { password, roles, since }) = user.as_deref() else { return };
                feed_field(&since.to_be_bytes());
                if let Some(hash) = password {
                    feed_field(&hash.0);
                }
                for role in roles {
                    feed_field(role.as_bytes());
                }
            }
            Self::Role(name, role) => {
                feed_field(name.as_bytes());
                let Some(Role { permissions }) = role else { return };
                feed_field(&(permissions.len() as u64).to_be_bytes());
                for Permission { access, range } in permissions {
                    feed_field(&[*access as u8]);
                    feed_field(range.start());
                    feed_field(&range.wire_end());
                }
            }
            Self::Token(hash, token) => {
                feed_field(hash);
                let Some(Token { user, issued_at, used_ms, renewals }) = token else { return };
                feed_field(user.as_bytes());
                feed_field([issued_at.to_be_bytes(), used_ms.to_be_bytes()].as_flattened());
                feed_field(&[*renewals]);
            }
            Self::Clock(now_ms) => feed_field(&now_ms.to_be_bytes()),
        }
    }

    /// The approximate size of the row in memory, in bytes.
    pub fn weight(&self) -> usize {
        let mut bytes = 0;
        self.feed(&mut |field| bytes += field.len() + size_of::<usize>());
        bytes
    }
}
