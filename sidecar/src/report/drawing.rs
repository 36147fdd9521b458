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

/// One chart: a curve, to be drawn from left to right.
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
    /// The number of points in a whole hour, as in [`Hour::places`].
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
    let refuse = report.disk.kept;
    let free_marks = [("warning below", warn), ("core refuses writes below", refuse)];
    let size_chart = |id, title, values: &[Option<u64>], marks: &[(&str, Option<u64>)]| {
        drawing(id, title, hour.places, values, marks, words::bytes)
    };
    let rate_chart = |id, title, per_minute: &[Option<u64>]| {
        drawing(id, title, hour.places, per_minute, &[], per_second)
    };
    [
        rate_chart("failed", "Failed calls", &hour.failed_per_minute),
        latency_chart(hour, "write-latency", "Write latency, p99", &hour.write_p99_ms),
        latency_chart(hour, "read-latency", "Read latency, p99", &hour.read_p99_ms),
        rate_chart("writes", "New revisions", &revisions_per_minute(hour)),
        size_chart("free", "Free disk space", &hour.free_bytes, &free_marks),
        size_chart("physical", "Database files", &hour.physical_bytes, &[]),
        size_chart("logical", "Live data and history", &hour.logical_bytes, &[("quota", quota)]),
    ]
}

fn latency_chart(
    hour: &Hour,
    id: &'static str,
    title: &'static str,
    values_ms: &[Option<u64>],
) -> Drawing {
    let in_words = |ms| latency((ms < LATENCY_BEYOND_MS).then_some(ms));
    let mut chart = drawing(id, title, hour.places, values_ms, &[], in_words);
    // If the newest sample has a revision but no latency, core responded and had no requests.
    let has_responded = matches!(hour.revision.last(), Some(Some(_)));
    let lacks_latency = matches!(values_ms.last(), Some(None));
    if has_responded && lacks_latency {
        "no requests".clone_into(&mut chart.now);
    }
    chart
}

/// The number of new revisions in the minute before each sample. The last sample is left out,
/// because it is taken now and not at the end of an interval.
fn revisions_per_minute(hour: &Hour) -> Vec<Option<u64>> {
    let samples_per_minute = usize::try_from(60 / hour.interval_s.max(1)).unwrap_or_default();
    let samples = hour.revision.split_last().map_or(&[][..], |(_, samples)| samples);
    let pairs = samples.iter().zip(samples.iter().skip(samples_per_minute));
    let increase = |before: Option<u64>, after: Option<u64>| Some(after?.saturating_sub(before?));
    pairs.map(|(before, after)| increase(*before, *after)).collect()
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
    let greatest = values.iter().flatten().copied().max().unwrap_or_default();
    // Leave out a mark above twice the greatest value: it would flatten the curve.
    let mut near_marks = Vec::new();
    let mut top = greatest.max(1);
    for &(label, value) in marks {
        if let Some(value) = value
            && value <= greatest.saturating_mul(2)
        {
            near_marks.push((label, value));
            top = top.max(value);
        }
    }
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
        range: range_in_words(values, in_words),
        points: values.iter().map(|value| value.map(point)).collect(),
        marks: near_marks.iter().map(mark).collect(),
        slots,
    }
}

fn range_in_words(values: &[Option<u64>], in_words: fn(u64) -> String) -> String {
    let known = || values.iter().flatten().copied();
    let least = known().min().map(in_words);
    let greatest = known().max().map(in_words);
    match (least, greatest) {
        (Some(least), Some(greatest)) if least != greatest => format!("{least} to {greatest}"),
        _ if known().count() > 1 => "steady".to_owned(),
        _ => String::new(),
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
