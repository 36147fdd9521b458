//! The target of a point-in-time recovery, and the parsing and formatting of times.

use std::fmt;
use std::time::{SystemTime, UNIX_EPOCH};

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// The moment at which a restore stops applying the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Until {
    /// The end of the stored log.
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

/// Parses an RFC 3339 time into milliseconds since the epoch. As in ISO 8601, the seconds and the
/// colon in the zone offset are optional: `2026-03-01T13:30+0130` is accepted.
pub fn parse_time(text: &str) -> Option<i64> {
    let (local, zone) = text.split_at(text.rfind(['Z', 'z', '+', '-'])?);
    let missing_seconds = if local.matches(':').count() == 1 { ":00" } else { "" };
    let zone = match zone.split_at_checked("+00".len()) {
        Some((hours, minutes)) if minutes.len() == 2 => format!("{hours}:{minutes}"),
        _ => zone.to_owned(),
    };
    let time = OffsetDateTime::parse(&format!("{local}{missing_seconds}{zone}"), &Rfc3339).ok()?;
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

    #[test]
    fn the_seconds_and_the_colon_of_the_zone_are_optional_but_not_the_zone() {
        for time in ["12:00Z", "12:00:00+0000", "13:30+0130", "11:00-01:00"] {
            assert_eq!(
                parse_time(&format!("2026-03-01T{time}")),
                Some(1_772_366_400_000),
                "{time}"
            );
        }
        for time in ["", "T12:00", "T12:00:00", "T12Z", "T12:00+0é"] {
            assert_eq!(parse_time(&format!("2026-03-01{time}")), None, "{time}");
        }
    }
}
