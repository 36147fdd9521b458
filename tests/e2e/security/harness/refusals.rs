//! etcd's codes and texts. Clients match them.

use std::fmt::Debug;

use metastore_tests::client::{CallResult, assert_refused};
use tonic::Code::{self, FailedPrecondition, InvalidArgument, PermissionDenied, Unauthenticated};

pub(crate) type Refusal = (Code, &'static str);

pub(crate) const DENIED: Refusal = (PermissionDenied, "etcdserver: permission denied");
pub(crate) const NO_NAME: Refusal = (InvalidArgument, "etcdserver: user name is empty");
pub(crate) const INVALID_TOKEN: Refusal = (Unauthenticated, "etcdserver: invalid auth token");
pub(crate) const OLD_TOKEN: Refusal =
    (InvalidArgument, "etcdserver: revision of auth store is old");
pub(crate) const LOGIN_FAILED: Refusal =
    (InvalidArgument, "etcdserver: authentication failed, invalid user ID or password");
pub(crate) const HAS_NO_PASSWORD: Refusal =
    (Code::Unknown, "auth: authentication failed, password was given for no password user");
pub(crate) const NOT_ENABLED: Refusal =
    (FailedPrecondition, "etcdserver: authentication is not enabled");
pub(crate) const NO_USER: Refusal = (FailedPrecondition, "etcdserver: user name not found");
pub(crate) const NO_ROLE: Refusal = (FailedPrecondition, "etcdserver: role name not found");
pub(crate) const MANAGEMENT: Refusal = (InvalidArgument, "etcdserver: invalid auth management");

#[track_caller]
pub(crate) fn refused<T: Debug>(result: CallResult<T>, (code, text): Refusal) {
    assert_refused(result, code, text);
}

/// The `cancel_reason` of a watch that is refused.
pub(crate) fn cancel_reason((code, text): Refusal) -> String {
    format!("rpc error: code = {code:?} desc = {text}")
}
