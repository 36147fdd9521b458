//! Decides each step with which a standby fences its source, an etcd cluster, in a take-over.
//!
//! The standby's leader raises the alarm CORRUPT in etcd, which stops writes, and copies the last
//! revisions and the leases. It then removes all members except etcd's leader, and adds a voter
//! that never starts. etcd is now *fenced*: it has lost its quorum for good, and the standby may
//! accept writes. Until then, the attempt can be undone.
//!
//! The standby's log records that an attempt is running, but [`FenceProgress`] is kept only in the
//! leader's memory. A new leader that finds an attempt under way therefore derives the next step
//! from the state of the source alone. Every step may be repeated.

use super::source_state::SourceState;
use crate::role::Cause;

/// What a leader remembers of the attempt that it carries out.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct FenceProgress {
    /// The standby's cluster id.
    standby_id: u64,
    /// Whether the alarm may still be raised. Only the leader that began the attempt raises it, and
    /// only once, because an operator who clears the alarm wants the source back.
    may_raise: bool,
    /// Whether the source's members may have been changed, by this leader or an earlier one.
    may_have_fenced: bool,
    last_copy: Option<SourceCopy>,
    /// The reason why the attempt is being undone.
    undoing: Option<Cause>,
    /// The source has answered a request to clear the alarm.
    is_clearing_answered: bool,
}

/// A copy of the source's leases, and of its revisions up to `revision`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct SourceCopy {
    revision: i64,
    how: Copied,
}

/// How far the revisions and the leases of the source are known to be copied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Copied {
    /// The copy was made while the alarm was raised, before the source was fenced.
    UnderAlarm,
    /// The copy was made under the alarm, and the fenced source has the same leases.
    Verified,
    /// The copy was made from the fenced source, after its last member had stepped down.
    AfterStepDown,
}

/// What the leader has observed before it chooses a step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Facts {
    /// `None`: no member responds.
    pub source: Option<SourceState>,
    /// The standby has stopped following.
    pub is_stopped: bool,
    /// The source has had a leader for longer than fencing should take.
    pub is_overdue: bool,
}

/// The leader's next action. A call to the source goes to the member that reported the facts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum FenceStep {
    /// Raises CORRUPT, under which etcd refuses writes.
    RaiseAlarm,
    /// Waits until the standby has the revision, and copies the leases.
    Copy {
        revision: i64,
    },
    /// Removes a member from the source.
    Remove {
        member: u64,
    },
    /// Adds the voter that never starts.
    AddVoter,
    /// Fails unless the source has the leases that were copied.
    Verify {
        revision: i64,
    },
    /// Copies the remaining revisions, and the leases from a snapshot.
    CopyRest {
        revision: i64,
    },
    /// Makes the standby accept writes, continuing from the source's `revision`.
    Serve {
        revision: i64,
    },
    /// Clears the standby's alarm, as a part of an undo.
    ClearAlarm,
    /// Ends the attempt without a take-over. This is the last step, and does not change the source.
    GiveUp(Cause),
    Wait(Waiting),
}

impl FenceStep {
    const fn raises_alarm_or_changes_members(self) -> bool {
        matches!(self, Self::RaiseAlarm | Self::Remove { .. } | Self::AddVoter)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Waiting {
    ForResponse,
    ForLeader,
    /// The fenced member has yet to apply its last entries, or to step down as the leader.
    ForFencedMember,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Outcome {
    Done,
    /// The step has had no effect.
    Refused,
    /// The step may have taken effect, or may still take effect.
    Unknown,
}

impl FenceProgress {
    /// The state of the leader that has begun the attempt.
    pub const fn begun(standby_id: u64) -> Self {
        Self { may_raise: true, may_have_fenced: false, ..Self::resumed(standby_id) }
    }

    /// The state of a leader that finds an attempt already under way.
    pub const fn resumed(standby_id: u64) -> Self {
        Self {
            standby_id,
            may_raise: false,
            may_have_fenced: true,
            last_copy: None,
            undoing: None,
            is_clearing_answered: false,
        }
    }

    /// Whether the source's members may have been changed.
    pub const fn may_have_fenced(&self) -> bool {
        self.may_have_fenced
    }

    /// Chooses the next step. If there is a reason to undo the attempt, it is remembered, and later
    /// calls continue the undo.
    pub fn next(&mut self, facts: &Facts) -> FenceStep {
        let Some(source) = &facts.source else { return FenceStep::Wait(Waiting::ForResponse) };
        match source.fenced_by() {
            Some(by) if by != self.standby_id => return FenceStep::GiveUp(Cause::OtherTakeOver),
            Some(_) if facts.is_stopped => return FenceStep::GiveUp(Cause::Stopped),
            // A fenced source can never serve again, so a standby that still follows it finishes
            // the attempt, even if an undo has begun.
            Some(_) => return self.step_after_fence(source),
            None if !source.knows_leader() => return FenceStep::Wait(Waiting::ForLeader),
            None => {}
        }
        if self.undoing.is_none() {
            self.undoing = self.cause_to_undo(source, facts);
        }
        match self.undoing {
            Some(cause) => self.step_to_undo(source, cause),
            None => self.step_to_fence(source),
        }
    }

    fn cause_to_undo(&self, source: &SourceState, facts: &Facts) -> Option<Cause> {
        // Only the leader's report proves that the alarm is missing. A follower's may be outdated.
        let lacks_alarm =
            source.leader == source.reporter && !source.alarms.contains(&self.standby_id);
        // If two standbys race, the one that began to copy before the other's alarm appeared
        // continues.
        let has_lost_race = source.has_other_alarm(self.standby_id) && self.last_copy.is_none();
        if facts.is_stopped {
            Some(Cause::Stopped)
        } else if source.other_standby(self.standby_id).is_some() {
            Some(Cause::OtherTakeOver)
        } else if has_lost_race {
            Some(Cause::OtherAlarm)
        } else if lacks_alarm && !self.may_raise {
            Some(Cause::NoAlarm)
        } else if facts.is_overdue {
            Some(Cause::TimedOut)
        } else {
            None
        }
    }

    /// How the source was copied, or `None` unless the last copy was made at `revision`.
    fn copied_at(&self, revision: i64) -> Option<Copied> {
        self.last_copy.filter(|copy| copy.revision == revision).map(|copy| copy.how)
    }

    fn step_to_fence(&self, source: &SourceState) -> FenceStep {
        if source.leader != source.reporter {
            FenceStep::Wait(Waiting::ForLeader)
        } else if !source.alarms.contains(&self.standby_id) {
            FenceStep::RaiseAlarm
        } else if self.copied_at(source.revision) != Some(Copied::UnderAlarm) {
            FenceStep::Copy { revision: source.revision }
        } else if let Some(&member) = source.removals().first() {
            FenceStep::Remove { member }
        } else {
            FenceStep::AddVoter
        }
    }

    fn step_after_fence(&self, source: &SourceState) -> FenceStep {
        if !source.is_applied {
            return FenceStep::Wait(Waiting::ForFencedMember);
        }
        let revision = source.revision;
        // A copy made under the alarm is trusted only if the alarm is still raised. Otherwise a
        // write may have been committed that the member does not report yet, so the leader waits
        // until the member has stepped down, and copies again.
        let has_alarm = source.alarms.contains(&self.standby_id);
        match self.copied_at(revision) {
            Some(Copied::AfterStepDown) => FenceStep::Serve { revision },
            Some(Copied::Verified) if has_alarm => FenceStep::Serve { revision },
            Some(Copied::UnderAlarm) if has_alarm => FenceStep::Verify { revision },
            _ if source.knows_leader() => FenceStep::Wait(Waiting::ForFencedMember),
            _ => FenceStep::CopyRest { revision },
        }
    }

    fn step_to_undo(&self, source: &SourceState, cause: Cause) -> FenceStep {
        if let Some(voter) =
            source.members.iter().find(|voter| voter.added_by == Some(self.standby_id))
        {
            FenceStep::Remove { member: voter.id }
        } else if !self.is_clearing_answered || source.alarms.contains(&self.standby_id) {
            // The alarm is cleared even if none is reported: a call to raise it may have timed out.
            FenceStep::ClearAlarm
        } else {
            FenceStep::GiveUp(cause)
        }
    }

    /// Records the outcome of a step. If the source refuses the alarm or a change of its members
    /// while its members are known to be unchanged, the attempt is undone.
    pub fn record(&mut self, step: FenceStep, outcome: Outcome) {
        if step.raises_alarm_or_changes_members()
            && outcome == Outcome::Refused
            && !self.may_have_fenced
        {
            self.undoing = self.undoing.or(Some(Cause::Refused));
            return;
        }
        let is_done = outcome == Outcome::Done;
        match step {
            // These three steps count even if their outcome is unknown: they may take effect.
            FenceStep::RaiseAlarm => self.may_raise = false,
            FenceStep::Remove { .. } | FenceStep::AddVoter => self.may_have_fenced = true,
            FenceStep::Copy { revision } => {
                self.last_copy =
                    is_done.then_some(SourceCopy { revision, how: Copied::UnderAlarm });
            }
            FenceStep::Verify { revision } => {
                self.last_copy = is_done.then_some(SourceCopy { revision, how: Copied::Verified });
            }
            FenceStep::CopyRest { revision } => {
                self.last_copy =
                    is_done.then_some(SourceCopy { revision, how: Copied::AfterStepDown });
            }
            FenceStep::ClearAlarm => self.is_clearing_answered |= outcome != Outcome::Unknown,
            FenceStep::Serve { .. } | FenceStep::GiveUp(_) | FenceStep::Wait(_) => {}
        }
    }
}
