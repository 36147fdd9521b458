//! Classifies a failed call to another cluster (the source) by whether that cluster may have
//! executed it. Only this file decides whether a write may be sent again.
//!
//! A code alone proves nothing: a proxy may send any code after the source has executed the call,
//! and tonic derives codes from HTTP/2's errors. An ended connection or stream proves nothing
//! either, whichever side has ended it, and for whatever reason.

use metastore_domain::rejection::AuthError;
use tonic::{Code, Status};

use crate::rpc::connect::{is_transport_failure, was_never_sent};
use crate::rpc::status::{self, StaticStatus};

const NO_HEALTH_SERVICE: StaticStatus =
    StaticStatus { code: Code::Unimplemented, text: "unknown service grpc.health.v1.Health" };

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CallFailure {
    /// No byte of the call has left this process.
    NotSent,
    Refused(Refusal),
    /// The connection or the stream has ended, so the outcome is unknown.
    Lost,
    /// The source has no space. The outcome is unknown, because etcd may report this error after it
    /// has executed a write.
    NoSpace,
    /// Any other error, or a timeout. The outcome counts as unknown.
    Other,
}

/// An error that proves that etcd or metastore has not executed the call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Refusal {
    /// The token is invalid, or older than the last change of users.
    Token,
    NoUser,
    UnknownUser,
    Password,
    Permission,
    AuthIsOff,
    /// etcd has the alarm CORRUPT, or metastore has handed its role over to a standby.
    Fenced,
    /// The source is itself a standby that does not forward, so it serves no linearizable read.
    StandbyRead,
    Compacted,
    FutureRevision,
    /// A change of members could cost the quorum.
    Unhealthy,
    /// The health service is unknown. This identifies `etcd grpc-proxy`, because every member of
    /// etcd has that service.
    GrpcProxy,
}

impl CallFailure {
    pub(super) fn of(status: &Status) -> Self {
        if was_never_sent(status) {
            Self::NotSent
        } else if is_transport_failure(status) {
            Self::Lost
        } else if status::NO_SPACE.is(status) {
            Self::NoSpace
        } else {
            let known = refusals().find(|(known, _)| known.is(status));
            known.map_or(Self::Other, |(_, refusal)| Self::Refused(refusal))
        }
    }
}

/// Whether an `Unimplemented` status says that the service exists, but the method does not. This
/// distinguishes an unsupported release of metastore from etcd, which responds "unknown service".
pub(super) fn lacks_only_method(status: &Status) -> bool {
    status.message().starts_with("unknown method /")
}

/// The status of the refusal that a watcher's `cancel_reason` names.
pub(super) fn status_of_cancel_reason(reason: &str) -> Option<Status> {
    let is_named = |known: &StaticStatus| reason == status::cancel_reason(*known);
    refusals().map(|(known, _)| known).find(is_named).map(Status::from)
}

/// Every status that proves a refusal. Both its code and its text must match.
fn refusals() -> impl Iterator<Item = (StaticStatus, Refusal)> {
    // Some of etcd's services send the errors of its auth store without translating them.
    let untranslated = |text| StaticStatus { code: Code::Unknown, text };
    [
        (status::auth(AuthError::InvalidToken), Refusal::Token),
        (untranslated("auth: invalid auth token"), Refusal::Token),
        (status::auth(AuthError::OldRevision), Refusal::Token),
        (untranslated("auth: revision in header is old"), Refusal::Token),
        (status::auth(AuthError::UserEmpty), Refusal::NoUser),
        (untranslated("auth: user name is empty"), Refusal::NoUser),
        (status::auth(AuthError::UserNotFound), Refusal::UnknownUser),
        (untranslated("auth: user not found"), Refusal::UnknownUser),
        (status::auth(AuthError::LoginFailed), Refusal::Password),
        (status::auth(AuthError::NoPassword), Refusal::Password),
        (status::auth(AuthError::Denied), Refusal::Permission),
        (untranslated("auth: permission denied"), Refusal::Permission),
        (status::auth(AuthError::NotEnabled), Refusal::AuthIsOff),
        (status::CORRUPT, Refusal::Fenced),
        (status::STANDBY_WRITE, Refusal::Fenced),
        (status::STANDBY_READ, Refusal::StandbyRead),
        (status::COMPACTED, Refusal::Compacted),
        (status::FUTURE_REVISION, Refusal::FutureRevision),
        (status::UNHEALTHY, Refusal::Unhealthy),
        (status::TOO_FEW_STARTED, Refusal::Unhealthy),
        (NO_HEALTH_SERVICE, Refusal::GrpcProxy),
    ]
    .into_iter()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_requires_both_the_code_and_the_text() {
        for (known, refusal) in refusals() {
            assert_eq!(CallFailure::of(&known.into()), CallFailure::Refused(refusal));
            let other_code = Status::internal(known.text);
            let other_text = Status::new(known.code, format!("proxy: {}", known.text));
            assert_eq!(CallFailure::of(&other_code), CallFailure::Other);
            assert_eq!(CallFailure::of(&other_text), CallFailure::Other);
        }
    }

    #[test]
    fn no_error_of_http2_proves_anything() {
        for reason in (0..14).map(h2::Reason::from) {
            let status = Status::from_error(Box::new(h2::Error::from(reason)));
            assert_eq!(CallFailure::of(&status), CallFailure::Lost, "{reason}");
        }
    }
}
