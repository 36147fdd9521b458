//! Why a request has failed, until its handler turns that into a [`Status`].

use std::fmt;

use metastore_domain::Rejection;
use tonic::Status;

use super::limits::TooMany;
use super::status::{self, StaticStatus};
use crate::replica::Unavailable;

#[derive(Debug, Clone)]
pub enum RequestError {
    /// The request has had no effect.
    Rejected(Rejection),
    /// This member cannot serve the request now, or does not know its outcome.
    Unavailable(Unavailable),
    /// Only the leader serves the request.
    NotLeader,
    /// A change of members could cost the quorum.
    Unhealthy,
    /// No caller tells these apart, except by their code.
    Other(Status),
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

/// The text that a client would get.
impl fmt::Display for RequestError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(Status::from(self.clone()).message())
    }
}

impl From<Rejection> for RequestError {
    fn from(rejection: Rejection) -> Self {
        Self::Rejected(rejection)
    }
}

impl From<Unavailable> for RequestError {
    fn from(unavailable: Unavailable) -> Self {
        Self::Unavailable(unavailable)
    }
}

impl From<TooMany> for RequestError {
    fn from(refused: TooMany) -> Self {
        Self::Other(status::too_many(refused))
    }
}

impl From<StaticStatus> for RequestError {
    fn from(status: StaticStatus) -> Self {
        Self::Other(status.into())
    }
}

impl From<Status> for RequestError {
    fn from(status: Status) -> Self {
        Self::Other(status)
    }
}
