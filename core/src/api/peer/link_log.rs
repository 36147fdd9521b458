//! Logs the connection to one other member: a line when it is lost, and one when it is back.
//!
//! A restart of the other member is routine, so a loss is a warning only if it lasts, or if that
//! member refuses this one.

use std::time::Duration;

use metastore_messages::peer::Reason;
use tokio::time::Instant;
use tonic::{Code, Status};

use crate::api::transport::peer_errors;
use crate::replica::MemberStatus;

/// Longer than the restart of a member usually takes.
const OUTAGE_LONG: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Severity {
    Info,
    Warning,
}

#[derive(Debug, Default)]
pub(super) struct LinkLog {
    has_connected: bool,
    /// Since when there is no connection.
    lost_at: Option<Instant>,
    /// The reason of the last warning of this outage.
    warned: Option<String>,
}

impl LinkLog {
    /// The member `id` has accepted the handshake. May be called again for the same connection.
    pub(super) fn connected(&mut self, status: &MemberStatus, id: u64) {
        if let Some(message) = self.end_outage() {
            let (name, member) = (status.name_of(id), format!("{id:x}"));
            tracing::info!(name, member, "{message}");
        }
    }

    /// A connection to the member `id` has ended, or an attempt has failed.
    pub(super) fn ended(&mut self, status: &MemberStatus, id: u64, url: &str, ended: &Status) {
        let Some(severity) = self.severity(ended, Instant::now()) else { return };
        let (name, member, reason) =
            (status.name_of(id), format!("{id:x}"), peer_errors::for_log(ended));
        match severity {
            Severity::Info => {
                tracing::info!(name, member, url, reason, "no connection to another member");
            }
            Severity::Warning => {
                tracing::warn!(name, member, url, reason, "no connection to another member");
            }
        }
    }

    /// The message, unless the log has it already.
    fn end_outage(&mut self) -> Option<&'static str> {
        let was = std::mem::replace(self, Self { has_connected: true, ..Self::default() });
        if !was.has_connected {
            return Some("connected to another member");
        }
        was.lost_at.map(|_| "connected again to another member")
    }

    /// `None`: the log has reported this outage, and there is nothing to add.
    fn severity(&mut self, ended: &Status, now: Instant) -> Option<Severity> {
        // The removal of this member has a line of its own.
        if peer_errors::reason(ended) == Reason::Removed {
            return None;
        }
        let is_first = self.lost_at.is_none();
        let is_long = now.duration_since(*self.lost_at.get_or_insert(now)) >= OUTAGE_LONG;
        let is_refused = matches!(
            ended.code(),
            Code::PermissionDenied
                | Code::FailedPrecondition
                | Code::InvalidArgument
                | Code::Unauthenticated
        );
        if !is_long && !is_refused {
            return is_first.then_some(Severity::Info);
        }
        let previous = self.warned.replace(ended.message().to_owned());
        (previous.as_deref() != Some(ended.message())).then_some(Severity::Warning)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_is_one_line_and_a_long_outage_a_warning() {
        let (start, mut log) = (Instant::now(), LinkLog::default());
        assert_eq!(log.end_outage(), Some("connected to another member"));
        assert_eq!(log.end_outage(), None);
        for _outage in 0..2 {
            for (seconds, why, expected) in [
                (0, "this member is stopping", Some(Severity::Info)),
                (1, "connection refused", None),
                (29, "this member is starting", None),
                (30, "connection refused", Some(Severity::Warning)),
                (31, "connection refused", None),
                (32, "no route to host", Some(Severity::Warning)),
            ] {
                let now = start + Duration::from_secs(seconds);
                assert_eq!(log.severity(&Status::unavailable(why), now), expected, "{seconds} s");
            }
            assert_eq!(log.end_outage(), Some("connected again to another member"));
        }
    }

    #[test]
    fn a_refusal_is_a_warning_at_once() {
        let (refused, mut log) = (Status::permission_denied("another cluster"), LinkLog::default());
        assert_eq!(log.severity(&refused, Instant::now()), Some(Severity::Warning));
        assert_eq!(log.severity(&refused, Instant::now()), None);
    }

    #[test]
    fn a_reason_names_the_right_member() {
        let stopping = Status::unavailable("this member is stopping");
        assert_eq!(peer_errors::for_log(&stopping), "the other member is stopping");
        assert_eq!(peer_errors::for_log(&peer_errors::removed()), peer_errors::removed().message());
    }
}
