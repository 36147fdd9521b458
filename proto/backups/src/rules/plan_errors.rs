//! The errors of `plan.rs` for a moment that is not stored, and for a time that is ambiguous.
//!
//! A *stretch* is a backup together with the log and the backups that follow it without a gap.

use super::cut::{Basis, Uncertainty};
use super::stretch::{Span, Stretch};
use crate::error::{Error, ErrorKind};
use crate::format::names::Id;
use crate::moment::{Until, shown_time};

/// The error for an ambiguous time lists at most this many revisions.
const CANDIDATES_MAX: usize = 6;

/// A revision to which the requested time may correspond.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate {
    pub timeline: Id,
    pub revision: i64,
    /// How the revision was derived. It is `None` if the time is certain within its timeline.
    pub basis: Option<Basis>,
}

/// Builds the error for a gap after `stretch`, if there is one.
pub(super) fn gap_error(stretch: &Stretch<'_>, until: Until) -> Option<Error> {
    let gap = match stretch.gap? {
        (first, last) if first == last => format!("at entry {first}"),
        (first, last) => format!("from entry {first} to entry {last}"),
    };
    let message = format!(
        "cannot restore {until}: the stored log has a gap {gap}; the last moment before it is {}",
        end_of(&stretch.span())
    );
    Some(Error::new(ErrorKind::Damaged, message))
}

/// The error for a moment that is before, between or after the stretches.
pub(super) fn not_stored_error(stretches: &[Stretch<'_>], until: Until) -> Error {
    let is_earlier = |stretch: &&Stretch<'_>| match until {
        Until::Newest => true,
        Until::Time(unix_ms) => stretch.first.unix_ms <= unix_ms,
        Until::Revision(revision) => stretch.span().last_revision < revision,
    };
    let before = stretches.iter().rfind(is_earlier);
    if let Some(error) = before.and_then(|stretch| gap_error(stretch, until)) {
        return error;
    }
    let after = stretches.iter().find(|it| !is_earlier(it)).map(|it| start_of(&it.span()));
    let (kind, reason) = match (before.map(|it| end_of(&it.span())), after) {
        (None, None) => (ErrorKind::Missing, "there is no backup".to_owned()),
        (None, Some(after)) => (ErrorKind::Usage, format!("the oldest stored moment is {after}")),
        (Some(before), None) => (
            ErrorKind::Usage,
            format!(
                "the newest stored moment is {before}; if the cluster runs, try again after its log \
                interval; to restore that moment instead, name no moment"
            ),
        ),
        (Some(before), Some(after)) => {
            (ErrorKind::Damaged, format!("the stored log has a gap between {before} and {after}"))
        }
    };
    Error::new(kind, format!("cannot restore {until}: {reason}"))
}

fn start_of(span: &Span) -> String {
    format!("{} (revision {})", shown_time(span.first_ms), span.first_revision)
}

/// Describes the last moment of a span, for a message.
pub(super) fn end_of(span: &Span) -> String {
    format!("{} (revision {})", shown_time(span.last_ms), span.last_revision)
}

/// Builds the error for a time that does not identify one revision. It lists each candidate with
/// the command that restores it. If `cause` is `None`, each candidate is certain within its own
/// stretch, but there are several.
pub(super) fn ambiguous_time_error(
    unix_ms: i64,
    cause: Option<Uncertainty>,
    candidates: &[Candidate],
    command: &dyn Fn(Id, i64) -> String,
) -> Error {
    let why = match cause {
        None => "a clock went back, or two histories were stored at the same time".to_owned(),
        Some(Uncertainty::NoTime) => {
            "the writes around it have no time, because the leader's sidecar did not run".to_owned()
        }
        Some(Uncertainty::WentBack) => {
            "the writes around it have an uncertain time, because a clock went back, or a copy of \
            the cluster wrote here too"
                .to_owned()
        }
        Some(Uncertainty::Skew(skew_ms)) => format!(
            "the writes around it have an uncertain time, because the clocks of a member and of the \
            object store differed by about {} s",
            skew_ms.unsigned_abs().div_ceil(1000)
        ),
    };
    let line = |&Candidate { timeline, revision, basis }: &Candidate| {
        let meaning = match basis {
            None => format!("it may mean revision {revision} of timeline {timeline}"),
            Some(Basis::AtLeast) => format!("it means revision {revision} at least"),
            Some(Basis::AtMost) => format!("it means revision {revision} at most"),
            Some(Basis::LeadersClock) => format!("by the leader's clock it is revision {revision}"),
            Some(Basis::StoresClock) => {
                format!("by the object store's clock it is revision {revision}")
            }
            Some(Basis::BeforeStep) => {
                format!("by the clock before it went back it is revision {revision}")
            }
            Some(Basis::AfterStep) => {
                format!("by the clock after it went back it is revision {revision}")
            }
        };
        format!("{meaning}: `{}`", command(timeline, revision))
    };
    let lines: Vec<_> = candidates.iter().take(CANDIDATES_MAX).map(line).collect();
    let message = format!("cannot restore {}: {why}; {}", shown_time(unix_ms), lines.join("; "));
    Error::new(ErrorKind::Ambiguous, message)
}
