//! The replicated commands and the operations on keys, with their properties.

use bytes::Bytes;

use super::auth::{AuthChange, TokenChange};
use super::follow::Follow;
use crate::KeyRange;
use crate::alarm::{AlarmCause, AlarmKind};
use crate::cluster::membership::MemberChange;

/// How deep transactions may nest. The protobuf decoder that reads the raft log accepts more than
/// this, so every accepted transaction can be read back.
pub const TXN_DEPTH_MAX: usize = 40;

/// A serving thread evaluates this many conditions on single keys itself. More go to a pool.
const FEW_COMPARES: usize = 8;

/// A change that a client or a member proposes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    Put(Put),
    DeleteRange(DeleteRange),
    Txn(Txn),
    Compact {
        revision: i64,
    },
    LeaseGrant {
        id: i64,
        ttl: i64,
    },
    /// Ends a lease and deletes its keys: at most `limit` of them, or all if `limit` is 0. If keys
    /// remain, so does the lease, but no new keys can be attached to it.
    LeaseRevoke {
        id: i64,
        limit: i64,
    },
    /// Pairs of a lease id and its remaining seconds. The value 0 means that the lease was renewed
    /// and has its full TTL.
    LeaseCheckpoint(Vec<(i64, i64)>),
    RaiseAlarm {
        member: u64,
        kind: AlarmKind,
        cause: AlarmCause,
    },
    ClearAlarm {
        member: u64,
        kind: AlarmKind,
        cause: AlarmCause,
    },
    PublishMember {
        id: u64,
        name: String,
        client_urls: Vec<String>,
    },
    ChangeMember(MemberChange),
    Auth(AuthChange),
    Tokens(TokenChange),
    /// A change that a standby cluster copies from its source, or a change between those two roles.
    Follow(Follow),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Put {
    pub key: Bytes,
    pub value: Bytes,
    pub lease: i64,
    pub prev_kv: bool,
    pub ignore_value: bool,
    pub ignore_lease: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeleteRange {
    pub range: KeyRange,
    pub prev_kv: bool,
}

/// A transaction: the compares choose one of two branches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Txn {
    pub compare: Vec<Compare>,
    pub success: Vec<Operation>,
    pub failure: Vec<Operation>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Operation {
    Range(Range),
    Put(Put),
    DeleteRange(DeleteRange),
    Txn(Txn),
}

/// A read of a range, with every option of etcd's `RangeRequest`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Range {
    pub range: KeyRange,
    /// 0 or less: no limit.
    pub limit: i64,
    /// 0: the newest.
    pub revision: i64,
    pub sort: Option<Sort>,
    pub keys_only: bool,
    pub count_only: bool,
    /// This field and the next three are inclusive bounds on revisions. The value 0 means no bound.
    pub min_modified: i64,
    pub max_modified: i64,
    pub min_create: i64,
    pub max_create: i64,
}

/// An order other than the natural one, ascending by key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sort {
    pub target: SortTarget,
    pub descending: bool,
}

/// The numbers are etcd's `SortTarget`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SortTarget {
    Key = 0,
    Version = 1,
    Create = 2,
    Modified = 3,
    Value = 4,
}

/// One condition on a key, or on every key of a range.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Compare {
    pub range: KeyRange,
    pub relation: Relation,
    pub operand: Operand,
}

/// The numbers are etcd's `CompareResult`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Relation {
    Equal = 0,
    Greater = 1,
    Less = 2,
    NotEqual = 3,
    /// A number that etcd does not know. The condition always holds.
    Any = 4,
}

/// The field that is compared, and the value that it is compared with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Operand {
    Version(i64),
    Create(i64),
    Modified(i64),
    Value(Bytes),
    Lease(i64),
    /// A target that etcd does not know. Every key counts as equal.
    Unknown,
}

impl Range {
    /// All of `range` at the newest revision.
    pub fn of(range: KeyRange) -> Self {
        Self {
            range,
            limit: 0,
            revision: 0,
            sort: None,
            keys_only: false,
            count_only: false,
            min_modified: 0,
            max_modified: 0,
            min_create: 0,
            max_create: 0,
        }
    }

    pub fn is_filtered(&self) -> bool {
        [self.min_modified, self.max_modified, self.min_create, self.max_create]
            .iter()
            .any(|bound| *bound != 0)
    }
}

impl Command {
    /// The `limit` of a [`Self::LeaseRevoke`] that deletes all keys of the lease at once.
    pub const ALL_KEYS: i64 = 0;

    /// A command without effect that every release can apply.
    pub const NO_OP: Self = Self::LeaseCheckpoint(Vec::new());

    pub fn is_no_op(&self) -> bool {
        matches!(self, Self::LeaseCheckpoint(leases) if leases.is_empty())
    }

    /// Whether the command may change a row of the members.
    pub fn concerns_members(&self) -> bool {
        matches!(self, Self::PublishMember { .. } | Self::ChangeMember(_))
    }

    /// Whether the command makes the store grow. Such a command is refused while NOSPACE is raised.
    pub fn grows(&self) -> bool {
        match self {
            Self::Put(_) | Self::LeaseGrant { .. } => true,
            Self::Txn(txn) => txn.has_put(),
            Self::Follow(follow) => follow.puts().next().is_some(),
            Self::DeleteRange(_)
            | Self::Compact { .. }
            | Self::LeaseRevoke { .. }
            | Self::LeaseCheckpoint(_)
            | Self::RaiseAlarm { .. }
            | Self::ClearAlarm { .. }
            | Self::PublishMember { .. }
            | Self::ChangeMember(_)
            | Self::Auth(_)
            | Self::Tokens(_) => false,
        }
    }

    /// Visits the puts that a client has requested, in all branches of a transaction. Puts that a
    /// standby copies from its source are not visited.
    pub fn visit_puts(&self, visit: &mut impl FnMut(&Put)) {
        if let Self::Put(put) = self {
            visit(put);
        } else if let Self::Txn(txn) = self {
            txn.visit_puts(visit);
        }
    }

    /// Whether the command may delete keys.
    pub fn removes(&self) -> bool {
        match self {
            Self::DeleteRange(_) | Self::LeaseRevoke { .. } => true,
            // Every change that is not a put is a delete.
            Self::Follow(follow) => follow.puts().count() < follow.changes().len(),
            Self::Txn(txn) => txn.any(&|operation| matches!(operation, Operation::DeleteRange(_))),
            Self::Put(_)
            | Self::Compact { .. }
            | Self::LeaseGrant { .. }
            | Self::LeaseCheckpoint(_)
            | Self::RaiseAlarm { .. }
            | Self::ClearAlarm { .. }
            | Self::PublishMember { .. }
            | Self::ChangeMember(_)
            | Self::Auth(_)
            | Self::Tokens(_) => false,
        }
    }

    /// Whether a standby refuses the command, because it changes what is copied from the source.
    pub fn needs_primary(&self) -> bool {
        match self {
            Self::Put(_)
            | Self::DeleteRange(_)
            | Self::Txn(_)
            | Self::Compact { .. }
            | Self::LeaseGrant { .. }
            | Self::LeaseRevoke { .. }
            | Self::Auth(_) => true,
            Self::LeaseCheckpoint(_) => !self.is_no_op(),
            Self::RaiseAlarm { .. }
            | Self::ClearAlarm { .. }
            | Self::PublishMember { .. }
            | Self::ChangeMember(_)
            | Self::Tokens(_)
            | Self::Follow(_) => false,
        }
    }
}

impl Compare {
    /// Whether the condition has the same result for every live key, so that reading one key
    /// decides it. For example, that is so if a revision or a version is compared with a number
    /// below 1, because those fields are at least 1 in a live key.
    pub fn has_same_result_for_all_keys(&self) -> bool {
        let is_decided_by_operand = match self.operand {
            Operand::Version(number) | Operand::Create(number) | Operand::Modified(number) => {
                number < 1
            }
            Operand::Value(_) | Operand::Lease(_) => false,
            Operand::Unknown => true,
        };
        is_decided_by_operand || self.relation == Relation::Any
    }

    /// Whether the condition may read many keys, or a large value.
    pub fn may_be_long(&self) -> bool {
        let is_about_value = matches!(self.operand, Operand::Value(_));
        !self.has_same_result_for_all_keys() && (is_about_value || self.range.as_single().is_none())
    }
}

impl Operation {
    pub(crate) fn visit_puts(&self, visit: &mut impl FnMut(&Put)) {
        match self {
            Self::Put(put) => visit(put),
            Self::Txn(nested) => nested.visit_puts(visit),
            Self::Range(_) | Self::DeleteRange(_) => {}
        }
    }
}

impl Txn {
    pub fn has_put(&self) -> bool {
        self.any(&|operation| matches!(operation, Operation::Put(_)))
    }

    /// Whether there are at most 8 conditions, each on a single key.
    pub fn compares_few_keys(&self) -> bool {
        let mut count = 0;
        let mut are_single = true;
        self.visit_compares(&mut |compare| {
            count += 1;
            are_single &= compare.range.as_single().is_some();
        });
        are_single && count <= FEW_COMPARES
    }

    /// Visits all compares, nested ones included.
    pub fn visit_compares(&self, visit: &mut dyn FnMut(&Compare)) {
        self.compare.iter().for_each(&mut *visit);
        self.visit_operations(&mut |operation| {
            if let Operation::Txn(nested) = operation {
                nested.compare.iter().for_each(&mut *visit);
            }
        });
    }

    fn visit_puts(&self, visit: &mut impl FnMut(&Put)) {
        self.visit_operations(&mut |operation| {
            if let Operation::Put(put) = operation {
                visit(put);
            }
        });
    }

    /// Visits the operations of both branches. Those of a nested transaction follow it.
    pub(super) fn visit_operations(&self, visit: &mut impl FnMut(&Operation)) {
        for operation in self.success.iter().chain(&self.failure) {
            visit(operation);
            if let Operation::Txn(nested) = operation {
                nested.visit_operations(visit);
            }
        }
    }

    /// Whether `test` holds for an operation of either branch, nested ones included.
    pub fn any(&self, test: &dyn Fn(&Operation) -> bool) -> bool {
        self.success.iter().chain(&self.failure).any(|operation| {
            test(operation) || matches!(operation, Operation::Txn(nested) if nested.any(test))
        })
    }
}
