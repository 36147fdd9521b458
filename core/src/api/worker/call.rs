//! What a handler knows of its call besides the message.

use std::sync::Arc;
use std::time::Duration;

use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue};
use tokio::time::Instant;
use tonic::Status;

use super::state::Worker;
use crate::api::telemetry::record::{CallRecord, Stage};
use crate::domain::Command;
use crate::domain::effects::Response;

static TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");
/// Metadata by which etcd's clients ask for an error when the member knows no leader.
static HAS_LEADER: HeaderName = HeaderName::from_static("hasleader");

/// One call of an RPC.
#[derive(Debug)]
pub struct Call {
    /// The worker of the client's connection.
    pub worker: Arc<Worker>,
    /// The RPC, the client's address (`connection`), the deadline, the trace, and the stages that
    /// the call has passed. The record lives until the last byte of the response is sent.
    pub record: Arc<CallRecord>,
    /// gRPC's metadata are the headers; `:authority` is in the URI.
    pub metadata: Parts,
}

impl Call {
    /// Replicates a command and waits until it is applied. Returns its response, and the newest
    /// revision at that moment.
    pub async fn propose(&self, command: Command) -> Result<(Response, i64), Status> {
        self.worker.propose(Some(&self.record), command).await
    }

    /// Waits until the store has every write that was acknowledged before this call.
    pub async fn linearize(&self) -> Result<(), Status> {
        let outcome = self.worker.linearize().await;
        self.record.pass(Stage::Linear);
        outcome
    }

    /// Whether the client wants an error when this member knows no leader.
    pub fn needs_leader(&self) -> bool {
        self.metadata.headers.get(&HAS_LEADER).is_some_and(|value| value.as_bytes() == b"true")
    }
}

/// When the client stops waiting for the response.
pub(crate) fn deadline(metadata: &HeaderMap) -> Option<Instant> {
    let timeout = metadata.get(&TIMEOUT).and_then(timeout)?;
    Instant::now().checked_add(timeout)
}

/// gRPC's form of a timeout: at most eight digits and a unit.
fn timeout(value: &HeaderValue) -> Option<Duration> {
    let (digits, unit) = value.to_str().ok()?.split_at_checked(value.len().checked_sub(1)?)?;
    let is_number = digits.len() <= 8 && digits.bytes().all(|digit| digit.is_ascii_digit());
    let count: u64 = digits.parse().ok().filter(|_| is_number)?;
    Some(match unit {
        "H" => Duration::from_secs(count * 3600),
        "M" => Duration::from_secs(count * 60),
        "S" => Duration::from_secs(count),
        "m" => Duration::from_millis(count),
        "u" => Duration::from_micros(count),
        "n" => Duration::from_nanos(count),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeout_has_up_to_eight_digits_and_a_unit() {
        for (text, expected) in [
            ("5S", Some(Duration::from_secs(5))),
            ("99999999H", Some(Duration::from_secs(99_999_999 * 3600))),
            ("2M", Some(Duration::from_secs(120))),
            ("4999871u", Some(Duration::from_micros(4_999_871))),
            ("0m", Some(Duration::ZERO)),
            ("7n", Some(Duration::from_nanos(7))),
            ("123456789n", None),
            ("+5S", None),
            ("S", None),
            ("5", None),
            ("", None),
            ("5s", None),
        ] {
            assert_eq!(timeout(&HeaderValue::from_static(text)), expected, "{text}");
        }
    }
}
