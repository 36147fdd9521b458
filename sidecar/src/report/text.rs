//! Renders the status report for a terminal, in at most 80 columns and readable without colour.
//! Strings from the report pass through `escape_unprintable`, which escapes control characters.

use std::borrow::Cow;

use metastore_messages::words::moment;
use metastore_settings::{escape_unprintable, wrapping};

use super::drawing::{Drawing, HEIGHT, WINDOW_NOTE, drawings};
use super::headline::{Item, headline, items};
use super::may_stop::MayStop;
use super::model::{Alarm, Report};
use super::quotas;
use super::rows::{Level, Row, format_reading, level_and_word, sections, staleness_note};
use super::traffic::{Table, call_tables, events, members};
use super::usage;
use crate::health::checks::label;

const WIDTH: usize = 80;
/// The width of a row's label.
const LABEL_WIDTH: usize = 16;
/// The width of the first column of a table.
const FIRST_COLUMN_WIDTH: usize = 22;
/// The member's name is cut to this many characters in the first line.
const MEMBER_NAME_MAX: usize = 36;
const CHART_WIDTH: usize = 40;
/// The indentation of the lines below a title.
const MARGIN: usize = 2;
const PROBE_NAME_WIDTH: usize = 14;
const PROBE_STATUS_WIDTH: usize = 6;
const CHECK_NAME_WIDTH: usize = 20;
const CHECK_STATUS_WIDTH: usize = 9;
const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Colour {
    Off,
    On,
}

impl Colour {
    fn paint(self, level: Level, text: &str) -> String {
        let code = match (self, level) {
            (Self::Off, _) | (Self::On, Level::Plain | Level::Unknown) => return text.to_owned(),
            (Self::On, Level::Good) => "32",
            (Self::On, Level::Warn) => "33",
            (Self::On, Level::Bad) => "1;31",
        };
        format!("\x1b[{code}m{text}\x1b[0m")
    }

    fn bold(self, text: &str) -> String {
        match self {
            Self::Off => text.to_owned(),
            Self::On => format!("\x1b[1m{text}\x1b[0m"),
        }
    }
}

pub fn render(report: &Report, colour: Colour) -> String {
    let mut page = Page { text: String::new(), colour };
    page.head(report);
    if let Some(warning) = staleness_note(report) {
        page.paragraph("", Level::Warn, &warning);
    }
    if let Some(table) = members(report) {
        page.table(&table);
    }
    page.probes(report);
    page.alarms(&report.alarms);
    page.advice(report);
    // The quotas come near the top if one is full or almost full.
    let mut quotas = quotas::table(report);
    if quotas::has_trouble(report)
        && let Some(table) = quotas.take()
    {
        page.table(&table);
    }
    if let Some(table) = events(report) {
        page.table(&table);
    }
    for section in sections(report) {
        page.title(&section.title.to_uppercase());
        for row in &section.rows {
            page.row(row);
        }
    }
    let by_prefix = report.usage.iter().map(usage::table).chain(quotas);
    for table in by_prefix.chain(call_tables(report)) {
        page.table(&table);
    }
    page.title("LAST HOUR");
    for drawing in drawings(report) {
        page.drawing(&drawing);
    }
    page.paragraph("  ", Level::Plain, WINDOW_NOTE);
    page.checks(report);
    page.text
}

/// Renders only the headline and the findings.
pub fn render_findings(report: &Report, colour: Colour) -> String {
    let mut page = Page { text: String::new(), colour };
    page.head(report);
    page.text
}

pub fn render_may_stop(report: &Report, answer: &MayStop, colour: Colour) -> String {
    let mut page = Page { text: String::new(), colour };
    let name = report.member.as_ref().map_or("this member", |member| &member.name);
    let (level, verb) =
        if answer.allowed { (Level::Good, "may") } else { (Level::Bad, "must not") };
    page.paragraph("", level, &format!("{name} {verb} be stopped: {}", answer.reason));
    if let Some(warning) = &answer.warning {
        page.paragraph("", Level::Warn, &format!("warning: {warning}"));
    }
    page.text
}

/// The output so far. Each method appends the part that it is named after.
struct Page {
    text: String,
    colour: Colour,
}

impl Page {
    fn line(&mut self, line: &str) {
        self.text.push_str(line.trim_end());
        self.text.push('\n');
    }

    fn title(&mut self, title: &str) {
        let title = self.colour.bold(title);
        self.line(&format!("\n{title}"));
    }

    /// Writes `lead`, which is `indent` columns wide without its colour codes, and then `text`.
    /// Wrapped lines are indented by `indent`.
    fn wrapped(&mut self, lead: &str, indent: usize, level: Level, text: &str) {
        let mut lead = lead.to_owned();
        for line in wrap(text, WIDTH - indent) {
            let line = self.colour.paint(level, &line);
            self.line(&format!("{lead}{line}"));
            lead = " ".repeat(indent);
        }
    }

    /// Writes `prefix`, which must be plain ASCII, and then `text`. Wrapped lines start below the
    /// beginning of `text`.
    fn paragraph(&mut self, prefix: &str, level: Level, text: &str) {
        self.wrapped(prefix, prefix.len(), level, text);
    }

    fn head(&mut self, report: &Report) {
        let headline = headline(report);
        let name = report
            .member
            .as_ref()
            .map(|member| escape_unprintable(&member.name))
            .unwrap_or_default();
        // Cut the name, so that the headline and the time fit on the same line.
        let name: String = name.chars().take(MEMBER_NAME_MAX).collect();
        let word = escape_unprintable(&headline.title.to_uppercase());
        let left = if name.is_empty() { String::new() } else { format!("{name}  ") };
        let at = escape_unprintable(&moment(&report.at));
        let columns_used = left.chars().count() + word.len() + at.len();
        let gap = " ".repeat(WIDTH.saturating_sub(columns_used).max(1));
        let word = self.colour.paint(headline.level, &word);
        self.line(&format!("{left}{word}{gap}{at}"));
        if let Some(sentence) = &headline.sentence {
            self.paragraph("", Level::Plain, sentence);
        }
        for Item { finding, level, shows_advice } in items(report) {
            self.paragraph("- ", level, &finding.sentence());
            if shows_advice {
                self.paragraph("  ", Level::Plain, &finding.advice);
                self.paragraph("  Runbook: ", Level::Plain, &finding.runbook);
            }
        }
    }

    fn probes(&mut self, report: &Report) {
        self.title("PROBES");
        for probe in &report.probes {
            let (level, word) =
                if probe.passes { (Level::Good, "ok") } else { (Level::Bad, "FAILS") };
            let word = self.colour.paint(level, &format!("{word:<PROBE_STATUS_WIDTH$}"));
            let reason = probe.reason.as_deref().unwrap_or_default();
            let lead = format!("  {:<PROBE_NAME_WIDTH$}{word}", escape_unprintable(&probe.name));
            let indent = MARGIN + PROBE_NAME_WIDTH + PROBE_STATUS_WIDTH;
            self.wrapped(&lead, indent, Level::Plain, reason);
        }
    }

    fn checks(&mut self, report: &Report) {
        self.title("CHECKS");
        for check in &report.checks {
            let (level, word) = level_and_word(check.status);
            let word = self.colour.paint(level, &format!("{word:<CHECK_STATUS_WIDTH$}"));
            let measured = format_reading(check.reading.as_ref());
            let probes = format!("({})", check.probes.join(", "));
            let detail = check.reason.clone().unwrap_or(measured);
            let lead =
                format!("  {:<CHECK_NAME_WIDTH$}{word}", escape_unprintable(label(&check.name)));
            let indent = MARGIN + CHECK_NAME_WIDTH + CHECK_STATUS_WIDTH;
            self.wrapped(&lead, indent, Level::Plain, &format!("{detail} {probes}"));
        }
    }

    fn alarms(&mut self, alarms: &[Alarm]) {
        self.title("ALARMS");
        if alarms.is_empty() {
            self.line("  none");
        }
        for alarm in alarms {
            let text = format!("{}: {}", alarm.kind, alarm.sentence());
            self.paragraph("  - ", Level::Bad, &text);
            for command in &alarm.commands {
                self.paragraph("    ", Level::Plain, command);
            }
        }
    }

    fn advice(&mut self, report: &Report) {
        self.title("ADVICE");
        if report.advice.is_empty() {
            self.line("  none");
        }
        for sentence in &report.advice {
            self.paragraph("  - ", Level::Plain, sentence);
        }
    }

    fn row(&mut self, row: &Row) {
        let note = if row.note.is_empty() { String::new() } else { format!(" ({})", row.note) };
        let label = format!("  {:<LABEL_WIDTH$}", row.label);
        self.wrapped(&label, LABEL_WIDTH + MARGIN, row.level, &format!("{}{note}", row.value));
    }

    /// Writes a table. A name that does not fit into the first column gets a line of its own.
    fn table(&mut self, table: &Table) {
        self.title(&table.title.to_uppercase());
        for line in &table.lines {
            let name = escape_unprintable(&line.name);
            let indent = MARGIN + FIRST_COLUMN_WIDTH;
            let lead = if name.chars().count() < FIRST_COLUMN_WIDTH {
                format!("  {name:<FIRST_COLUMN_WIDTH$}")
            } else {
                self.paragraph("  ", Level::Plain, &name);
                " ".repeat(indent)
            };
            self.wrapped(&lead, indent, line.level, &line.phrase);
        }
        if !table.note.is_empty() {
            self.paragraph("  ", Level::Plain, &table.note);
        }
    }

    /// Writes a chart as two lines: a summary, and the bars.
    fn drawing(&mut self, drawing: &Drawing) {
        let range = match drawing.range.as_str() {
            "" => String::new(),
            range => format!(" ({range})"),
        };
        let words = format!("{}: {}{range}", drawing.title, drawing.now);
        self.paragraph("  ", Level::Plain, &words);
        self.line(&format!("  -60 min |{}| now", bars(drawing)));
    }
}

/// Draws the points as a line of bars, with the newest point at the right. Several points share a
/// column, which shows the greatest of them, or a space if none has a value.
fn bars(drawing: &Drawing) -> String {
    let slots = drawing.slots.max(1);
    let missing = slots.saturating_sub(drawing.points.len());
    let mut columns = [None; CHART_WIDTH];
    for (at, point) in (missing..slots).zip(&drawing.points) {
        if let Some(column) = columns.get_mut(at.saturating_mul(CHART_WIDTH) / slots) {
            *column = (*column).max(*point);
        }
    }
    columns.iter().map(|column| column.map_or(' ', bar)).collect()
}

fn bar(point: u64) -> char {
    let last = BARS.len() as u64 - 1;
    let at = usize::try_from(point * last / HEIGHT).unwrap_or_default();
    BARS.get(at).copied().unwrap_or('█')
}

/// Escapes control characters, and splits the text into lines of at most `width` columns, at spaces
/// where possible. Returns at least one line.
fn wrap(text: &str, width: usize) -> Vec<String> {
    let text = escape_unprintable(text);
    let options = wrapping(width).break_words(true);
    textwrap::wrap(text.trim(), options).into_iter().map(Cow::into_owned).collect()
}

#[cfg(test)]
#[path = "text_tests.rs"]
mod tests;
