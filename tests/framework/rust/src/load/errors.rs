//! What the errors of calls mean, as `docs/concepts/guarantees.md` describes them.

use std::error::Error as _;

use metastore_domain::{Command, Rejection};
use metastore_messages::cause::nothing_listens;
use tonic::{Code, Status};

use crate::client::errors::{TIMED_OUT, UNEXPECTED_OUTCOME};

/// While the disk of one member is full, all of them can refuse writes.
const NO_SPACE: &str = "etcdserver: mvcc: database space exceeded";
pub(super) const CORRUPT: &str = "etcdserver: corrupt cluster";
pub(super) const LEASE_NOT_FOUND: &str = "etcdserver: requested lease not found";
pub(super) const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";
/// A standby says this while it has an alarm.
pub(super) const NOT_FOLLOWING: &str = "metastore: this standby has stopped or paused following, so \
    it forwards no requests; send them to its source";
/// A write with one of these errors is never applied, and can be sent again.
const NOT_APPLIED: [&str; 4] = [
    "etcdserver: rpc not supported for learner",
    "there is no connection available",
    "etcdserver: too many requests",
    "etcdserver: invalid auth token",
];

/// Whether a call has failed because a member is down or joins, has no leader, has a full disk or
/// is overloaded, or because the client must log in again.
pub(super) fn is_temporary(status: &Status) -> bool {
    let is_full = status.code() == Code::ResourceExhausted && status.message() == NO_SPACE;
    let is_unknown = matches!(
        status.code(),
        Code::Unavailable
            | Code::Unknown
            | Code::Cancelled
            | Code::DeadlineExceeded
            | Code::Internal
    );
    (is_unknown || is_full || is_unsent(status)) && status.message() != UNEXPECTED_OUTCOME
}

/// For how long a write that has failed may still enter the log: not at all after the member has
/// said that it timed out, and otherwise for the request timeout.
pub(super) fn bound_ms(status: &Status) -> i64 {
    if status.message().starts_with(TIMED_OUT) { 0 } else { 7000 }
}

/// Whether the member did not run, or has not proposed the request.
pub(super) fn is_unsent(status: &Status) -> bool {
    NOT_APPLIED.contains(&status.message())
        || status.source().is_some_and(|cause| nothing_listens(cause).is_some())
}

/// Why the store will never do a command. `None`: the error does not say that.
pub(super) fn refusal(status: &Status, command: &Command) -> Option<Rejection> {
    match (command, status.message()) {
        (_, NO_SPACE) => Some(Rejection::NoSpace),
        (Command::Put(put), LEASE_NOT_FOUND) => Some(Rejection::LeaseNotFound(put.lease)),
        _ => None,
    }
}
