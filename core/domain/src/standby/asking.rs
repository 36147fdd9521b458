//! Decides the next step of a take-over whose source is metastore.
//!
//! The standby's leader asks the source to *hand over*, which makes the source a read-only standby.
//! Once the source reports that it has done so, this cluster may accept writes.

use super::fence::Outcome;
use crate::role::{Cause, Standing};

/// The state of the leader's request for the hand-over. It is kept only in memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Asking {
    /// The request is still to be sent. Only the leader that began the attempt is ever in this
    /// state, because a later leader may be far behind the source.
    NotYet,
    /// The source has refused the request.
    Refused,
    /// A request may have taken effect, or may still take effect.
    Asked,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AskingFacts {
    /// The role that the source reports, or `None` if it does not respond.
    pub source: Option<Standing>,
    /// The standby has stopped following.
    pub is_stopped: bool,
    /// So much time has passed that a request is no longer expected to take effect.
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
