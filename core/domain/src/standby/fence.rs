//! Decides each step with which a standby fences its source, an etcd cluster, in a take-over.
//!
//! The standby's leader raises the alarm CORRUPT in etcd, which stops writes, and copies the last
//! revisions and the leases. It then removes all members except etcd's leader, and adds a voter
//! that never starts. etcd is now *fenced*: it has lost its quorum for good, and the standby may
//! accept writes. Until then, the attempt can be undone.
//!
//! Only the state of the source and the phase of the attempt are durable. A new leader that finds
//! an attempt under way derives the next step from the source alone. Every step may be repeated.

use crate::role::Cause;

/// What a leader remembers of the attempt that it carries out.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Attempt {
    /// The standby's cluster id.
    standby_id: u64,
    /// Whether the alarm may still be raised. Only the leader that began the attempt raises it, and
    /// only once, because an operator who clears the alarm wants the source back.
    may_raise: bool,
    /// This leader began the attempt, and has not changed the source's members yet.
    is_intact: bool,
    last_copy: Option<SourceCopy>,
    /// The reason why the attempt is being undone.
    undoing: Option<Cause>,
    /// The source has answered a request to clear the alarm.
    has_cleared: bool,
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
    ClearAlarm,
    Undo(Cause),
    Wait(Waiting),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Waiting {
    ForResponse,
    ForLeader,
    /// The fenced member has yet to apply its last entries.
    ForLastEntries,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Outcome {
    Done,
    /// The step has had no effect.
    Refused,
    /// The step may have taken effect, or may still take effect.
    Unknown,
}

impl Attempt {
    /// The state of the leader that has begun the attempt.
    pub const fn begun(standby_id: u64) -> Self {
        Self { may_raise: true, is_intact: true, ..Self::resumed(standby_id) }
    }

    /// The state of a leader that finds an attempt already under way.
    pub const fn resumed(standby_id: u64) -> Self {
        Self {
            standby_id,
            may_raise: false,
            is_intact: false,
            last_copy: None,
            undoing: None,
            has_cleared: false,
        }
    }

    /// Whether the source's members may have been changed.
    pub const fn may_have_fenced(&self) -> bool {
        !self.is_intact
    }

    /// Chooses the next step. If there is a reason to undo the attempt, it is remembered, and later
    /// calls continue the undo.
    pub fn next(&mut self, facts: &Facts) -> FenceStep {
        let Some(source) = &facts.source else { return FenceStep::Wait(Waiting::ForResponse) };
        match source.fenced_by() {
            Some(by) if by != self.standby_id => return FenceStep::Undo(Cause::OtherTakeOver),
            Some(_) if facts.is_stopped => return FenceStep::Undo(Cause::Stopped),
            // A fenced source can never serve again, so the attempt finishes even if an undo has
            // begun.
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
        let causes = [
            (facts.is_stopped, Cause::Stopped),
            (source.other_standby(self.standby_id).is_some(), Cause::OtherTakeOver),
            // If two standbys race, the one that began to copy before the other's alarm appeared
            // continues.
            (
                source.has_other_alarm(self.standby_id) && self.last_copy.is_none(),
                Cause::OtherAlarm,
            ),
            (lacks_alarm && !self.may_raise, Cause::NoAlarm),
            (facts.is_overdue, Cause::TimedOut),
        ];
        causes.into_iter().find_map(|(applies, cause)| applies.then_some(cause))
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
            return FenceStep::Wait(Waiting::ForLastEntries);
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
            _ if source.knows_leader() => FenceStep::Wait(Waiting::ForLastEntries),
            _ => FenceStep::CopyRest { revision },
        }
    }

    fn step_to_undo(&self, source: &SourceState, cause: Cause) -> FenceStep {
        if let Some(voter) =
            source.members.iter().find(|voter| voter.added_by == Some(self.standby_id))
        {
            FenceStep::Remove { member: voter.id }
        } else if !self.has_cleared || source.alarms.contains(&self.standby_id) {
            // The alarm is cleared even if none is reported: a call to raise it may have timed out.
            FenceStep::ClearAlarm
        } else {
            FenceStep::Undo(cause)
        }
    }

    /// Records the outcome of a step. If the source refuses the alarm or a change of its members
    /// while its members are known to be unchanged (`is_intact`), the attempt is undone.
    pub fn record(&mut self, step: FenceStep, outcome: Outcome) {
        let is_done = outcome == Outcome::Done;
        match step {
            FenceStep::RaiseAlarm | FenceStep::Remove { .. } | FenceStep::AddVoter
                if outcome == Outcome::Refused && self.is_intact =>
            {
                self.undoing = self.undoing.or(Some(Cause::Refused));
            }
            FenceStep::RaiseAlarm => self.may_raise = false,
            FenceStep::Remove { .. } | FenceStep::AddVoter => self.is_intact = false,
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
            FenceStep::ClearAlarm => self.has_cleared |= outcome != Outcome::Unknown,
            FenceStep::Serve { .. } | FenceStep::Undo(_) | FenceStep::Wait(_) => {}
        }
    }
}

/// What one member of the source reports: the state that the member `reporter` has applied.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct SourceState {
    pub reporter: u64,
    /// This is 0 if the reporter knows no leader.
    pub leader: u64,
    pub members: Vec<SourceMember>,
    /// The member ids in the source's CORRUPT alarms. A standby uses its own cluster id there.
    pub alarms: Vec<u64>,
    pub revision: i64,
    /// The reporter has applied every entry that it knows to be committed.
    pub is_applied: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct SourceMember {
    pub id: u64,
    pub is_learner: bool,
    /// It has responded to the standby just now.
    pub responds: bool,
    /// The cluster id of the standby that has added this member as the voter that never starts.
    pub added_by: Option<u64>,
}

/// Why a take-over must not begin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Obstacle {
    NoLeader,
    /// The voter with this id does not respond. If it is dead, removing another voter could cost
    /// the source its quorum too early.
    Silent(u64),
    OtherAlarm,
    /// The cluster id of the other standby.
    OtherTakeOver(u64),
}

impl SourceState {
    /// The cluster id of the standby that has fenced the source, if any. The source is fenced if
    /// its only voters are the reporter and the voter that this standby has added. No entry can
    /// then be committed, so the result never changes again.
    pub fn fenced_by(&self) -> Option<u64> {
        let voters = || self.members.iter().filter(|member| !member.is_learner);
        let mut others = voters().filter(|voter| voter.id != self.reporter);
        let is_reporter_voter = voters().any(|voter| voter.id == self.reporter);
        match (others.next(), others.next()) {
            (Some(only_other), None) if is_reporter_voter => only_other.added_by,
            _ => None,
        }
    }

    const fn knows_leader(&self) -> bool {
        self.leader != 0
    }

    fn other_standby(&self, standby_id: u64) -> Option<u64> {
        self.members.iter().filter_map(|member| member.added_by).find(|by| *by != standby_id)
    }

    fn has_other_alarm(&self, standby_id: u64) -> bool {
        self.alarms.iter().any(|id| *id != standby_id)
    }

    /// The members that a take-over removes, in order: all but the reporter, silent voters first.
    pub fn removals(&self) -> Vec<u64> {
        let mut others: Vec<_> =
            self.members.iter().filter(|member| member.id != self.reporter).collect();
        let is_silent_voter = |member: &SourceMember| !member.responds && !member.is_learner;
        others.sort_by_key(|member| !is_silent_voter(member));
        others.into_iter().map(|member| member.id).collect()
    }

    /// Returns the obstacles for the standby with the cluster id `standby_id`.
    pub fn obstacles(&self, standby_id: u64) -> Vec<Obstacle> {
        if let Some(other) = self.other_standby(standby_id) {
            return vec![Obstacle::OtherTakeOver(other)];
        }
        if self.fenced_by() == Some(standby_id) {
            return Vec::new();
        }
        let voters =
            self.members.iter().filter(|member| !member.is_learner && member.added_by.is_none());
        let silent = voters.filter(|voter| !voter.responds);
        let mut found: Vec<_> = silent.map(|voter| Obstacle::Silent(voter.id)).collect();
        if found.is_empty() && self.leader != self.reporter {
            found.push(Obstacle::NoLeader);
        }
        if self.has_other_alarm(standby_id) {
            found.push(Obstacle::OtherAlarm);
        }
        found
    }
}
