//! The commands that change users, roles and tokens.

use bytes::Bytes;

use crate::KeyRange;

/// A change of users or roles.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AuthChange {
    Enable,
    Disable,
    /// Adds the user root with the role root, and turns auth on. Does nothing if that user exists.
    AddRoot {
        password: PasswordHash,
    },
    /// Sets the password of root, even if root had no password before.
    ResetRoot {
        password: PasswordHash,
    },
    AddUser {
        name: String,
        password: Option<PasswordHash>,
    },
    DeleteUser {
        name: String,
    },
    SetPassword {
        name: String,
        password: PasswordHash,
    },
    GrantRole {
        user: String,
        role: String,
    },
    RevokeRole {
        user: String,
        role: String,
    },
    AddRole {
        name: String,
    },
    DeleteRole {
        name: String,
    },
    Grant {
        role: String,
        permission: Permission,
    },
    Revoke {
        role: String,
        range: KeyRange,
    },
}

impl AuthChange {
    /// Whether the change may invalidate tokens that were issued before it.
    pub fn may_end_tokens(&self) -> bool {
        matches!(
            self,
            Self::Disable
                | Self::ResetRoot { .. }
                | Self::DeleteUser { .. }
                | Self::SetPassword { .. }
        )
    }
}

/// A change of the simple (non-JWT) tokens. Only members propose it, never clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TokenChange {
    /// Adds a token. The password of `user` was verified at the auth revision `issued_at`.
    Issue { hash: TokenHash, user: String, issued_at: u64 },
    /// These tokens are in use.
    Renew(Vec<TokenHash>),
    /// Time has passed. Tokens that were not used for more than `keep_ms` end.
    Tick { elapsed_ms: i64, keep_ms: i64 },
}

/// The user to whom [`TokenChange::end`] assigns a token. The name is reserved, and has no rights.
pub const ENDED_USER: &str = "\0ended";

impl TokenChange {
    /// Builds the command that ends a token, by issuing it again to [`ENDED_USER`]. A dedicated
    /// command would be unknown to older releases, whereas this one has the same result in every
    /// release that supports tokens. The row later expires like any other token.
    pub fn end(hash: TokenHash) -> Self {
        // With the highest auth revision, the command is never rejected as outdated.
        Self::Issue { hash, user: ENDED_USER.to_owned(), issued_at: u64::MAX }
    }
}

/// The SHA-256 of a simple token.
pub type TokenHash = [u8; 32];

/// A bcrypt hash.
#[derive(Clone, PartialEq, Eq)]
pub struct PasswordHash(pub Bytes);

impl std::fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("PasswordHash")
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Permission {
    pub access: Access,
    pub range: KeyRange,
}

/// The numbers are etcd's `Permission.Type`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Access {
    Read = 0,
    Write = 1,
    ReadWrite = 2,
}

impl Access {
    pub fn from_wire(number: i32) -> Option<Self> {
        [Self::Read, Self::Write, Self::ReadWrite].into_iter().find(|it| *it as i32 == number)
    }

    pub fn reads(self) -> bool {
        self != Self::Write
    }

    pub fn writes(self) -> bool {
        self != Self::Read
    }
}
