//! Why a request has failed, until its handler turns that into a [`Status`].

use metastore_domain::Rejection;
use tonic::Status;

use super::status::{self, StaticStatus};
use crate::replica::Unavailable;

/// It is displayed with the text that a client would get.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{}", Status::from(self.clone()).message())]
pub enum RequestError {
    /// The request has had no effect.
    Rejected(#[from] Rejection),
    /// This member cannot serve the request now, or does not know its outcome.
    Unavailable(#[from] Unavailable),
    /// Only the leader serves the request.
    NotLeader,
    /// A change of members could cost the quorum.
    Unhealthy,
    /// No caller tells these apart, except by their code.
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
