//! The banner at the top of the status report, without markup. It consists of a headline and the
//! list of findings, each of which states something that is wrong and what to do about it.

use super::model::Report;
use super::rows::Level;
use crate::findings::{Finding, Severity};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Headline {
    pub level: Level,
    /// For example, `Healthy` or `2 of 3 members`.
    pub title: String,
    /// Describes what this member serves. It is set only if no finding is a problem, that is, a
    /// warning or worse.
    pub sentence: Option<String>,
}

/// The headline is the title of the most serious problem, or of the first one if several are
/// equally serious.
pub fn headline(report: &Report) -> Headline {
    let problems = report.findings.iter().filter(|finding| finding.is_problem());
    // Among equal elements, `max_by_key` would return the last.
    let worst = problems.min_by_key(|finding| std::cmp::Reverse(finding.level));
    let (level, title, sentence) = match worst {
        Some(finding) => (level(finding), finding.title.as_str(), None),
        None => (Level::Good, "Healthy", Some(describe_service(report).to_owned())),
    };
    Headline { level, title: title.to_owned(), sentence }
}

fn level(finding: &Finding) -> Level {
    match finding.level {
        Severity::Notice => Level::Unknown,
        Severity::Warning => Level::Warn,
        Severity::Critical => Level::Bad,
    }
}

fn describe_service(report: &Report) -> &'static str {
    match (&report.standby, report.member.as_ref().map(|member| member.role.as_str())) {
        (Some(standby), _) if standby.forwards => {
            "core serves reads as a standby, and forwards writes"
        }
        (Some(_), _) => "core serves reads as a standby",
        (None, Some("leader")) => "core serves clients as the leader",
        (None, Some("follower")) => "core serves clients as a follower",
        (None, _) => "core serves clients",
    }
}

/// A line of the banner.
pub struct Item<'r> {
    pub finding: &'r Finding,
    pub level: Level,
    /// Whether the finding's advice is shown. Consecutive findings of the same kind and with the
    /// same advice show it once, after the last of them.
    pub shows_advice: bool,
}

pub fn items(report: &Report) -> impl Iterator<Item = Item<'_>> {
    let share_advice =
        |one: &Finding, next: &Finding| one.kind == next.kind && one.advice == next.advice;
    report.findings.chunk_by(share_advice).flat_map(|group| {
        (1..).zip(group).map(|(number, finding)| Item {
            finding,
            level: level(finding),
            shows_advice: number == group.len(),
        })
    })
}
