//! Uses the admin socket to find out whether core is running, and to fetch core's own warnings.

use std::io::{self, ErrorKind};
use std::path::Path;

use metastore_messages::socket_path;
use metastore_settings::{Finding, Settings};

use crate::admin::client::{CoreError, SocketCore};

/// The state of core, as its admin socket shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CoreState {
    /// No process listens.
    Absent,
    /// This user may not connect to the socket, so it is unknown whether core runs. Holds the
    /// error.
    Unknown(String),
    /// A process listens but does not answer, so core may be suspended or hung. Holds the error.
    Silent(String),
    /// Core responds. Holds its warnings.
    Responding(Vec<String>),
}

impl CoreState {
    /// Whether a core process is known to exist. A hung core counts, because it still holds its
    /// port and its directory.
    pub fn runs(&self) -> bool {
        match self {
            Self::Absent | Self::Unknown(_) => false,
            Self::Silent(_) | Self::Responding(_) => true,
        }
    }

    /// The name of the state in the JSON output.
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::Absent => "absent",
            Self::Unknown(_) => "unknown",
            Self::Silent(_) => "silent",
            Self::Responding(_) => "answers",
        }
    }

    /// A warning for the state `Unknown`.
    pub fn warning(&self, settings: &Settings) -> Option<Finding> {
        let Self::Unknown(error) = self else { return None };
        let socket = settings.admin.socket.display();
        let reason = format!("cannot tell whether core runs: {socket}: {error}");
        let remedy = "run this command as a user of the socket's group (in a pod: set fsGroup)";
        Some(settings.finding("METASTORE_ADMIN_SOCKET", reason, remedy))
    }
}

/// Asks core once, which takes at most a second.
pub async fn ask(socket: &Path) -> CoreState {
    // This separate connection yields the exact kind of error, such as a denied permission.
    if let Err(error) = socket_path::connect(socket).await {
        return state_after_connect_error(&error);
    }
    match SocketCore::new(socket.to_owned()).look().await {
        Ok(response) => CoreState::Responding(response.warnings),
        Err(CoreError::Absent) => CoreState::Absent,
        Err(error) => CoreState::Silent(error.to_string()),
    }
}

fn state_after_connect_error(error: &io::Error) -> CoreState {
    match error.kind() {
        ErrorKind::PermissionDenied => CoreState::Unknown(error.to_string()),
        // The queue of the socket is full: a process listens and accepts no connection.
        ErrorKind::WouldBlock => CoreState::Silent(error.to_string()),
        _ => CoreState::Absent,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A test with a real socket would not work for root, which may use all sockets.
    #[test]
    fn a_socket_that_this_user_must_not_use_shows_no_core() {
        for (kind, state, runs) in [
            (ErrorKind::PermissionDenied, "unknown", false),
            (ErrorKind::WouldBlock, "silent", true),
            (ErrorKind::NotFound, "absent", false),
            (ErrorKind::ConnectionRefused, "absent", false),
        ] {
            let found = state_after_connect_error(&kind.into());
            assert_eq!((found.as_str(), found.runs()), (state, runs), "{kind}");
        }
    }
}
