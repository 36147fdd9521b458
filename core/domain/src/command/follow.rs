//! The commands with which a standby cluster copies another cluster, its source. They contain
//! results rather than requests, because the source has already checked rights and leases.

use bytes::Bytes;

use super::auth::{PasswordHash, Permission};
use crate::role::{Change, Claim, Comparison, Stop};

/// A standby proposes all of these except `HandOver`, which its source proposes. Each command is
/// harmless if it is repeated or late.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Follow {
    Revision(SourceRevision),
    Compact {
        revision: i64,
    },
    Leases {
        /// Ids, each with its time to live in seconds.
        granted: Vec<(i64, i64)>,
        /// The leases that have ended at the source. A lease that still has keys is kept, because
        /// the revision that deletes its keys has not arrived yet.
        ended: Vec<i64>,
    },
    Users(Box<SourceUsers>),
    /// Records the result of comparing HashKV with the source.
    Compared(Comparison),
    /// Stops following permanently. It is rejected unless the standby is still at `revision`, at
    /// which the proposer found `reason`.
    Stop {
        revision: i64,
        reason: Stop,
    },
    /// One step of an attempt to make the standby writable in place of its source.
    TakeOver {
        attempt: u64,
        change: Change,
    },
    /// Turns a primary into a standby of the cluster that is taking over from it.
    HandOver(Claim),
}

/// One whole revision of the source. It is rejected unless it is the next one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceRevision {
    pub number: i64,
    pub changes: Vec<KeyChange>,
    /// The id and the TTL in seconds of each lease that the puts use and that the standby may lack.
    pub leases: Vec<(i64, i64)>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyChange {
    Put(SourcePut),
    Delete {
        key: Bytes,
    },
    /// All keys from `first` to `last`.
    DeleteRange {
        first: Bytes,
        last: Bytes,
    },
    /// The first `count` keys of a lease. It is the only change of its revision.
    DeleteLeased {
        lease: i64,
        count: i64,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourcePut {
    pub key: Bytes,
    /// `None`: the key keeps its value.
    pub value: Option<Bytes>,
    pub lease: i64,
    /// The key's create revision at the source. This field and `version` serve only to verify that
    /// the standby has the key's previous version.
    pub create: i64,
    pub version: i64,
}

/// How the source's users and roles differ from the standby's. `None` removes one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceUsers {
    /// The standby's count of auth changes when this difference was computed. The command is
    /// rejected if the count has changed since.
    pub after_changes: u64,
    pub is_enabled: bool,
    /// The source's auth revision, which is separate from the revision of the keys.
    pub revision: u64,
    pub users: Vec<(String, Option<SourceUser>)>,
    pub roles: Vec<(String, Option<Vec<Permission>>)>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceUser {
    pub password: Option<PasswordHash>,
    pub roles: Vec<String>,
}

impl KeyChange {
    /// The approximate size of the change in memory, in bytes.
    pub fn bytes(&self) -> usize {
        size_of::<Self>()
            + match self {
                Self::Put(put) => put.key.len() + put.value.as_ref().map_or(0, Bytes::len),
                Self::Delete { key } => key.len(),
                Self::DeleteRange { first, last } => first.len() + last.len(),
                Self::DeleteLeased { .. } => 0,
            }
    }

    pub const fn as_put(&self) -> Option<&SourcePut> {
        if let Self::Put(put) = self { Some(put) } else { None }
    }

    pub const fn may_delete_many(&self) -> bool {
        matches!(self, Self::DeleteRange { .. } | Self::DeleteLeased { .. })
    }
}

impl Follow {
    /// The changes of keys; none unless this is a revision.
    pub fn changes(&self) -> &[KeyChange] {
        if let Self::Revision(revision) = self { &revision.changes } else { &[] }
    }

    pub fn puts(&self) -> impl Iterator<Item = &SourcePut> {
        self.changes().iter().filter_map(KeyChange::as_put)
    }

    /// The number of keys, leases, users and roles that it names.
    pub(super) fn item_count(&self) -> usize {
        match self {
            Self::Revision(revision) => revision.changes.len(),
            Self::Leases { granted, ended } => granted.len() + ended.len(),
            Self::Users(source) => source.users.len() + source.roles.len(),
            Self::TakeOver { change: Change::Finish { leases, .. }, .. } => leases.len(),
            Self::Compact { .. }
            | Self::Compared(_)
            | Self::Stop { .. }
            | Self::HandOver(_)
            | Self::TakeOver { .. } => 0,
        }
    }

    /// The approximate size in memory of the command's keys, leases, users and roles, in bytes.
    pub fn bytes(&self) -> usize {
        /// The estimated size of a user, a role, or a permission without its keys.
        const ITEM_BYTES: usize = 128;
        match self {
            Self::Revision(revision) => revision.changes.iter().map(KeyChange::bytes).sum(),
            Self::Leases { .. } | Self::TakeOver { .. } => {
                self.item_count() * size_of::<(i64, i64)>()
            }
            Self::Users(source) => {
                let permissions =
                    source.roles.iter().filter_map(|(_, role)| role.as_ref()).flatten();
                let keys = |it: &Permission| it.range.start().len() + it.range.wire_end().len();
                permissions.map(|it| ITEM_BYTES + keys(it)).sum::<usize>()
                    + self.item_count() * ITEM_BYTES
            }
            Self::Compact { .. } | Self::Compared(_) | Self::Stop { .. } | Self::HandOver(_) => 0,
        }
    }
}
