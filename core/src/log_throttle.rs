//! Throttles a frequent log message to one line in an interval, and counts the suppressed lines.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

/// Records when the next line may be written, and how many lines were suppressed since the last
/// written line.
#[derive(Debug, Default)]
pub(crate) struct LogThrottle<const INTERVAL_MS: i64 = 1000> {
    next_ms: AtomicI64,
    suppressed: AtomicU64,
}

impl<const INTERVAL_MS: i64> LogThrottle<INTERVAL_MS> {
    /// If the next line is due, returns how many lines were suppressed since the last one.
    /// Otherwise counts this line as suppressed.
    pub(crate) fn allow(&self, now_ms: i64) -> Option<u64> {
        let postpone = |next: i64| (now_ms >= next).then_some(now_ms + INTERVAL_MS);
        if self.next_ms.try_update(Ordering::Relaxed, Ordering::Relaxed, postpone).is_ok() {
            return Some(self.suppressed.swap(0, Ordering::Relaxed));
        }
        self.suppressed.fetch_add(1, Ordering::Relaxed);
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_event_in_a_second_is_logged() {
        let throttle = <LogThrottle>::default();
        let allowed = [7, 8, 1006, 1007, 1008].map(|now_ms| throttle.allow(now_ms));
        assert_eq!(allowed, [Some(0), None, None, Some(2), None]);
    }
}
