//! Prepares the charts of the last hour, for both the HTML page and the terminal: scales the
//! values, and formats the labels. No I/O.
//!
//! Each scale begins at 0, so that the height of a curve is proportional to its value.

use metastore_messages::words;

use super::history::LATENCY_BEYOND_MS;
use super::model::{Hour, Report};
use super::rows::{latency, per_second};

/// The height of a drawing, in its own units.
pub const HEIGHT: u64 = 100;

/// The note below the charts, which explains how rates and latencies are measured.
pub const WINDOW_NOTE: &str = "Rates and latencies are measured over one minute. Calls are those of this \
    member, and revisions those of the cluster.";

/// One curve, to be drawn from left to right.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Drawing {
    pub id: &'static str,
    pub title: &'static str,
    /// The newest value, in words.
    pub now: String,
    /// The least and the greatest value, in words; empty with fewer than two values.
    pub range: String,
    /// From 0 to [`HEIGHT`]; `None` is a gap.
    pub points: Vec<Option<u64>>,
    pub marks: Vec<Mark>,
    /// The number of points in a whole hour.
    pub slots: usize,
}

/// A horizontal line, such as the free space below which there is a warning.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mark {
    pub point: u64,
    pub text: String,
}

/// Returns all charts, the most important first.
pub fn drawings(report: &Report) -> [Drawing; 7] {
    let hour = &report.last_hour;
    let warn = report.disk.space.and_then(|space| space.warn);
    let quota = report.database.as_ref().and_then(|database| database.quota_bytes);
    let free = [("warning below", warn), ("core refuses writes below", report.disk.kept)];
    let bytes = |id, title, values: &[Option<u64>], marks: &[(&str, Option<u64>)]| {
        drawing(id, title, hour.places, values, marks, words::bytes)
    };
    let rate = |id, title, per_minute: &[Option<u64>]| {
        drawing(id, title, hour.places, per_minute, &[], per_second)
    };
    let p99 = |id, title, values: &[Option<u64>]| {
        let in_words = |ms| latency(Some(ms).filter(|ms| *ms < LATENCY_BEYOND_MS));
        let drawn = drawing(id, title, hour.places, values, &[], in_words);
        // The newest sample has a revision but no latency: core responded, and had no requests.
        let is_idle = values.last() == Some(&None) && matches!(hour.revision.last(), Some(Some(_)));
        if is_idle { Drawing { now: "no requests".to_owned(), ..drawn } } else { drawn }
    };
    [
        rate("failed", "Failed calls", &hour.failed_per_minute),
        p99("write-latency", "Write latency, p99", &hour.write_p99_ms),
        p99("read-latency", "Read latency, p99", &hour.read_p99_ms),
        rate("writes", "New revisions", &revisions_per_minute(hour)),
        bytes("free", "Free disk space", &hour.free_bytes, &free),
        bytes("physical", "Database files", &hour.physical_bytes, &[]),
        bytes("logical", "Live data and history", &hour.logical_bytes, &[("quota", quota)]),
    ]
}

/// The number of new revisions in the minute before each sample. The last sample is left out,
/// because it is taken now and not at the end of an interval.
fn revisions_per_minute(hour: &Hour) -> Vec<Option<u64>> {
    let samples_per_minute = usize::try_from(60 / hour.interval_s.max(1)).unwrap_or_default();
    let samples = hour.revision.split_last().map_or(&[][..], |(_, samples)| samples);
    let pairs = samples.iter().zip(samples.iter().skip(samples_per_minute));
    pairs.map(|(before, after)| Some((*after)?.saturating_sub((*before)?))).collect()
}

/// Builds one chart. Each of the `marks` is the label and the value of a horizontal line, and
/// `in_words` formats a value.
fn drawing(
    id: &'static str,
    title: &'static str,
    slots: usize,
    values: &[Option<u64>],
    marks: &[(&str, Option<u64>)],
    in_words: fn(u64) -> String,
) -> Drawing {
    let known = || values.iter().flatten().copied();
    let least = known().min();
    let greatest = known().max();
    let range = match (least.map(in_words), greatest.map(in_words)) {
        (Some(least), Some(greatest)) if least != greatest => format!("{least} to {greatest}"),
        (Some(_), _) if known().count() > 1 => "steady".to_owned(),
        (Some(_) | None, _) => String::new(),
    };
    let greatest = greatest.unwrap_or_default();
    // Leave out a mark above twice the greatest value: it would flatten the curve.
    let is_near = |value: &u64| *value <= greatest.saturating_mul(2);
    let near = marks.iter().filter_map(|&(text, value)| Some((text, value.filter(is_near)?)));
    let marks: Vec<(&str, u64)> = near.collect();
    let top = marks.iter().map(|(_, value)| *value).fold(greatest, u64::max).max(1);
    let point = |value: u64| {
        let point = u128::from(value) * u128::from(HEIGHT) / u128::from(top);
        u64::try_from(point).unwrap_or(HEIGHT)
    };
    let mark = |&(text, value): &(&str, u64)| Mark {
        point: point(value),
        text: format!("{text} {}", in_words(value)),
    };
    Drawing {
        id,
        title,
        now: values.last().copied().flatten().map_or_else(|| "unknown".to_owned(), in_words),
        range,
        points: values.iter().map(|value| value.map(point)).collect(),
        marks: marks.iter().map(mark).collect(),
        slots,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(values: &[Option<u64>], marks: &[(&str, Option<u64>)]) -> Drawing {
        drawing("a", "A", 241, values, marks, words::count)
    }

    #[test]
    fn a_scale_begins_at_0_and_includes_near_marks() {
        let values = [Some(70), None, Some(60)];
        assert_eq!(of(&values, &[]).points, [Some(100), None, Some(85)]);
        let marked = of(&values, &[("at", Some(140)), ("far", Some(141)), ("none", None)]);
        assert_eq!(marked.points, [Some(50), None, Some(42)]);
        assert_eq!(marked.marks, [Mark { point: 100, text: "at 140".to_owned() }]);
        assert_eq!(of(&[Some(0), Some(0)], &[]).points, [Some(0), Some(0)]);
        assert_eq!(of(&[Some(u64::MAX), Some(0)], &[]).points, [Some(100), Some(0)]);
    }

    #[test]
    fn a_range_is_in_words() {
        let range = |values: &[Option<u64>]| of(values, &[]).range;
        assert_eq!(range(&[Some(1), None, Some(2000)]), "1 to 2,000");
        assert_eq!(range(&[Some(7), Some(7)]), "steady");
        assert_eq!(range(&[Some(7), None]), "");
        assert_eq!(range(&[]), "");
        assert_eq!(of(&[Some(1), None], &[]).now, "unknown");
    }

    #[test]
    fn writes_are_counted_over_a_whole_minute() {
        let hour =
            |revision: Vec<Option<u64>>| Hour { interval_s: 15, revision, ..Hour::default() };
        // 10,001 writes within a quarter of a minute.
        let burst = [1, 1, 1, 10_002, 10_002, 10_002, 10_002, 10_002, 10_002];
        let found = revisions_per_minute(&hour(burst.map(Some).into()));
        assert_eq!(found, [Some(10_001), Some(10_001), Some(10_001), Some(0)]);
        let gaps = vec![Some(5), None, Some(9), Some(9), Some(8), Some(u64::MAX), None];
        assert_eq!(revisions_per_minute(&hour(gaps)), [Some(3), None]);
        let falling = [u64::MAX, 0, 0, 0, 0, 0];
        assert_eq!(revisions_per_minute(&hour(falling.map(Some).into())), [Some(0)]);
        assert_eq!(revisions_per_minute(&Hour::default()), []);
    }
}
