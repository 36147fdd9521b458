//! The role of a cluster as replicated state: whether it is a standby, its newest attempt of a
//! take-over, and its newest hand-over. `standby/` has the rules that lead to these changes.
//!
//! A hand-over is how a primary gives its role to one of its standbys. It is the source's side of a
//! take-over. One entry makes the primary a standby of its successor, and records that successor.
//! The record names how often the successor has handed over itself, so it permits exactly one
//! take-over: two clusters that are each other's standby can never both conclude that they may
//! accept writes.

use crate::Rejection;

/// Replicated state. A cluster without it is a primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Standby {
    pub source_cluster_id: u64,
    /// The revision to which a restore by `etcdutl` has raised the source. It is part of HashKV.
    pub source_bump: Option<i64>,
    /// Once set, only a new copy can follow the source.
    pub stopped: Option<Stop>,
    pub comparison: Option<Comparison>,
}

/// Why the source's next revision can never be applied. The numbers are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stop {
    /// The source has compacted it.
    Compacted = 1,
    /// The source's history is not the one that was copied.
    Diverged = 2,
}

/// The last comparison of HashKV with the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Comparison {
    pub revision: i64,
    pub is_equal: bool,
}

impl Standby {
    pub const fn of(source_cluster_id: u64) -> Self {
        Self { source_cluster_id, source_bump: None, stopped: None, comparison: None }
    }
}

impl Stop {
    pub fn from_number(number: u32) -> Option<Self> {
        [Self::Compacted, Self::Diverged].into_iter().find(|stop| *stop as u32 == number)
    }
}

/// The newest attempt. It stays after it has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TakeOver {
    /// Counts from 1, so that a late change of an earlier attempt is rejected.
    pub attempt: u64,
    pub phase: Phase,
    pub source_kind: SourceKind,
    pub source_cluster_id: u64,
    /// The bump of [`Standby`]. It remains part of HashKV, which must not change for a revision.
    pub source_bump: Option<i64>,
    /// The source's last revision; 0 until this cluster accepts writes.
    pub revision: i64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SourceKind {
    /// It is fenced by taking its quorum.
    Etcd,
    /// It is asked to hand over.
    Metastore,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// The cluster is still a standby, and holds writes while its leader fences the source.
    Fencing,
    /// The cluster follows again.
    Undone(Cause),
    /// The cluster accepts writes. The source may still renew leases, so none expires here, and its
    /// last changes of users are still to be copied.
    Settling,
    Finished,
}

/// Why an attempt is undone. The numbers are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Cause {
    /// The alarm was cleared, or the attempt was interrupted before it was raised.
    NoAlarm = 1,
    /// The source has an alarm CORRUPT that this cluster has not raised.
    OtherAlarm = 2,
    /// Another standby has fenced the source.
    OtherTakeOver = 3,
    /// The source's next revision can never be applied.
    Stopped = 4,
    /// The source has refused the first change of its members.
    Refused = 5,
    TimedOut = 6,
    NotHandedOver = 7,
    /// The source has handed over, and its next revision can never be applied.
    Stranded = 8,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    Begin(SourceKind),
    Undo(Cause),
    /// This change is rejected unless the standby is at `revision`.
    Serve {
        revision: i64,
    },
    Finish {
        /// Ids and times to live from the source's last snapshot. They can only extend a lease.
        leases: Vec<(i64, i64)>,
        /// The source was not seen to step down.
        may_renew: bool,
    },
}

impl Cause {
    pub fn from_number(number: u32) -> Option<Self> {
        let all = [
            Self::NoAlarm,
            Self::OtherAlarm,
            Self::OtherTakeOver,
            Self::Stopped,
            Self::Refused,
            Self::TimedOut,
            Self::NotHandedOver,
            Self::Stranded,
        ];
        all.into_iter().find(|cause| *cause as u32 == number)
    }
}

impl TakeOver {
    /// The state after `change` of `attempt`, for a cluster at `revision`.
    pub(crate) fn after(
        before: Option<Self>,
        standby: Option<Standby>,
        revision: i64,
        attempt: u64,
        change: &Change,
    ) -> Result<Self, Rejection> {
        let following = standby.filter(|standby| standby.stopped.is_none());
        let current = |phase| before.filter(|old| old.attempt == attempt && old.phase == phase);
        let after = match *change {
            Change::Begin(source_kind) => {
                let is_idle = before.is_none_or(|newest| newest.has_ended());
                let is_next = attempt == Self::next_attempt(before);
                if !is_idle || !is_next {
                    return Err(Rejection::OutOfOrder);
                }
                following.map(|standby| Self {
                    attempt,
                    phase: Phase::Fencing,
                    source_kind,
                    source_cluster_id: standby.source_cluster_id,
                    source_bump: standby.source_bump,
                    revision: 0,
                })
            }
            Change::Undo(cause) => {
                current(Phase::Fencing).map(|old| Self { phase: Phase::Undone(cause), ..old })
            }
            Change::Serve { revision: last } => {
                if following.is_none() || last != revision {
                    return Err(Rejection::OutOfOrder);
                }
                current(Phase::Fencing).map(|old| Self { phase: Phase::Settling, revision, ..old })
            }
            Change::Finish { .. } => {
                current(Phase::Settling).map(|old| Self { phase: Phase::Finished, ..old })
            }
        };
        after.ok_or(Rejection::OutOfOrder)
    }

    pub fn next_attempt(before: Option<Self>) -> u64 {
        before.map_or(0, |newest| newest.attempt).saturating_add(1)
    }

    pub const fn has_ended(&self) -> bool {
        matches!(self.phase, Phase::Undone(_) | Phase::Finished)
    }

    /// Whether the attempt has made the cluster a primary. It may have handed over since.
    pub const fn serves(&self) -> bool {
        matches!(self.phase, Phase::Settling | Phase::Finished)
    }
}

/// The newest hand-over. It stays when the cluster becomes a primary again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct HandOver {
    /// How often this cluster has handed over.
    pub count: u64,
    pub successor: Successor,
}

/// A standby, until it has been a primary once more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Successor {
    pub cluster_id: u64,
    pub hand_overs: u64,
}

/// A standby's request, with what it has copied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Claim {
    pub successor: Successor,
    /// How often the source has handed over, so that a late copy of the request has no effect.
    pub source_hand_overs: u64,
    pub revision: i64,
    /// Whether auth is on, and the auth revision.
    pub users: (bool, u64),
}

/// What a cluster is to a standby that wants to take over from it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Standing {
    Primary,
    /// It has handed over to that standby, which has not used this yet.
    HandedOver,
    /// It is a standby for another reason.
    Standby,
}

impl Successor {
    /// The cluster `cluster_id`, whose newest hand-over is `own`.
    pub fn of(cluster_id: u64, own: Option<HandOver>) -> Self {
        Self { cluster_id, hand_overs: HandOver::count_of(own) }
    }

    /// The standing of a source that follows `standby_of`, and has last handed over to `recorded`.
    pub fn standing(self, standby_of: Option<u64>, recorded: Option<Self>) -> Standing {
        match standby_of {
            None => Standing::Primary,
            Some(id) if id == self.cluster_id && recorded == Some(self) => Standing::HandedOver,
            Some(_) => Standing::Standby,
        }
    }
}

impl HandOver {
    pub fn count_of(newest: Option<Self>) -> u64 {
        newest.map_or(0, |hand_over| hand_over.count)
    }

    /// The record of a primary after `claim`; `None` if the claim is outdated.
    pub(crate) fn after(before: Option<Self>, claim: &Claim) -> Option<Self> {
        let count = Self::count_of(before);
        let after = Self { count: count.saturating_add(1), successor: claim.successor };
        (claim.source_hand_overs == count).then_some(after)
    }
}

impl Claim {
    /// Whether the standby can still copy everything from a source that has stopped changing. Only
    /// revisions can be copied then without a snapshot.
    pub(crate) fn can_catch_up(&self, compacted: i64, revision: i64, users: (bool, u64)) -> bool {
        (compacted..=revision).contains(&self.revision) && self.users == users
    }
}
