//! What the sidecar has observed of core: its last responses and failed calls, with monotonic
//! times.

use metastore_messages::admin::{ObserveResponse, Role};
use tokio::time::Instant;

use super::response::TimedResponse;
use super::trend::{Thresholds, Trend};
use crate::admin::client::CoreError;

/// The input of all health checks.
#[derive(Clone, Debug, Default)]
pub struct Observation {
    /// The newest response.
    pub latest: Option<TimedResponse>,
    /// The response before the newest one.
    pub previous: Option<ObserveResponse>,
    /// Set while the newest calls have no response.
    pub silence: Option<Silence>,
    /// Set while core responds with an error, for example because it has an incompatible version.
    pub refusal: Option<CoreError>,
    /// The facts that depend on several consecutive responses, such as a lasting lack of a leader.
    pub trend: Trend,
    /// The thresholds of `trend`. The observer copies them from the settings at each response.
    pub thresholds: Thresholds,
}

/// Consecutive calls that core did not answer.
#[derive(Clone, Debug)]
pub struct Silence {
    /// When the sidecar sent the first of them.
    pub since: Instant,
    /// When the sidecar gave up on the newest of them.
    pub until: Instant,
    pub calls: u32,
    /// Why the newest of them has no response.
    pub cause: CoreError,
}

impl Observation {
    /// Records a response of core.
    pub fn record_response(&mut self, response: ObserveResponse, at: Instant) {
        let before = self.latest.take();
        self.trend.record(&response, before.as_ref(), at, self.thresholds);
        self.previous = before.map(|before| before.response);
        self.latest = Some(TimedResponse { response, at });
        self.silence = None;
        self.refusal = None;
    }

    /// Records a failed call. An error status from core ends `silence`, because it shows that core
    /// is running. Any other failure starts or extends `silence`.
    pub fn record_failure(&mut self, sent_at: Instant, gave_up_at: Instant, cause: CoreError) {
        if matches!(cause, CoreError::Refused { .. }) {
            self.silence = None;
            self.refusal = Some(cause);
            return;
        }
        self.refusal = None;
        self.silence = Some(match &self.silence {
            None => Silence { since: sent_at, until: gave_up_at, calls: 1, cause },
            Some(ongoing) => Silence {
                since: ongoing.since,
                until: gave_up_at,
                calls: ongoing.calls.saturating_add(1),
                cause,
            },
        });
    }

    /// Core's newest response, however old it is.
    pub fn response(&self) -> Option<&ObserveResponse> {
        self.latest.as_ref().map(|latest| &latest.response)
    }

    /// Whether no process listens on the admin socket.
    pub fn is_core_absent(&self) -> bool {
        self.silence.as_ref().is_some_and(|silence| silence.cause == CoreError::Absent)
    }

    /// The member's role in core's newest response.
    pub fn role(&self) -> Role {
        let consensus = self.response().and_then(|response| response.consensus.as_ref());
        consensus.map_or(Role::Unspecified, |consensus| consensus.role())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_silence_lasts_from_the_first_call_to_the_newest() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let silent = CoreError::Silent(Duration::from_secs(1));
        let mut observation = Observation::default();
        observation.record_failure(at(1), at(2), silent.clone());
        observation.record_failure(at(3), at(4), silent);
        observation.record_failure(at(5), at(6), CoreError::Absent);
        let silence = observation.silence.clone().unwrap();
        assert_eq!((silence.since, silence.until, silence.calls), (at(1), at(6), 3));
        assert!(observation.is_core_absent());

        observation.record_response(ObserveResponse::default(), at(7));
        assert!(observation.silence.is_none());
    }

    #[test]
    fn a_refusal_ends_a_silence_and_is_no_observation() {
        let now = Instant::now();
        let mut observation = Observation::default();
        observation.record_failure(now, now, CoreError::Absent);
        let refused =
            CoreError::Refused { code: tonic::Code::Unimplemented, message: String::new() };
        observation.record_failure(now, now, refused);
        assert!(observation.silence.is_none() && observation.latest.is_none());
        assert!(observation.refusal.is_some() && !observation.is_core_absent());
    }
}
