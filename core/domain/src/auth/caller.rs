//! The identity of a request.

use std::sync::Arc;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Caller {
    /// The member itself, or its operator at the admin socket. No token and no certificate leads to
    /// this identity.
    Member,
    /// A client that has neither a token nor a certificate with a CommonName.
    Anonymous,
    User {
        name: Arc<str>,
        /// The auth revision at which the token was issued. It is `None` if a certificate
        /// identifies the user, because a password change does not invalidate a certificate.
        issued_at: Option<u64>,
    },
}

impl Caller {
    /// Decodes the caller of a forwarded request or a Raft log entry. An empty `name` means an
    /// anonymous client, and an `issued_at` of 0 means a certificate.
    pub fn client(name: &str, issued_at: u64) -> Self {
        match name {
            "" => Self::Anonymous,
            name => {
                Self::User { name: name.into(), issued_at: (issued_at > 0).then_some(issued_at) }
            }
        }
    }

    /// The inverse of [`Self::client`]: returns the name and `issued_at`, or `None` for the member
    /// itself.
    pub fn as_client(&self) -> Option<(&str, u64)> {
        match self {
            Self::Member => None,
            Self::Anonymous => Some(("", 0)),
            Self::User { name, issued_at } => Some((name, issued_at.unwrap_or(0))),
        }
    }
}
