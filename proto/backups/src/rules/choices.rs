//! The refusal of a time that does not identify one revision. It names each revision that the time
//! may mean, with the command that restores it.

use super::cut::{Basis, Uncertainty};
use crate::error::{Error, ErrorKind};
use crate::format::names::Id;
use crate::moment::shown_time;

const NAMED_MAX: usize = 6;

/// Words the command for a revision. It gets the timeline if the cluster has several.
pub(crate) type Command<'a> = &'a dyn Fn(Option<Id>, i64) -> String;

#[derive(Clone, Copy, Debug)]
pub(super) struct Meaning {
    pub timeline: Id,
    pub revision: i64,
    /// `None`: the time is certain within its timeline.
    pub basis: Option<Basis>,
}

/// Without a `cause`, each meaning is of another history.
pub(super) fn refusal(
    unix_ms: i64,
    cause: Option<Uncertainty>,
    meanings: &[Meaning],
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
    let line = |&Meaning { timeline, revision, basis }: &Meaning| {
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
    let lines: Vec<_> = meanings.iter().take(NAMED_MAX).map(line).collect();
    let message = format!("cannot restore {}: {why}; {}", shown_time(unix_ms), lines.join("; "));
    Error::new(ErrorKind::Ambiguous, message)
}
