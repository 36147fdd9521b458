//! Converts commands to the messages of `proto/metastore/raft/v1/command.proto`, which the raft log
//! stores, and back. A conversion from a message returns `None` if the message contains an unknown
//! or invalid value.
//!
//! The enums `AlarmKind`, `AlarmCause`, `SortTarget` and `Relation` are stored as their
//! discriminants, so the numbers that are matched here must equal those discriminants.

use metastore_domain::KeyRange;
use metastore_domain::alarm::{AlarmCause, AlarmKind};
use metastore_domain::cluster::member::Member;
use metastore_domain::cluster::membership::MemberChange;
use metastore_domain::command::{
    Command, Compare, DeleteRange, Operand, Operation, Put, Range, Relation, Sort, SortTarget,
    TXN_DEPTH_MAX, TokenChange, Txn,
};
use metastore_messages::replicated as wire;

use super::{auth_commands as auth, follow_commands as follow};

// The values of `Alarm.action`. They are stored in the log, so they never change.
const RAISE_ALARM: u32 = 0;
const CLEAR_ALARM: u32 = 1;

// The values of `ChangeMember.kind`, which are stored too.
const ADD_MEMBER: u32 = 1;
const PROMOTE_MEMBER: u32 = 2;
const REMOVE_MEMBER: u32 = 3;
const UPDATE_MEMBER: u32 = 4;
/// Binds a member that has not started to a data directory.
const TAKE_MEMBER: u32 = 5;

// The values of `Range.sort_order`, which are stored too.
const UNSORTED: u32 = 0;
const ASCENDING: u32 = 1;
const DESCENDING: u32 = 2;

pub(super) fn to_wire(command: &Command) -> wire::envelope::Command {
    use wire::envelope::Command as Wire;
    match command {
        Command::Put(put) => Wire::Put(put_to_wire(put)),
        Command::DeleteRange(delete) => Wire::DeleteRange(delete_to_wire(delete)),
        Command::Txn(txn) => Wire::Txn(txn_to_wire(txn)),
        Command::Compact { revision } => Wire::Compact(wire::Compact { revision: *revision }),
        Command::LeaseGrant { id, ttl } => {
            Wire::LeaseGrant(wire::LeaseGrant { id: *id, ttl: *ttl })
        }
        Command::LeaseRevoke { id, limit } => {
            Wire::LeaseRevoke(wire::LeaseRevoke { id: *id, limit: *limit })
        }
        Command::LeaseCheckpoint(leases) => {
            let lease = |(id, left): &(i64, i64)| wire::LeaseLeft { id: *id, left: *left };
            let leases = leases.iter().map(lease).collect();
            Wire::LeaseCheckpoint(wire::LeaseCheckpoint { leases })
        }
        Command::RaiseAlarm { member, kind, cause } => Wire::Alarm(wire::Alarm {
            action: RAISE_ALARM,
            member: *member,
            kind: *kind as u32,
            cause: *cause as u32,
        }),
        Command::ClearAlarm { member, kind, cause } => Wire::Alarm(wire::Alarm {
            action: CLEAR_ALARM,
            member: *member,
            kind: *kind as u32,
            cause: *cause as u32,
        }),
        Command::ChangeMember(change) => Wire::ChangeMember(member_change_to_wire(change)),
        Command::Auth(change) => Wire::ChangeAuth(auth::change_to_wire(change)),
        Command::Tokens(change) => auth::tokens_to_wire(change),
        Command::Follow(it) => Wire::Follow(follow::to_wire(it)),
        Command::PublishMember { id, name, client_urls } => {
            Wire::PublishMember(wire::PublishMember {
                id: *id,
                name: name.clone(),
                client_urls: client_urls.clone(),
            })
        }
    }
}

pub(super) fn from_wire(command: wire::envelope::Command) -> Option<Command> {
    use wire::envelope::Command as Wire;
    Some(match command {
        Wire::ChangeMember(it) => Command::ChangeMember(member_change_from_wire(it)?),
        Wire::Put(put) => Command::Put(put_from_wire(put)),
        Wire::DeleteRange(delete) => Command::DeleteRange(delete_from_wire(delete)),
        Wire::Txn(txn) => Command::Txn(txn_from_wire(txn, TXN_DEPTH_MAX)?),
        Wire::Compact(compact) => Command::Compact { revision: compact.revision },
        Wire::LeaseGrant(grant) => Command::LeaseGrant { id: grant.id, ttl: grant.ttl },
        Wire::LeaseRevoke(revoke) => Command::LeaseRevoke { id: revoke.id, limit: revoke.limit },
        Wire::LeaseCheckpoint(checkpoint) => {
            Command::LeaseCheckpoint(checkpoint.leases.iter().map(|it| (it.id, it.left)).collect())
        }
        Wire::Alarm(alarm) => alarm_from_wire(&alarm)?,
        Wire::ChangeAuth(it) => Command::Auth(auth::change_from_wire(it)?),
        Wire::Follow(it) => Command::Follow(follow::from_wire(it)?),
        Wire::IssueToken(it) => Command::Tokens(auth::issue_from_wire(it)?),
        Wire::RenewTokens(it) => Command::Tokens(auth::renewal_from_wire(&it)?),
        Wire::AgeTokens(wire::AgeTokens { elapsed_ms, keep_ms }) => {
            Command::Tokens(TokenChange::Tick { elapsed_ms, keep_ms })
        }
        Wire::PublishMember(it) => {
            Command::PublishMember { id: it.id, name: it.name, client_urls: it.client_urls }
        }
    })
}

/// The message's field `volume` contains the member's incarnation, which is the random number that
/// identifies its data directory.
fn member_change_to_wire(change: &MemberChange) -> wire::ChangeMember {
    let message = |kind, id| wire::ChangeMember { kind, id, ..wire::ChangeMember::default() };
    match change {
        MemberChange::Add(member) => wire::ChangeMember {
            peer_urls: member.peer_urls.clone(),
            is_learner: member.is_learner,
            is_joining: member.is_joining,
            volume: member.incarnation,
            ..message(ADD_MEMBER, member.id)
        },
        MemberChange::Promote { id } => message(PROMOTE_MEMBER, *id),
        MemberChange::Remove { id } => message(REMOVE_MEMBER, *id),
        MemberChange::Update { id, peer_urls } => {
            wire::ChangeMember { peer_urls: peer_urls.clone(), ..message(UPDATE_MEMBER, *id) }
        }
        MemberChange::Take { id, incarnation } => {
            wire::ChangeMember { volume: *incarnation, ..message(TAKE_MEMBER, *id) }
        }
    }
}

fn member_change_from_wire(change: wire::ChangeMember) -> Option<MemberChange> {
    let wire::ChangeMember { kind, id, peer_urls, is_learner, is_joining, volume: incarnation } =
        change;
    Some(match kind {
        ADD_MEMBER => MemberChange::Add(Member {
            id,
            peer_urls,
            is_learner,
            is_joining,
            incarnation,
            ..Member::default()
        }),
        PROMOTE_MEMBER => MemberChange::Promote { id },
        REMOVE_MEMBER => MemberChange::Remove { id },
        UPDATE_MEMBER => MemberChange::Update { id, peer_urls },
        TAKE_MEMBER => MemberChange::Take { id, incarnation },
        _ => return None,
    })
}

fn alarm_from_wire(alarm: &wire::Alarm) -> Option<Command> {
    let kind = match alarm.kind {
        1 => AlarmKind::NoSpace,
        2 => AlarmKind::Corrupt,
        _ => return None,
    };
    let cause = match alarm.cause {
        1 => AlarmCause::Quota,
        2 => AlarmCause::Disk,
        3 => AlarmCause::Operator,
        4 => AlarmCause::Comparison,
        _ => return None,
    };
    match alarm.action {
        RAISE_ALARM => Some(Command::RaiseAlarm { member: alarm.member, kind, cause }),
        CLEAR_ALARM => Some(Command::ClearAlarm { member: alarm.member, kind, cause }),
        _ => None,
    }
}

fn put_to_wire(put: &Put) -> wire::Put {
    wire::Put {
        key: put.key.clone(),
        value: put.value.clone(),
        lease: put.lease,
        prev_kv: put.prev_kv,
        ignore_value: put.ignore_value,
        ignore_lease: put.ignore_lease,
    }
}

fn put_from_wire(put: wire::Put) -> Put {
    Put {
        key: put.key,
        value: put.value,
        lease: put.lease,
        prev_kv: put.prev_kv,
        ignore_value: put.ignore_value,
        ignore_lease: put.ignore_lease,
    }
}

fn delete_to_wire(delete: &DeleteRange) -> wire::DeleteRange {
    wire::DeleteRange {
        key: delete.range.start().clone(),
        range_end: delete.range.wire_end(),
        prev_kv: delete.prev_kv,
    }
}

fn delete_from_wire(delete: wire::DeleteRange) -> DeleteRange {
    DeleteRange {
        range: KeyRange::from_wire(delete.key, delete.range_end),
        prev_kv: delete.prev_kv,
    }
}

fn txn_to_wire(txn: &Txn) -> wire::Txn {
    wire::Txn {
        compare: txn.compare.iter().map(compare_to_wire).collect(),
        success: txn.success.iter().map(operation_to_wire).collect(),
        failure: txn.failure.iter().map(operation_to_wire).collect(),
    }
}

/// `depth` is the number of nesting levels that are still allowed, including this transaction.
fn txn_from_wire(txn: wire::Txn, depth: usize) -> Option<Txn> {
    let depth = depth.checked_sub(1)?;
    let branch = |operations: Vec<wire::Operation>| {
        operations.into_iter().map(|it| operation_from_wire(it, depth)).collect::<Option<Vec<_>>>()
    };
    Some(Txn {
        compare: txn.compare.into_iter().map(compare_from_wire).collect::<Option<Vec<_>>>()?,
        success: branch(txn.success)?,
        failure: branch(txn.failure)?,
    })
}

fn operation_to_wire(operation: &Operation) -> wire::Operation {
    use wire::operation::Operation as Wire;
    let operation = match operation {
        Operation::Range(range) => Wire::Range(range_to_wire(range)),
        Operation::Put(put) => Wire::Put(put_to_wire(put)),
        Operation::DeleteRange(delete) => Wire::DeleteRange(delete_to_wire(delete)),
        Operation::Txn(txn) => Wire::Txn(txn_to_wire(txn)),
    };
    wire::Operation { operation: Some(operation) }
}

fn operation_from_wire(operation: wire::Operation, depth: usize) -> Option<Operation> {
    use wire::operation::Operation as Wire;
    Some(match operation.operation? {
        Wire::Range(range) => Operation::Range(range_from_wire(range)?),
        Wire::Put(put) => Operation::Put(put_from_wire(put)),
        Wire::DeleteRange(delete) => Operation::DeleteRange(delete_from_wire(delete)),
        Wire::Txn(txn) => Operation::Txn(txn_from_wire(txn, depth)?),
    })
}

fn range_to_wire(range: &Range) -> wire::Range {
    let sort_order = match range.sort {
        None => UNSORTED,
        Some(Sort { descending: false, .. }) => ASCENDING,
        Some(Sort { descending: true, .. }) => DESCENDING,
    };
    let sort_target = range.sort.as_ref().map_or(SortTarget::Key, |sort| sort.target) as u32;
    wire::Range {
        key: range.range.start().clone(),
        range_end: range.range.wire_end(),
        limit: range.limit,
        revision: range.revision,
        sort_order,
        sort_target,
        keys_only: range.keys_only,
        count_only: range.count_only,
        min_mod_revision: range.min_modified,
        max_mod_revision: range.max_modified,
        min_create_revision: range.min_create,
        max_create_revision: range.max_create,
    }
}

fn range_from_wire(range: wire::Range) -> Option<Range> {
    let target = match range.sort_target {
        0 => SortTarget::Key,
        1 => SortTarget::Version,
        2 => SortTarget::Create,
        3 => SortTarget::Modified,
        4 => SortTarget::Value,
        _ => return None,
    };
    let sort = match range.sort_order {
        UNSORTED => None,
        ASCENDING => Some(Sort { target, descending: false }),
        DESCENDING => Some(Sort { target, descending: true }),
        _ => return None,
    };
    Some(Range {
        range: KeyRange::from_wire(range.key, range.range_end),
        limit: range.limit,
        revision: range.revision,
        sort,
        keys_only: range.keys_only,
        count_only: range.count_only,
        min_modified: range.min_mod_revision,
        max_modified: range.max_mod_revision,
        min_create: range.min_create_revision,
        max_create: range.max_create_revision,
    })
}

fn compare_to_wire(compare: &Compare) -> wire::Compare {
    use wire::compare::Operand as Wire;
    wire::Compare {
        key: compare.range.start().clone(),
        range_end: compare.range.wire_end(),
        result: compare.relation as u32,
        operand: match &compare.operand {
            Operand::Version(version) => Some(Wire::Version(*version)),
            Operand::Create(revision) => Some(Wire::CreateRevision(*revision)),
            Operand::Modified(revision) => Some(Wire::ModRevision(*revision)),
            Operand::Value(value) => Some(Wire::Value(value.clone())),
            Operand::Lease(lease) => Some(Wire::Lease(*lease)),
            Operand::Unknown => None,
        },
    }
}

fn compare_from_wire(compare: wire::Compare) -> Option<Compare> {
    use wire::compare::Operand as Wire;
    Some(Compare {
        range: KeyRange::from_wire(compare.key, compare.range_end),
        relation: match compare.result {
            0 => Relation::Equal,
            1 => Relation::Greater,
            2 => Relation::Less,
            3 => Relation::NotEqual,
            4 => Relation::Any,
            _ => return None,
        },
        operand: match compare.operand {
            Some(Wire::Version(version)) => Operand::Version(version),
            Some(Wire::CreateRevision(revision)) => Operand::Create(revision),
            Some(Wire::ModRevision(revision)) => Operand::Modified(revision),
            Some(Wire::Value(value)) => Operand::Value(value),
            Some(Wire::Lease(lease)) => Operand::Lease(lease),
            None => Operand::Unknown,
        },
    })
}
