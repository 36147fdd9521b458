//! The next step of fencing the source, and what the reports of its members mean for a take-over.
//!
//! Only the source and the phase are durable. A leader that finds an attempt under way derives the
//! next step from the source alone, and every step may be repeated.

use crate::role::Cause;

/// What a leader remembers of the attempt that it carries out.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Attempt {
    /// The standby's cluster id.
    own: u64,
    /// Only the leader that has begun raises the alarm, and only once: an operator who clears it
    /// wants the source back.
    may_raise: bool,
    /// This leader has begun, and has removed no member yet.
    is_intact: bool,
    /// The source's revision that was copied, and how.
    copied: Option<(i64, Copied)>,
    undoing: Option<Cause>,
    has_cleared: bool,
}

/// How far the revisions and the leases of the source are known to be copied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Copied {
    UnderAlarm,
    /// The copy was made under the alarm, and the fenced source has the same leases.
    Verified,
    /// The copy was made from the fenced source, after that had given up its leadership.
    Finally,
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

/// Each call goes to the member that has reported the facts.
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
    /// It may have had its effect, or may still have it.
    Unknown,
}

impl Attempt {
    /// The state of the leader that has begun the attempt.
    pub const fn begun(own: u64) -> Self {
        Self { may_raise: true, is_intact: true, ..Self::resumed(own) }
    }

    pub const fn resumed(own: u64) -> Self {
        Self {
            own,
            may_raise: false,
            is_intact: false,
            copied: None,
            undoing: None,
            has_cleared: false,
        }
    }

    /// Whether the source's members may have been changed.
    pub const fn may_have_fenced(&self) -> bool {
        !self.is_intact
    }

    pub fn next(&mut self, facts: &Facts) -> FenceStep {
        let Some(source) = &facts.source else { return FenceStep::Wait(Waiting::ForResponse) };
        match source.fenced_by() {
            Some(by) if by != self.own => return FenceStep::Undo(Cause::OtherTakeOver),
            Some(_) if facts.is_stopped => return FenceStep::Undo(Cause::Stopped),
            // This holds even while the attempt is being undone: the source cannot serve again.
            Some(_) => return self.finish(source),
            None if source.leader == 0 => return FenceStep::Wait(Waiting::ForLeader),
            None => {}
        }
        self.undoing = self.undoing.or_else(|| self.cause(source, facts));
        match self.undoing {
            Some(cause) => self.undo(source, cause),
            None => self.fence(source),
        }
    }

    fn cause(&self, source: &SourceState, facts: &Facts) -> Option<Cause> {
        // The report of another member may be old.
        let lacks_alarm = source.leader == source.reporter && !source.alarms.contains(&self.own);
        let causes = [
            (facts.is_stopped, Cause::Stopped),
            (source.other_standby(self.own).is_some(), Cause::OtherTakeOver),
            // Of two standbys, the one that has seen only its own alarm goes on.
            (source.has_other_alarm(self.own) && self.copied.is_none(), Cause::OtherAlarm),
            (lacks_alarm && !self.may_raise, Cause::NoAlarm),
            (facts.is_overdue, Cause::TimedOut),
        ];
        causes.into_iter().find_map(|(applies, cause)| applies.then_some(cause))
    }

    fn fence(&self, source: &SourceState) -> FenceStep {
        if source.leader != source.reporter {
            FenceStep::Wait(Waiting::ForLeader)
        } else if !source.alarms.contains(&self.own) {
            FenceStep::RaiseAlarm
        } else if self.copied != Some((source.revision, Copied::UnderAlarm)) {
            FenceStep::Copy { revision: source.revision }
        } else if let Some(&member) = source.removals().first() {
            FenceStep::Remove { member }
        } else {
            FenceStep::AddVoter
        }
    }

    fn finish(&self, source: &SourceState) -> FenceStep {
        let revision = source.revision;
        let copied = self.copied.filter(|(at, _)| *at == revision).map(|(_, copied)| copied);
        // Without the alarm, a write may be committed that the member does not report yet.
        let has_alarm = source.alarms.contains(&self.own);
        match copied {
            _ if !source.is_applied => FenceStep::Wait(Waiting::ForLastEntries),
            Some(Copied::Finally) => FenceStep::Serve { revision },
            Some(Copied::Verified) if has_alarm => FenceStep::Serve { revision },
            Some(Copied::UnderAlarm) if has_alarm => FenceStep::Verify { revision },
            _ if source.leader != 0 => FenceStep::Wait(Waiting::ForLastEntries),
            _ => FenceStep::CopyRest { revision },
        }
    }

    fn undo(&self, source: &SourceState, cause: Cause) -> FenceStep {
        if let Some(voter) = source.members.iter().find(|voter| voter.added_by == Some(self.own)) {
            FenceStep::Remove { member: voter.id }
        } else if !self.has_cleared || source.alarms.contains(&self.own) {
            // The alarm is cleared even if none is reported: a call to raise it may have timed out.
            FenceStep::ClearAlarm
        } else {
            FenceStep::Undo(cause)
        }
    }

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
                self.copied = is_done.then_some((revision, Copied::UnderAlarm));
            }
            FenceStep::Verify { revision } => {
                self.copied = is_done.then_some((revision, Copied::Verified));
            }
            FenceStep::CopyRest { revision } => {
                self.copied = is_done.then_some((revision, Copied::Finally));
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
    /// The ids in its alarms CORRUPT. A standby raises the alarm with its own cluster id.
    pub alarms: Vec<u64>,
    pub revision: i64,
    /// It has applied every entry that it knows to be committed.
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
    /// If this voter is dead, the removal of another one could cost the quorum too early.
    Silent(u64),
    OtherAlarm,
    /// The cluster id of the other standby.
    OtherTakeOver(u64),
}

impl SourceState {
    /// The standby that has taken the source's quorum: the reporter and that standby's voter are
    /// the only voters. No entry can be committed any more, so this never changes.
    pub fn fenced_by(&self) -> Option<u64> {
        let voters = || self.members.iter().filter(|member| !member.is_learner);
        let mut others = voters().filter(|voter| voter.id != self.reporter);
        let is_reporter_voter = voters().any(|voter| voter.id == self.reporter);
        match (others.next(), others.next()) {
            (Some(only_other), None) if is_reporter_voter => only_other.added_by,
            _ => None,
        }
    }

    fn other_standby(&self, own: u64) -> Option<u64> {
        self.members.iter().filter_map(|member| member.added_by).find(|by| *by != own)
    }

    fn has_other_alarm(&self, own: u64) -> bool {
        self.alarms.iter().any(|id| *id != own)
    }

    /// The members that a take-over removes, in order: all but the reporter, silent voters first.
    pub fn removals(&self) -> Vec<u64> {
        let mut others: Vec<_> =
            self.members.iter().filter(|member| member.id != self.reporter).collect();
        others.sort_by_key(|member| member.responds || member.is_learner);
        others.into_iter().map(|member| member.id).collect()
    }

    /// Returns the obstacles for the standby with the cluster id `own`.
    pub fn obstacles(&self, own: u64) -> Vec<Obstacle> {
        if let Some(other) = self.other_standby(own) {
            return vec![Obstacle::OtherTakeOver(other)];
        }
        if self.fenced_by() == Some(own) {
            return Vec::new();
        }
        let voters =
            self.members.iter().filter(|member| !member.is_learner && member.added_by.is_none());
        let silent = voters.filter(|voter| !voter.responds);
        let mut found: Vec<_> = silent.map(|voter| Obstacle::Silent(voter.id)).collect();
        if found.is_empty() && self.leader != self.reporter {
            found.push(Obstacle::NoLeader);
        }
        if self.has_other_alarm(own) {
            found.push(Obstacle::OtherAlarm);
        }
        found
    }
}
