//! Spells out sizes and durations for `validate --explain`, so that an operator can see how a value
//! was understood.

use std::time::Duration;

use metastore_messages::words::{self, counted};

use super::sections::Settings;
use crate::effective::Effective;
use crate::value::{CompactionMode, Share, parse};
use crate::variable::Kind;

impl Settings {
    /// Describes a size or a duration: `8G` becomes `8,000,000,000 bytes, 7.45 GiB`. Returns `None`
    /// for other kinds of values and for invalid values. It also returns `None` for 0 and negative
    /// values, whose meaning depends on the variable.
    pub fn meaning(&self, effective: &Effective) -> Option<String> {
        let text = effective.text();
        match effective.variable.kind {
            Kind::Bytes => bytes(parse::bytes(text).ok()?),
            Kind::Share => match Share::parse(text).ok()? {
                Share::Bytes(number) => bytes(number),
                Share::Part(_) => None,
            },
            Kind::Duration => duration(parse::signed_duration(text).ok()?),
            Kind::Seconds => duration(parse::seconds(text).ok()?),
            Kind::Milliseconds => duration(parse::milliseconds(text).ok()?),
            _ if effective.variable.name == "METASTORE_AUTO_COMPACTION_RETENTION" => {
                self.describe_retention(text)
            }
            _ => None,
        }
    }

    fn describe_retention(&self, text: &str) -> Option<String> {
        let is_mode = |it: &&Effective| it.variable.name == "METASTORE_AUTO_COMPACTION_MODE";
        match CompactionMode::parse(self.effective.iter().find(is_mode)?.text()).ok()? {
            CompactionMode::Periodic => duration(parse::retained_time(text).ok()?),
            CompactionMode::Revision => {
                let revisions = parse::retained_revisions(text).ok().filter(|it| *it > 0)?;
                Some(counted(revisions, "revision", "revisions"))
            }
        }
    }
}

fn bytes(number: u64) -> Option<String> {
    if number == 0 {
        return None;
    }
    let exact = counted(number, "byte", "bytes");
    Some(if number < 1024 { exact } else { format!("{exact}, {}", words::bytes(number)) })
}

fn duration(time: Duration) -> Option<String> {
    const SECOND: u128 = 1_000_000_000;
    let units = [
        ("day", 86_400 * SECOND),
        ("hour", 3600 * SECOND),
        ("minute", 60 * SECOND),
        ("second", SECOND),
        ("millisecond", 1_000_000),
        ("microsecond", 1000),
        ("nanosecond", 1),
    ];
    let mut rest = time.as_nanos();
    let mut parts = Vec::new();
    for (unit, nanoseconds) in units {
        if rest >= nanoseconds {
            parts.push(counted(rest / nanoseconds, unit, &format!("{unit}s")));
            rest %= nanoseconds;
        }
    }
    (!parts.is_empty()).then(|| parts.join(" "))
}
