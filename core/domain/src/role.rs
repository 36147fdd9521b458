//! The role of a cluster as replicated state. `standby/` contains the rules that change it.
//!
//! A *standby* is a read-only copy that follows another cluster, its *source*. In a *take-over*,
//! the standby fences the source, so that it accepts no more writes, and becomes the primary.
//!
//! If the source is metastore, its part in a take-over is the *hand-over*: one log entry makes it a
//! standby of its successor, and records that successor. The record includes how often the
//! successor has itself handed over, so it permits exactly one take-over. Two clusters that are
//! each other's standby can therefore never both conclude that they may accept writes.

use crate::Rejection;

/// The replicated state of a standby. A cluster without this state is a primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Standby {
    pub source_cluster_id: u64,
    /// The revision to which the source has jumped, if it was restored with etcdutl's
    /// `--bump-revision`. It is an input of HashKV, the checksum that is compared with the source.
    pub source_bump: Option<i64>,
    /// Why the standby has stopped following. It cannot resume, and must be copied again.
    pub stopped: Option<Stop>,
    pub comparison: Option<Comparison>,
}

impl Standby {
    pub const fn of(source_cluster_id: u64) -> Self {
        Self { source_cluster_id, source_bump: None, stopped: None, comparison: None }
    }
}

/// Why the source's next revision can never be applied. The numbers are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stop {
    /// The source has compacted that revision.
    Compacted = 1,
    /// The source's history is not the one that was copied.
    Diverged = 2,
}

impl Stop {
    pub fn from_number(number: u32) -> Option<Self> {
        [Self::Compacted, Self::Diverged].into_iter().find(|stop| *stop as u32 == number)
    }
}

/// The last comparison of HashKV with the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Comparison {
    pub revision: i64,
    pub is_equal: bool,
}

/// The newest attempt to take over. The record is kept after the attempt has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TakeOver {
    /// Counts from 1, so that a late change of an earlier attempt is rejected.
    pub attempt: u64,
    pub phase: Phase,
    pub source_kind: SourceKind,
    pub source_cluster_id: u64,
    /// A copy of [`Standby::source_bump`]. It remains an input of HashKV after the take-over,
    /// because the hash of a revision must not change.
    pub source_bump: Option<i64>,
    /// The source's last revision; 0 until this cluster accepts writes.
    pub revision: i64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SourceKind {
    /// The standby fences etcd by taking its quorum away.
    Etcd,
    /// The standby asks metastore to hand over.
    Metastore,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// The cluster is still a standby. Writes wait while its leader fences the source.
    Fencing,
    /// The attempt was abandoned, and the cluster is an ordinary standby again.
    Undone(Cause),
    /// The cluster accepts writes. The source may still renew leases, so none expires here, and its
    /// last changes of users are still to be copied.
    Settling,
    Finished,
}

/// Why an attempt is undone. The numbers are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Cause {
    /// The source lacks the alarm CORRUPT, with which the standby stops etcd's writes. Either
    /// someone has cleared it, or the attempt was interrupted before it was raised.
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
    /// The source is metastore, and has not handed over: it refused, did not do so in time, or was
    /// never asked.
    NotHandedOver = 7,
    /// The source has handed over, and its next revision can never be applied.
    Stranded = 8,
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

/// A transition between the phases of an attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    Begin(SourceKind),
    Undo(Cause),
    /// Makes the cluster accept writes. It is rejected unless the standby is at `revision`.
    Serve {
        revision: i64,
    },
    Finish {
        /// Pairs of lease id and TTL from the source's last snapshot. They can only extend a lease.
        leases: Vec<(i64, i64)>,
        /// The source was not seen to step down, so it may still renew leases.
        may_renew: bool,
    },
}

impl TakeOver {
    /// Returns the record that results if `change` is applied to the attempt number `attempt`.
    /// `before`, `standby` and `own_revision` are this cluster's current state. A change that does
    /// not fit the current attempt and phase is rejected.
    pub(crate) fn after_change(
        before: Option<Self>,
        standby: Option<Standby>,
        own_revision: i64,
        attempt: u64,
        change: &Change,
    ) -> Result<Self, Rejection> {
        let following = standby.filter(|standby| standby.stopped.is_none());
        let this_attempt_in = |phase| match before {
            Some(record) if record.attempt == attempt && record.phase == phase => Ok(record),
            Some(_) | None => Err(Rejection::OutOfOrder),
        };
        match *change {
            Change::Begin(source_kind) => {
                let is_idle = before.is_none_or(|record| record.has_ended());
                let is_next = attempt == Self::next_attempt(before);
                if !is_idle || !is_next {
                    return Err(Rejection::OutOfOrder);
                }
                let standby = following.ok_or(Rejection::OutOfOrder)?;
                Ok(Self {
                    attempt,
                    phase: Phase::Fencing,
                    source_kind,
                    source_cluster_id: standby.source_cluster_id,
                    source_bump: standby.source_bump,
                    revision: 0,
                })
            }
            Change::Undo(cause) => {
                let record = this_attempt_in(Phase::Fencing)?;
                Ok(Self { phase: Phase::Undone(cause), ..record })
            }
            Change::Serve { revision: source_revision } => {
                if following.is_none() || source_revision != own_revision {
                    return Err(Rejection::OutOfOrder);
                }
                let record = this_attempt_in(Phase::Fencing)?;
                Ok(Self { phase: Phase::Settling, revision: own_revision, ..record })
            }
            Change::Finish { .. } => {
                let record = this_attempt_in(Phase::Settling)?;
                Ok(Self { phase: Phase::Finished, ..record })
            }
        }
    }

    pub fn next_attempt(before: Option<Self>) -> u64 {
        before.map_or(0, |newest| newest.attempt).saturating_add(1)
    }

    pub const fn has_ended(&self) -> bool {
        matches!(self.phase, Phase::Undone(_) | Phase::Finished)
    }

    /// Whether the attempt has made the cluster a primary. It may have handed over since.
    pub const fn has_succeeded(&self) -> bool {
        matches!(self.phase, Phase::Settling | Phase::Finished)
    }
}

/// The newest hand-over. The record is kept when the cluster becomes a primary again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct HandOver {
    /// How often this cluster has handed over.
    pub count: u64,
    pub successor: Successor,
}

impl HandOver {
    pub fn count_of(newest: Option<Self>) -> u64 {
        newest.map_or(0, |hand_over| hand_over.count)
    }

    /// Returns the record that a source stores when it grants `claim`. Returns `None` if the claim
    /// is outdated, because it states another number of hand-overs than the source has made.
    pub(crate) fn after_claim(before: Option<Self>, claim: &Claim) -> Option<Self> {
        let count = Self::count_of(before);
        let after = Self { count: count.saturating_add(1), successor: claim.successor };
        (claim.source_hand_overs == count).then_some(after)
    }
}

/// Identifies the standby to which a source hands over. The identity expires when that cluster
/// itself hands over, because its count `hand_overs` then rises.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Successor {
    pub cluster_id: u64,
    pub hand_overs: u64,
}

/// The role of a source, as seen by a standby that wants to take over from it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Standing {
    Primary,
    /// The source has handed over to this standby, and that permission is still valid.
    HandedOver,
    /// The source is a standby for another reason.
    Standby,
}

impl Successor {
    /// The current identity of the standby `cluster_id`. `own_hand_over` is the newest hand-over
    /// that this standby has itself made, when it was a primary.
    pub fn of(cluster_id: u64, own_hand_over: Option<HandOver>) -> Self {
        Self { cluster_id, hand_overs: HandOver::count_of(own_hand_over) }
    }

    /// The standing of a source toward this successor. `standby_of` is the id of the cluster that
    /// the source follows, and `recorded` is the successor in its newest hand-over.
    pub fn standing(self, standby_of: Option<u64>, recorded: Option<Self>) -> Standing {
        match standby_of {
            None => Standing::Primary,
            Some(id) if id == self.cluster_id && recorded == Some(self) => Standing::HandedOver,
            Some(_) => Standing::Standby,
        }
    }
}

/// A standby's request for a hand-over. It states what the standby has copied so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Claim {
    pub successor: Successor,
    /// How often the source has handed over, so that a late copy of the request has no effect.
    pub source_hand_overs: u64,
    /// The last revision that the standby has applied.
    pub revision: i64,
    /// The version of the standby's copy of the users and roles.
    pub auth_version: AuthVersion,
}

impl Claim {
    /// Whether the standby can catch up with a source in the given state without a snapshot. The
    /// source must still retain all missing revisions, and the users must already be equal.
    pub(crate) fn can_catch_up(
        &self,
        compacted: i64,
        revision: i64,
        auth_version: AuthVersion,
    ) -> bool {
        (compacted..=revision).contains(&self.revision) && self.auth_version == auth_version
    }
}

/// Identifies a state of the users and roles. If a standby cluster and the cluster that it copies
/// have equal versions, they have the same users.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Hash)]
pub struct AuthVersion {
    pub is_enabled: bool,
    /// etcd's auth revision, which AuthEnable does not increment.
    pub revision: u64,
}
