//! The error type of request handling. A handler can match on it, and finally converts it to a gRPC
//! [`Status`].

use metastore_domain::Rejection;
use tonic::Status;

use super::status::{self, StaticStatus};
use crate::replica::Unavailable;

/// Why a request has failed. `Display` shows the same text that a client would get.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{}", Status::from(self.clone()).message())]
pub enum RequestError {
    /// The request has had no effect.
    Rejected(#[from] Rejection),
    /// This member cannot serve the request now, or does not know its outcome.
    Unavailable(#[from] Unavailable),
    /// Only the leader serves the request.
    NotLeader,
    /// The requested membership change could cost the cluster its quorum.
    Unhealthy,
    /// Any other error. Callers distinguish these only by their status code.
    Other(#[from] Status),
}

impl From<RequestError> for Status {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::Rejected(rejection) => status::rejected(rejection),
            RequestError::Unavailable(unavailable) => status::unavailable(unavailable),
            RequestError::NotLeader => status::NOT_LEADER.into(),
            RequestError::Unhealthy => status::UNHEALTHY.into(),
            RequestError::Other(status) => status,
        }
    }
}

impl From<StaticStatus> for RequestError {
    fn from(status: StaticStatus) -> Self {
        Self::Other(status.into())
    }
}
