//! Detects a member that keeps its connection open and answers pings, but reads no packets. Each
//! response to a ping says how many frames the member has received.

use std::time::Duration;

use tokio::time::Instant;

use super::outbox::SentFrames;

/// A connection that delivers nothing for this time is closed, and a new one is made.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The lowest rate that does not count as a stall. Progress is visible only when a whole frame has
/// arrived, so the timeout is extended by the time that the largest frame takes at this rate.
const BYTES_PER_SECOND: u64 = 256 << 10;

/// Tracks the progress of one connection.
#[derive(Debug)]
pub(crate) struct StallDetector {
    /// The number of frames that the member last reported as received.
    received_frames: u64,
    /// When the member last reported new frames, or had all frames that were sent.
    progress_at: Instant,
}

impl StallDetector {
    pub(crate) fn new(now: Instant) -> Self {
        Self { received_frames: 0, progress_at: now }
    }

    /// Records the response to a ping. `received_frames` is the member's count, and `sent_frames`
    /// is this member's count from before the ping.
    pub(crate) fn record_response(&mut self, received_frames: u64, sent_frames: u64, now: Instant) {
        let has_advanced = received_frames != self.received_frames;
        let has_all_frames = received_frames == sent_frames;
        if has_advanced || has_all_frames {
            self.progress_at = now;
        }
        self.received_frames = received_frames;
    }

    pub(crate) fn is_stalled(&self, sent: SentFrames, now: Instant) -> bool {
        let extra = Duration::from_secs(sent.largest_bytes / BYTES_PER_SECOND);
        now - self.progress_at > STALL_TIMEOUT + extra
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_frames_that_wait_without_progress_are_a_stall() {
        let start = Instant::now();
        let later = start + 2 * STALL_TIMEOUT;
        for (why, received, frames, largest_bytes, is_stalled) in [
            ("an idle connection", 5, 5, 0, false),
            ("a slow member", 6, 9, 0, false),
            ("a large frame", 5, 9, 8 << 20, false),
            ("nothing arrives", 5, 9, 0, true),
        ] {
            let mut detector = StallDetector::new(start);
            detector.record_response(5, 5, start);
            detector.record_response(received, frames, later);
            assert_eq!(
                detector.is_stalled(SentFrames { count: frames, largest_bytes }, later),
                is_stalled,
                "{why}"
            );
        }
    }
}
