//! Logs slow calls with the duration of each stage, and keeps the newest slow calls for the
//! sidecar's status page.

use std::collections::VecDeque;
use std::fmt::Write;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::Mutex;
use tonic::Code;
use tracing::field::display;

use super::record::CallRecord;
use crate::clock;
use crate::log_throttle::LogThrottle;

/// The number of calls that are kept for the status page.
const KEPT: usize = 10;
/// Stages that took fewer microseconds are omitted from the log line.
const LOGGED_STAGE_MIN_US: i64 = 1000;

/// The newest slow calls.
#[derive(Debug, Default)]
pub struct SlowCalls {
    newest: Mutex<VecDeque<Arc<CallRecord>>>,
    throttle: LogThrottle,
}

impl SlowCalls {
    /// Keeps a slow call that has ended, and logs it. At most one call per second is logged, and
    /// keys are never logged.
    pub(crate) fn record(&self, record: &Arc<CallRecord>, code: Code) {
        if let Some(unlogged) = self.throttle.allow(clock::monotonic_ms()) {
            let client = record.connection.shown_client();
            // The name of a client without a user or a certificate already contains its address.
            let address = record.connection.has_identity().then_some(record.connection.address);
            let address = address.map(display);
            let method = record.rpc.definition.method;
            let took_ms = record.processing_us() / 1000;
            let trace = record.trace.map(|ids| ids.to_string()).unwrap_or_default();
            let request_bytes = record.request_bytes.load(Ordering::Relaxed);
            let response_bytes = record.response_bytes.load(Ordering::Relaxed);
            tracing::warn!(
                method,
                %client,
                address,
                took_ms,
                stages = stages(record),
                waited_for = record.late_member_names(),
                request_bytes,
                answer_bytes = response_bytes,
                ?code,
                trace,
                unlogged,
                "a call was slow"
            );
        }
        let mut newest = self.newest.lock();
        newest.truncate(KEPT - 1);
        newest.push_front(Arc::clone(record));
    }

    /// Newest first.
    pub fn newest(&self) -> Vec<Arc<CallRecord>> {
        self.newest.lock().iter().cloned().collect()
    }
}

/// Formats the stages that took at least 1 ms, for example `sync 812ms, apply 3ms`.
fn stages(record: &CallRecord) -> String {
    let mut text = String::new();
    for span in record.spans() {
        let took = span.to - span.from;
        if took >= LOGGED_STAGE_MIN_US {
            let separator = if text.is_empty() { "" } else { ", " };
            // Writing to a string cannot fail.
            let _written = write!(text, "{separator}{} {}ms", span.stage.name(), took / 1000);
        }
    }
    text
}
