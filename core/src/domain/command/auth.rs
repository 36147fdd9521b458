//! The commands that change users, roles and tokens.

use bytes::Bytes;

use crate::domain::KeyRange;

/// A change of users or roles.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AuthChange {
    Enable,
    Disable,
    /// Adds the user root with the role root, and turns auth on. Does nothing if that user exists.
    AddRoot {
        password: PasswordHash,
    },
    /// Gives root a password, also if it has had none.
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

/// A change of the simple tokens. Only members propose it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TokenChange {
    /// The password of `user` was right at the auth revision `issued_at`.
    Issue { hash: TokenHash, user: String, issued_at: u64 },
    /// These tokens are in use.
    Renew(Vec<TokenHash>),
    /// Time has passed. Tokens that were not used for more than `keep_ms` end.
    Tick { elapsed_ms: i64, keep_ms: i64 },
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
