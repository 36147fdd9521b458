//! The moment to which a restore goes, and times as operators read and write them.

use std::fmt;
use std::time::{SystemTime, UNIX_EPOCH};

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Until {
    /// All that is stored.
    #[default]
    Newest,
    /// The last entry that is not later than this, in milliseconds since the epoch.
    Time(i64),
    /// The entry that made this revision.
    Revision(i64),
}

impl fmt::Display for Until {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Newest => f.write_str("the newest moment"),
            Self::Time(unix_ms) => f.write_str(&shown_time(*unix_ms)),
            Self::Revision(revision) => write!(f, "revision {revision}"),
        }
    }
}

/// The wall clock, in milliseconds since the epoch.
pub fn now_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

/// RFC 3339 in UTC, with milliseconds: `2026-03-01T12:00:00.250Z`.
pub fn shown_time(unix_ms: i64) -> String {
    let time = OffsetDateTime::from_unix_timestamp(unix_ms.div_euclid(1000)).ok();
    match time.and_then(|time| time.format(&Rfc3339).ok()) {
        Some(text) => format!("{}.{:03}Z", text.trim_end_matches('Z'), unix_ms.rem_euclid(1000)),
        None => format!("{unix_ms} ms"),
    }
}

/// The milliseconds since the epoch of a time in RFC 3339.
pub fn parse_time(text: &str) -> Option<i64> {
    let time = OffsetDateTime::parse(text, &Rfc3339).ok()?;
    i64::try_from(time.unix_timestamp_nanos().div_euclid(1_000_000)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shown_time_is_read_back() {
        assert_eq!(shown_time(1_772_366_400_050), "2026-03-01T12:00:00.050Z");
        assert_eq!(parse_time("2026-03-01T12:00:00.050Z"), Some(1_772_366_400_050));
        assert_eq!(parse_time("2026-03-01T13:00:00+01:00"), Some(1_772_366_400_000));
        assert_eq!(parse_time("2026-03-01 noon"), None);
    }
}
