//! The next step of a take-over from metastore, which is asked to hand over.

use super::fence::Outcome;
use crate::role::{Cause, Standing};

/// What a leader remembers of the attempt that it carries out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Asking {
    /// Only the leader that has begun asks: a later one may be far behind the source.
    NotYet,
    Refused,
    /// A call may have had its effect, or may still have it.
    Asked,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AskingFacts {
    /// `None`: the source does not respond.
    pub source: Option<Standing>,
    /// The standby has stopped following.
    pub is_stopped: bool,
    /// The deadline of every call has passed.
    pub is_overdue: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum AskingStep {
    Ask,
    /// Copies the source's last revisions and leases, and accepts writes.
    Serve,
    Undo(Cause),
    /// Waits, and reads the source's standing again.
    Wait,
}

impl Asking {
    pub const fn next(self, facts: &AskingFacts) -> AskingStep {
        match (facts.source, self) {
            (Some(Standing::HandedOver), _) if facts.is_stopped => {
                AskingStep::Undo(Cause::Stranded)
            }
            (Some(Standing::HandedOver), _) => AskingStep::Serve,
            (Some(Standing::Standby), _) => AskingStep::Undo(Cause::OtherTakeOver),
            (_, Self::NotYet) if !facts.is_stopped => AskingStep::Ask,
            (_, Self::NotYet | Self::Refused) => AskingStep::Undo(Cause::NotHandedOver),
            (Some(Standing::Primary), Self::Asked) if facts.is_overdue => {
                AskingStep::Undo(Cause::NotHandedOver)
            }
            (_, Self::Asked) => AskingStep::Wait,
        }
    }

    /// The state after [`AskingStep::Ask`].
    pub const fn after(outcome: Outcome) -> Self {
        match outcome {
            Outcome::Refused => Self::Refused,
            Outcome::Done | Outcome::Unknown => Self::Asked,
        }
    }
}
