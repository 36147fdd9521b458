//! Explains to the operator, in one sentence, why a call to the source has failed. The source is
//! the cluster that a restore copies or that a standby follows.

use std::io;

use metastore_domain::Fault;
use metastore_domain::standby::Outcome;
use metastore_messages::cause;
use tonic::{Code, Status};

use super::failure::{CallFailure, Refusal};
use crate::tls;

/// An error text from the source is cut off at this length, because it may be arbitrarily long.
const TEXT_CHARS_MAX: usize = 300;
const CREDENTIALS_ADVICE: &str = "give a user with the role root, or a certificate of such a user";

/// A failed call. The text never contains a password or a token. The variant does not tell whether
/// the source has executed the call.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SourceError {
    /// Another attempt may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// The connection has ended.
    #[error("{0}")]
    Lost(String),
    /// The operator must correct a URL or a file.
    #[error("{0}")]
    Refused(String),
    /// The source has auth enabled, and the operator must give credentials that it accepts.
    #[error("{0}")]
    Unauthorized(String),
}

/// A failed call that was to change the source. `outcome` tells whether the source may have
/// executed it nevertheless.
#[derive(Debug)]
pub struct FailedChange {
    pub outcome: Outcome,
    pub error: SourceError,
}

impl From<SourceError> for Fault {
    fn from(error: SourceError) -> Self {
        match error {
            SourceError::Unavailable(sentence) | SourceError::Lost(sentence) => {
                Self::unavailable(sentence)
            }
            SourceError::Refused(sentence) | SourceError::Unauthorized(sentence) => {
                Self::setting(sentence)
            }
        }
    }
}

impl SourceError {
    /// Explains the status of a failed call.
    pub(super) fn of(url: &str, status: &Status) -> Self {
        // A status with an underlying error comes from the transport, and not from the server.
        if let Some(error) = std::error::Error::source(status) {
            return Self::of_connection(url, error);
        }
        let text: String = status.message().chars().take(TEXT_CHARS_MAX).collect();
        // The text is untrusted, so its control characters are escaped.
        let text = metastore_settings::escape_unprintable(&text);
        match (CallFailure::of(status), status.code()) {
            (CallFailure::Refused(Refusal::Password), _) => {
                Self::Unauthorized(format!("the source {url} refuses the user or the password"))
            }
            (CallFailure::Refused(Refusal::NoUser | Refusal::UnknownUser), _) => {
                Self::Unauthorized(format!(
                    "the source {url} requires a user; {CREDENTIALS_ADVICE}"
                ))
            }
            (CallFailure::Refused(Refusal::Permission), _) => Self::Unauthorized(format!(
                "the source {url} denies the permission; {CREDENTIALS_ADVICE}"
            )),
            // A proxy may send this code too, so it does not prove that the source has users.
            (_, Code::PermissionDenied) => {
                Self::Refused(format!("the source {url} denies the permission: {text}"))
            }
            (CallFailure::Refused(Refusal::StandbyRead), _) => Self::Refused(format!(
                "{url} is a standby itself; make it forward writes, or make a new copy of its source"
            )),
            (_, Code::Unimplemented) => Self::not_etcd(url, &text),
            (_, Code::DeadlineExceeded) => {
                Self::Unavailable(format!("the source {url} does not respond: {text}"))
            }
            _ => Self::Unavailable(format!("the source {url} responds with an error: {text}")),
        }
    }

    /// Explains a failure of the connection itself.
    pub(super) fn of_connection(url: &str, error: &(dyn std::error::Error + 'static)) -> Self {
        let root = cause::root(error);
        // An I/O error is either the root cause itself, or wrapped in an error of HTTP/2.
        let io_error = root.downcast_ref().or_else(|| root.downcast_ref::<h2::Error>()?.get_io());
        if io_error.is_some_and(|error: &io::Error| error.kind() == io::ErrorKind::TimedOut) {
            return Self::silent(url);
        }
        let why = io_error.map_or_else(|| root.to_string(), tls::reason);
        Self::Lost(format!("the connection to the source {url} has failed: {why}"))
    }

    pub(super) fn silent(url: &str) -> Self {
        Self::Unavailable(format!("the source {url} does not respond: timeout of the connection"))
    }

    /// Like [`Self::of`], for the first call on a connection. If the connection ends that early,
    /// the URL may name the wrong port or scheme, so the sentence says what to check.
    pub(super) fn of_first_call(url: &str, status: &Status) -> Self {
        let http2_error = cause::root(status).downcast_ref::<h2::Error>();
        if http2_error.is_some_and(|error| error.is_library() && error.is_go_away()) {
            return Self::not_etcd(url, "it does not speak HTTP/2");
        }
        match Self::of(url, status) {
            Self::Lost(sentence) => Self::Unavailable(format!(
                "{sentence}; check that this is the client port of etcd or metastore, and whether \
                 it requires https:// or a client certificate"
            )),
            other => other,
        }
    }

    pub(super) fn not_etcd(url: &str, why: &str) -> Self {
        Self::Refused(format!(
            "the source {url} is not the client port of etcd or metastore ({why}); check the port, \
             and whether it requires https://"
        ))
    }
}
