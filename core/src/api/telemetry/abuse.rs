//! Logs the clients that are refused or disconnected for unfinished requests or misuse of HTTP/2.

use std::net::SocketAddr;

use crate::clock;
use crate::log_throttle::LogThrottle;

#[derive(Debug, Default)]
pub struct Abuse(LogThrottle);

impl Abuse {
    /// Logs a refusal. At most one line per second is written, and its field `unlogged` counts the
    /// refusals that were skipped.
    pub fn log(&self, client: SocketAddr, reason: &str) {
        if let Some(unlogged) = self.0.allow(clock::monotonic_ms()) {
            tracing::warn!(%client, reason, unlogged, "core refused a request or a connection");
        }
    }
}
