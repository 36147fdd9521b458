//! Converts etcd's request messages to commands, and alarms to and from their wire form. Nothing is
//! validated here; `check.rs` does that. The file also defines the protobuf tags of the response
//! fields that contain key-value pairs.

use bytes::Bytes;
use metastore_domain::KeyRange;
use metastore_domain::alarm::{Alarm, AlarmKind};
use metastore_domain::command::{
    Compare, DeleteRange, Operand, Operation, Put, Range, Relation, Sort, SortTarget, Txn,
};
use metastore_domain::kv::key::detached;
use metastore_messages::etcdserverpb as pb;
use pb::range_request::{SortOrder, SortTarget as WireTarget};
use pb::request_op::Request;

/// The protobuf tag of field 2 of `RangeResponse`. A tag is the field number shifted left by three
/// bits, plus the wire type, which is 2 for a message.
pub const RANGE_KVS_TAG: u8 = (2 << 3) | 2;
/// Field 2 of `PutResponse`, a message.
pub const REPLACED_KV_TAG: u8 = (2 << 3) | 2;
/// Field 3 of `DeleteRangeResponse`, a message.
pub const DELETED_KVS_TAG: u8 = (3 << 3) | 2;

pub fn range(request: pb::RangeRequest) -> Range {
    let target = match request.sort_target() {
        WireTarget::Key => SortTarget::Key,
        WireTarget::Version => SortTarget::Version,
        WireTarget::Create => SortTarget::Create,
        WireTarget::Mod => SortTarget::Modified,
        WireTarget::Value => SortTarget::Value,
    };
    let sort = match request.sort_order() {
        SortOrder::None if target == SortTarget::Key => None,
        // Any other sort target without an order means ascending.
        SortOrder::None | SortOrder::Ascend => Some(Sort { target, descending: false }),
        SortOrder::Descend => Some(Sort { target, descending: true }),
    };
    Range {
        range: KeyRange::from_wire(request.key, request.range_end),
        limit: request.limit,
        revision: request.revision,
        sort,
        keys_only: request.keys_only,
        count_only: request.count_only,
        min_modified: request.min_mod_revision,
        max_modified: request.max_mod_revision,
        min_create: request.min_create_revision,
        max_create: request.max_create_revision,
    }
}

pub fn put(request: pb::PutRequest) -> Put {
    Put {
        key: request.key,
        value: request.value,
        lease: request.lease,
        prev_kv: request.prev_kv,
        ignore_value: request.ignore_value,
        ignore_lease: request.ignore_lease,
    }
}

pub fn delete(request: pb::DeleteRangeRequest) -> DeleteRange {
    DeleteRange {
        range: KeyRange::from_wire(request.key, request.range_end),
        prev_kv: request.prev_kv,
    }
}

pub fn txn(request: pb::TxnRequest) -> Txn {
    let branch = |operations: Vec<pb::RequestOp>| {
        operations.into_iter().filter_map(|it| it.request.map(operation)).collect()
    };
    Txn {
        compare: request.compare.into_iter().map(compare).collect(),
        success: branch(request.success),
        failure: branch(request.failure),
    }
}

/// The keys of a watcher. An empty key means the first possible key. The keys are copied: a
/// reference would keep the whole request in memory as long as the watcher lives.
pub fn watch_range(request: &pb::WatchCreateRequest) -> KeyRange {
    let key =
        if request.key.is_empty() { Bytes::from_static(b"\0") } else { detached(&request.key) };
    KeyRange::from_wire(key, detached(&request.range_end))
}

fn operation(request: Request) -> Operation {
    match request {
        Request::RequestRange(request) => Operation::Range(range(request)),
        Request::RequestPut(request) => Operation::Put(put(request)),
        Request::RequestDeleteRange(request) => Operation::DeleteRange(delete(request)),
        Request::RequestTxn(request) => Operation::Txn(txn(request)),
    }
}

fn compare(compare: pb::Compare) -> Compare {
    use pb::compare::{CompareResult, CompareTarget, TargetUnion};
    let relation = match CompareResult::try_from(compare.result) {
        Ok(CompareResult::Equal) => Relation::Equal,
        Ok(CompareResult::Greater) => Relation::Greater,
        Ok(CompareResult::Less) => Relation::Less,
        Ok(CompareResult::NotEqual) => Relation::NotEqual,
        Err(_unknown) => Relation::Any,
    };
    // As in etcd, an operand of another kind than the target counts as 0, or as an empty value.
    let union = compare.target_union;
    let operand = match CompareTarget::try_from(compare.target) {
        Ok(CompareTarget::Version) => Operand::Version(match union {
            Some(TargetUnion::Version(version)) => version,
            _ => 0,
        }),
        Ok(CompareTarget::Create) => Operand::Create(match union {
            Some(TargetUnion::CreateRevision(revision)) => revision,
            _ => 0,
        }),
        Ok(CompareTarget::Mod) => Operand::Modified(match union {
            Some(TargetUnion::ModRevision(revision)) => revision,
            _ => 0,
        }),
        Ok(CompareTarget::Value) => Operand::Value(match union {
            Some(TargetUnion::Value(value)) => value,
            _ => Bytes::new(),
        }),
        Ok(CompareTarget::Lease) => Operand::Lease(match union {
            Some(TargetUnion::Lease(lease)) => lease,
            _ => 0,
        }),
        Err(_unknown) => Operand::Unknown,
    };
    Compare { range: KeyRange::from_wire(compare.key, compare.range_end), relation, operand }
}

pub fn alarm(alarm: Alarm) -> pb::AlarmMember {
    pb::AlarmMember { member_id: alarm.member, alarm: alarm.kind as i32 }
}

/// The alarm that a request names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WireAlarm {
    Every,
    One(AlarmKind),
    /// A number that etcd does not define.
    Unknown,
}

pub fn alarm_kind(number: i32) -> WireAlarm {
    match pb::AlarmType::try_from(number) {
        Ok(pb::AlarmType::None) => WireAlarm::Every,
        Ok(pb::AlarmType::Nospace) => WireAlarm::One(AlarmKind::NoSpace),
        Ok(pb::AlarmType::Corrupt) => WireAlarm::One(AlarmKind::Corrupt),
        Err(_unknown) => WireAlarm::Unknown,
    }
}
