//! Notices a member that keeps its connection and answers pings, but takes no packets.

use std::time::Duration;

use tokio::time::Instant;

/// A connection that delivers nothing for this time is closed, and a new one is made.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// A frame counts only when it is complete, so a large one gets a second more for each 256 KiB.
const BYTES_PER_SECOND: u64 = 256 << 10;

/// The frames that a connection has taken from the outbox.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Sent {
    pub frames: u64,
    pub largest_bytes: u64,
}

#[derive(Debug)]
pub(crate) struct Delivery {
    taken: u64,
    progress_at: Instant,
}

impl Delivery {
    pub(crate) fn new(now: Instant) -> Self {
        Self { taken: 0, progress_at: now }
    }

    /// The member has taken `taken` frames; `None`: its version does not report that. `sent` frames
    /// were sent before it was asked.
    pub(crate) fn acknowledged(&mut self, taken: Option<u64>, sent: u64, now: Instant) {
        let taken = taken.unwrap_or(sent);
        if std::mem::replace(&mut self.taken, taken) != taken || taken == sent {
            self.progress_at = now;
        }
    }

    pub(crate) fn is_stalled(&self, sent: Sent, now: Instant) -> bool {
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
        for (why, taken, frames, largest_bytes, is_stalled) in [
            ("an idle connection", Some(5), 5, 0, false),
            ("a slow member", Some(6), 9, 0, false),
            ("an earlier version", None, 9, 0, false),
            ("a large frame", Some(5), 9, 8 << 20, false),
            ("nothing arrives", Some(5), 9, 0, true),
        ] {
            let mut delivery = Delivery::new(start);
            delivery.acknowledged(Some(5), 5, start);
            delivery.acknowledged(taken, frames, later);
            assert_eq!(
                delivery.is_stalled(Sent { frames, largest_bytes }, later),
                is_stalled,
                "{why}"
            );
        }
    }
}
