//! Encodes and decodes the errors that members send to each other. An error that the caller must
//! recognize carries a [`Reason`] in its metadata.

use metastore_domain::Rejection;
use metastore_messages::peer::Reason;
use tonic::Status;

use crate::api::error::RequestError;
use crate::replica::Unavailable;

/// The metadata key of the reason. gRPC's status details are not used, because they have a fixed
/// schema.
const REASON: &str = "metastore-peer-reason";

/// The reason of an error that another member has sent.
pub fn reason(status: &Status) -> Reason {
    let Some(value) = status.metadata().get(REASON) else { return Reason::Unspecified };
    let number = value.to_str().ok().and_then(|text| text.parse::<i32>().ok());
    number.and_then(|number| Reason::try_from(number).ok()).unwrap_or_default()
}

fn with_reason(mut status: Status, reason: Reason) -> Status {
    status.metadata_mut().insert(REASON, i32::from(reason).into());
    status
}

/// The error as it is sent to another member.
pub fn encode(error: RequestError) -> Status {
    let reason = match error {
        RequestError::NotLeader => Reason::NotLeader,
        RequestError::Unavailable(Unavailable::NoLeader) => Reason::NoLeader,
        RequestError::Unhealthy => Reason::Unhealthy,
        RequestError::Rejected(Rejection::MemberNotFound) => Reason::MemberNotFound,
        RequestError::Rejected(Rejection::NotLearner) => Reason::NotLearner,
        RequestError::Rejected(Rejection::Standby) => Reason::Standby,
        _ => return error.into(),
    };
    with_reason(error.into(), reason)
}

/// The reverse of [`encode`]. The reason is removed, because the error may be passed on to a
/// client.
pub fn decode(mut status: Status) -> RequestError {
    match reason(&status) {
        Reason::NotLeader => RequestError::NotLeader,
        Reason::NoLeader => Unavailable::NoLeader.into(),
        Reason::Unhealthy => RequestError::Unhealthy,
        Reason::MemberNotFound => Rejection::MemberNotFound.into(),
        Reason::NotLearner => Rejection::NotLearner.into(),
        Reason::Standby => Rejection::Standby.into(),
        Reason::Unspecified | Reason::Removed | Reason::Duplicate | Reason::VolumeTooSmall => {
            status.metadata_mut().remove(REASON);
            status.into()
        }
    }
}

/// Refuses a caller that was removed from the cluster.
pub(crate) fn removed() -> Status {
    let text = "this member was removed from the cluster";
    with_reason(Status::permission_denied(text), Reason::Removed)
}

/// Refuses a second process with the id of the member that runs at `urls`.
pub(crate) fn duplicate(urls: &str) -> Status {
    let text = format!("another process runs as this member, at {urls}");
    with_reason(Status::permission_denied(text), Reason::Duplicate)
}

/// Refuses a snapshot that does not fit on the caller's volume.
pub(crate) fn volume_too_small(explanation: &str) -> Status {
    let text = format!("the volume of this member is too small: {explanation}");
    with_reason(Status::failed_precondition(text), Reason::VolumeTooSmall)
}

/// Returns the text of another member's error for this member's log. The sender calls itself "this
/// member", which is changed to "the other member". The error for a removal is kept, because there
/// "this member" means the caller.
pub(crate) fn for_log(status: &Status) -> String {
    match status.message().strip_prefix("this member ") {
        Some(rest) if reason(status) != Reason::Removed => format!("the other member {rest}"),
        Some(_) | None => status.message().to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use tonic::Code::{self, FailedPrecondition, NotFound, PermissionDenied};

    use super::*;
    use crate::api::status;

    /// Each error, with its reason, code and text.
    fn errors() -> [(Status, Reason, Code, &'static str); 9] {
        let rejected = |rejection| encode(RequestError::Rejected(rejection));
        let no_leader = encode(Unavailable::NoLeader.into());
        let standby = "metastore: this cluster is a read-only standby; send writes to its source";
        [
            (
                encode(RequestError::NotLeader),
                Reason::NotLeader,
                FailedPrecondition,
                "etcdserver: not leader",
            ),
            (no_leader, Reason::NoLeader, Code::Unavailable, "etcdserver: no leader"),
            (
                encode(RequestError::Unhealthy),
                Reason::Unhealthy,
                Code::Unavailable,
                "etcdserver: unhealthy cluster",
            ),
            (
                rejected(Rejection::MemberNotFound),
                Reason::MemberNotFound,
                NotFound,
                "etcdserver: member not found",
            ),
            (
                rejected(Rejection::NotLearner),
                Reason::NotLearner,
                FailedPrecondition,
                "etcdserver: can only promote a learner member",
            ),
            (rejected(Rejection::Standby), Reason::Standby, FailedPrecondition, standby),
            (
                removed(),
                Reason::Removed,
                PermissionDenied,
                "this member was removed from the cluster",
            ),
            (
                duplicate("a"),
                Reason::Duplicate,
                PermissionDenied,
                "another process runs as this member, at a",
            ),
            (
                volume_too_small("a"),
                Reason::VolumeTooSmall,
                FailedPrecondition,
                "the volume of this member is too small: a",
            ),
        ]
    }

    #[test]
    fn the_reason_decides_whatever_the_text_is() {
        for (sent, expected, code, text) in errors() {
            assert_eq!(reason(&Status::new(code, text)), Reason::Unspecified);
            let reworded = Status::with_metadata(code, "other words", sent.metadata().clone());
            assert_eq!(reason(&reworded), expected);
        }
        let mut newer = removed();
        newer.metadata_mut().insert(REASON, 99.into());
        assert_eq!(reason(&newer), Reason::Unspecified);
    }

    #[test]
    fn a_learner_that_lags_is_not_taken_for_a_voter() {
        let passed_on = Status::from(decode(encode(status::LEARNER_NOT_READY.into())));
        assert_eq!(passed_on.message(), status::LEARNER_NOT_READY.text);
    }

    #[test]
    fn a_client_gets_the_error_without_the_reason() {
        for (sent, _reason, code, text) in errors() {
            let passed_on = Status::from(decode(sent));
            assert_eq!((passed_on.code(), passed_on.message()), (code, text));
            assert!(passed_on.metadata().is_empty());
        }
    }
}
