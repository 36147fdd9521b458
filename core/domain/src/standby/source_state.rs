//! The state of a standby's source, an etcd cluster, during a take-over.
//!
//! The standby *fences* the source: it removes all members but one, and adds a voter that never
//! starts, so that the source loses its quorum for good. `fence.rs` decides the steps.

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
    /// The reporter is not the leader, although all voters respond.
    NoLeader,
    /// The voter with this id does not respond. If it is dead, removing another voter could cost
    /// the source its quorum too early.
    Silent(u64),
    /// The source has a CORRUPT alarm that is not this standby's.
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

    pub(super) const fn knows_leader(&self) -> bool {
        self.leader != 0
    }

    /// The cluster id of another standby that has added a voter, if any.
    pub(super) fn other_standby(&self, standby_id: u64) -> Option<u64> {
        self.members.iter().filter_map(|member| member.added_by).find(|by| *by != standby_id)
    }

    pub(super) fn has_other_alarm(&self, standby_id: u64) -> bool {
        self.alarms.iter().any(|id| *id != standby_id)
    }

    /// The members that a take-over removes, in order: all but the reporter, silent voters first.
    pub fn removals(&self) -> Vec<u64> {
        let mut others: Vec<_> =
            self.members.iter().filter(|member| member.id != self.reporter).collect();
        let is_silent_voter = |member: &SourceMember| !member.responds && !member.is_learner;
        // `false` sorts first.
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
