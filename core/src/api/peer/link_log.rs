//! Logs the outages of the link to one other member.

use std::time::Duration;

use metastore_messages::peer::Reason;
use tokio::time::Instant;
use tonic::{Code, Status};

use crate::api::transport::peer_errors;
use crate::replica::MemberStatus;

/// An outage that lasts this long is logged as a warning. A restart usually takes less.
const OUTAGE_LONG: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Severity {
    Info,
    Warning,
}

/// Logs the connection to one other member: a line when it is lost, and one when it is back.
///
/// A restart of the other member is routine, so a loss is a warning only if it lasts, or if that
/// member refuses this one.
#[derive(Debug, Default)]
pub(super) struct LinkLog {
    has_connected: bool,
    /// When the current outage began.
    lost_at: Option<Instant>,
    /// The reason of the last warning of this outage.
    warned: Option<String>,
}

impl LinkLog {
    /// Logs that member `id` has accepted the handshake. Repeated calls for one connection log
    /// nothing.
    pub(super) fn connected(&mut self, status: &MemberStatus, id: u64) {
        if let Some(message) = self.end_outage() {
            let name = status.name_of(id);
            let member = format!("{id:x}");
            tracing::info!(name, member, "{message}");
        }
    }

    /// Logs that a connection to member `id` has ended or could not be opened, unless the outage
    /// has already been logged.
    pub(super) fn ended(&mut self, status: &MemberStatus, id: u64, url: &str, ended: &Status) {
        let Some(severity) = self.record_failure(ended, Instant::now()) else { return };
        let name = status.name_of(id);
        let member = format!("{id:x}");
        let reason = peer_errors::for_log(ended);
        match severity {
            Severity::Info => {
                tracing::info!(name, member, url, reason, "no connection to another member");
            }
            Severity::Warning => {
                tracing::warn!(name, member, url, reason, "no connection to another member");
            }
        }
    }

    /// Marks the link as connected. Returns the message to log, or `None` if it was already
    /// connected.
    fn end_outage(&mut self) -> Option<&'static str> {
        let before = std::mem::replace(self, Self { has_connected: true, ..Self::default() });
        if !before.has_connected {
            Some("connected to another member")
        } else if before.lost_at.is_some() {
            Some("connected again to another member")
        } else {
            None
        }
    }

    /// Records a failure, and returns the severity with which to log it. Returns `None` if there is
    /// nothing new to log.
    fn record_failure(&mut self, ended: &Status, now: Instant) -> Option<Severity> {
        // The removal of this member is logged elsewhere.
        if peer_errors::reason(ended) == Reason::Removed {
            return None;
        }
        let is_first = self.lost_at.is_none();
        let lost_at = *self.lost_at.get_or_insert(now);
        let is_long = now.duration_since(lost_at) >= OUTAGE_LONG;
        let is_refused_or_invalid = matches!(
            ended.code(),
            Code::PermissionDenied
                | Code::FailedPrecondition
                | Code::InvalidArgument
                | Code::Unauthenticated
        );
        if !is_long && !is_refused_or_invalid {
            return is_first.then_some(Severity::Info);
        }
        // A warning is repeated only if its reason has changed.
        let previous = self.warned.replace(ended.message().to_owned());
        (previous.as_deref() != Some(ended.message())).then_some(Severity::Warning)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_is_one_line_and_a_long_outage_a_warning() {
        let start = Instant::now();
        let mut log = LinkLog::default();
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
                assert_eq!(
                    log.record_failure(&Status::unavailable(why), now),
                    expected,
                    "{seconds} s"
                );
            }
            assert_eq!(log.end_outage(), Some("connected again to another member"));
        }
    }

    #[test]
    fn a_refusal_is_a_warning_at_once() {
        let refused = Status::permission_denied("another cluster");
        let mut log = LinkLog::default();
        assert_eq!(log.record_failure(&refused, Instant::now()), Some(Severity::Warning));
        assert_eq!(log.record_failure(&refused, Instant::now()), None);
    }

    #[test]
    fn a_reason_names_the_right_member() {
        let stopping = Status::unavailable("this member is stopping");
        assert_eq!(peer_errors::for_log(&stopping), "the other member is stopping");
        assert_eq!(peer_errors::for_log(&peer_errors::removed()), peer_errors::removed().message());
    }
}
