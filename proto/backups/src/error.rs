//! The errors of writing and reading backups. No message contains a credential or a private key.

pub type Result<T> = std::result::Result<T, Error>;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    pub kind: ErrorKind,
    pub message: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// A URL or a setting is wrong, or the moment to restore is outside the stored range.
    Usage,
    /// An object is encrypted, and its key was not given.
    Encrypted,
    /// The time to restore may correspond to several revisions. The message lists them.
    Ambiguous,
    /// The object store does not respond. Another attempt may succeed.
    Unavailable,
    /// The object store does not allow the request.
    Refused,
    /// The object store has returned a listing that may be incomplete.
    BadListing,
    /// An object does not exist.
    Missing,
    /// The location contains no backup at all.
    NoBackup,
    /// An object is damaged or of a newer format, or the log has a gap.
    Damaged,
    /// A disk is full.
    NoSpace,
    /// A local file cannot be read or written.
    Local,
}

impl Error {
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into() }
    }

    pub(super) fn usage(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Usage, message)
    }

    pub(super) fn damaged(object: &str, reason: impl std::fmt::Display) -> Self {
        Self::new(ErrorKind::Damaged, format!("{object} is damaged: {reason}"))
    }

    /// Builds the error for an `action`, such as "read", that has failed on a local file.
    pub fn local(action: &str, path: &std::path::Path, error: &std::io::Error) -> Self {
        use std::io::ErrorKind::{QuotaExceeded, StorageFull};
        let is_full = matches!(error.kind(), StorageFull | QuotaExceeded);
        let kind = if is_full { ErrorKind::NoSpace } else { ErrorKind::Local };
        Self::new(kind, format!("cannot {action} {}: {error}", path.display()))
    }
}
