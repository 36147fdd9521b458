//! Helpers for wall-clock time. The sidecar uses it for timestamps that people read. Ages use
//! monotonic time.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use time::UtcDateTime;
use time::format_description::well_known::Rfc3339;

/// The source of the current time, which tests replace.
pub type WallClock = fn() -> SystemTime;

/// Milliseconds since 1970; 0 for an earlier time.
pub fn unix_ms(time: SystemTime) -> i64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

/// A duration in whole milliseconds, as reports and messages state it.
pub fn ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// UTC, in seconds: `2026-11-23T23:19:00Z`.
pub fn rfc3339(time: SystemTime) -> String {
    let time = UtcDateTime::from(time).truncate_to_second();
    time.format(&Rfc3339).expect("the clock shows a year below 10000")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_have_no_fractions() {
        let time = UNIX_EPOCH + Duration::from_millis(1_700_000_000_999);
        assert_eq!(
            (rfc3339(time).as_str(), unix_ms(time)),
            ("2023-11-14T22:13:20Z", 1_700_000_000_999)
        );
        assert_eq!(unix_ms(UNIX_EPOCH - Duration::from_secs(1)), 0);
    }
}
