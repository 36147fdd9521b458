use serde_json::Value;
use textwrap::core::display_width;

use super::*;
use crate::report::samples::{HOSTILE_TEXT, Sample, hostile};

#[test]
fn no_line_is_longer_than_a_terminal() {
    for sample in [Sample::nothing(), Sample::healthy(), Sample::healthy().silent(90), hostile()] {
        let text = render(&sample.report(), Colour::Off);
        assert_eq!(text.lines().find(|line| display_width(line) > WIDTH), None);
        assert!(text.ends_with('\n') && !text.contains(" \n"), "{text}");
    }
}

#[test]
fn only_the_output_with_values_gives_their_age() {
    let report = Sample::healthy().silent(5).report();
    assert!(render(&report, Colour::Off).contains("values below are 5 s old"));
    assert!(!render_findings(&report, Colour::Off).contains("values below"));
}

#[test]
fn the_first_lines_tell_most() {
    let text = render(&Sample::healthy().report(), Colour::Off);
    let first = "alpha  HEALTHY                                           2023-11-14 22:13:20 UTC";
    assert_eq!(text.lines().next(), Some(first), "{text}");
    for line in ["PROBES", "CHECKS", "ALARMS", "MEMBER", "STORAGE", "WORK", "LAST HOUR", "  none"] {
        assert!(text.lines().any(|found| found == line), "{line} in\n{text}");
    }
    let text = render(&Sample::nothing().report(), Colour::Off);
    assert!(text.starts_with("WAITING FOR CORE   "), "{text}");
}

#[test]
fn backups_show_their_ages_and_failures() {
    use crate::backup::state::{BackupState, BackupStep};
    let mut sample = Sample::healthy();
    let now_ms = 1_700_000_000_000;
    assert!(!render(&sample.report(), Colour::Off).contains("BACKUPS"));
    sample.backup = BackupState {
        url: Some("s3://bucket/prefix".to_owned()),
        interval: std::time::Duration::from_secs(3600),
        log_interval: std::time::Duration::from_secs(10),
        is_store_listed: true,
        backup_ms: Some(now_ms - 720_000),
        log_ms: Some(now_ms - 40_000),
        failures: [(BackupStep::Log, "403".to_owned())].into(),
        ..BackupState::default()
    };
    let report = sample.report();
    let text = render(&report, Colour::Off);
    for (label, value) in [("last backup", "12"), ("log stored", "40"), ("last verified", "never")]
    {
        assert!(text.lines().any(|it| it.contains(label) && it.contains(value)), "{text}");
    }
    assert!(report.healthy && text.contains("the log is not being stored: 403"), "{text}");
}

/// For every text of a report: another program may have written it.
#[test]
fn no_text_of_a_report_steers_the_terminal() {
    fn is_fixed(name: &str, value: &Value) -> bool {
        let is_severity = ["notice", "warning", "critical"].iter().any(|word| value == word);
        name == "status" || name == "level" && is_severity
    }
    fn spoil(value: &mut Value) {
        match value {
            Value::String(text) => HOSTILE_TEXT.clone_into(text),
            Value::Array(values) => values.iter_mut().for_each(spoil),
            Value::Object(fields) => {
                // Only fixed words are valid here.
                let texts = fields.iter_mut().filter(|(name, value)| !is_fixed(name, value));
                texts.for_each(|(_, value)| spoil(value));
            }
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }
    let mut report = serde_json::to_value(hostile().report()).unwrap();
    spoil(&mut report);
    let text = render(&serde_json::from_value(report).unwrap(), Colour::Off);
    assert!(text.contains("\\u{1b}[31m\\n\\u{7f}\\u{9b}2J\\u{202e}"), "{text}");
    for line in text.lines() {
        assert_eq!(escape_unprintable(line), line);
    }
}

#[test]
fn colour_adds_nothing_but_colour() {
    let report = hostile().report();
    let plain = render(&report, Colour::Off);
    let coloured = render(&report, Colour::On);
    assert!(!plain.contains('\x1b'), "{plain}");
    let stripped = ["\x1b[32m", "\x1b[33m", "\x1b[1;31m", "\x1b[1m", "\x1b[0m"]
        .iter()
        .fold(coloured, |text, code| text.replace(code, ""));
    let ends = |text: &str| text.lines().map(str::trim_end).collect::<Vec<_>>().join("\n");
    assert_eq!(ends(&stripped), ends(&plain));
}

#[test]
fn long_words_are_broken() {
    assert_eq!(wrap("", 5), [""]);
    assert_eq!(wrap(" a bc  def", 5), ["a bc", "def"]);
    assert_eq!(wrap("ab cdefghijklm no", 5), ["ab", "cdefg", "hijkl", "m no"]);
    assert_eq!(wrap("in /my-store/a", 12), ["in", "/my-store/a"]);
}

#[test]
fn a_wide_character_counts_as_two_columns() {
    assert_eq!(wrap("日本 語 a", 5), ["日本", "語 a"]);
}

#[test]
fn bars_stand_at_the_right_and_leave_gaps() {
    let drawing = Drawing {
        id: "a",
        title: "A",
        now: String::new(),
        range: String::new(),
        points: vec![Some(0), None, Some(100)],
        marks: Vec::new(),
        slots: CHART_WIDTH,
    };
    assert_eq!(bars(&drawing).trim_start(), "▁ █");
    assert_eq!(bars(&drawing).chars().count(), CHART_WIDTH);
    let endless = Drawing { slots: usize::MAX, ..drawing.clone() };
    assert_eq!(bars(&endless).chars().count(), CHART_WIDTH);
    assert_eq!(bars(&Drawing { points: vec![], ..drawing }).trim(), "");
}
