//! The model's command for a request. Core has its own conversion, so a checker also finds the
//! errors of that one. Only well-formed requests without a sort order are supported.

use metastore_domain::KeyRange;
use metastore_domain::command::{
    Compare, DeleteRange, Operand, Operation, Put, Range, Relation, Txn,
};
use metastore_messages::etcdserverpb as pb;
use pb::compare::{CompareResult, TargetUnion};
use pb::request_op::Request;

pub fn range(request: pb::RangeRequest) -> Range {
    assert_eq!((request.sort_order, request.sort_target), (0, 0), "sorting is not supported");
    let pb::RangeRequest { limit, revision, keys_only, count_only, .. } = request;
    Range {
        range: KeyRange::from_wire(request.key, request.range_end),
        limit,
        revision,
        sort: None,
        keys_only,
        count_only,
        min_modified: request.min_mod_revision,
        max_modified: request.max_mod_revision,
        min_create: request.min_create_revision,
        max_create: request.max_create_revision,
    }
}

pub fn put(request: pb::PutRequest) -> Put {
    let pb::PutRequest { key, value, lease, prev_kv, ignore_value, ignore_lease } = request;
    Put { key, value, lease, prev_kv, ignore_value, ignore_lease }
}

pub fn delete(request: pb::DeleteRangeRequest) -> DeleteRange {
    let pb::DeleteRangeRequest { key, range_end, prev_kv } = request;
    DeleteRange { range: KeyRange::from_wire(key, range_end), prev_kv }
}

pub fn txn(request: pb::TxnRequest) -> Txn {
    Txn {
        compare: request.compare.into_iter().map(compare).collect(),
        success: request.success.into_iter().map(operation).collect(),
        failure: request.failure.into_iter().map(operation).collect(),
    }
}

fn operation(operation: pb::RequestOp) -> Operation {
    match operation.request.expect("an operation contains a request") {
        Request::RequestRange(it) => Operation::Range(range(it)),
        Request::RequestPut(it) => Operation::Put(put(it)),
        Request::RequestDeleteRange(it) => Operation::DeleteRange(delete(it)),
        Request::RequestTxn(it) => Operation::Txn(txn(it)),
    }
}

fn compare(compare: pb::Compare) -> Compare {
    let relation = match compare.result() {
        CompareResult::Equal => Relation::Equal,
        CompareResult::Greater => Relation::Greater,
        CompareResult::Less => Relation::Less,
        CompareResult::NotEqual => Relation::NotEqual,
    };
    let operand = match compare.target_union.expect("a comparison has an operand") {
        TargetUnion::Version(version) => Operand::Version(version),
        TargetUnion::CreateRevision(revision) => Operand::Create(revision),
        TargetUnion::ModRevision(revision) => Operand::Modified(revision),
        TargetUnion::Value(value) => Operand::Value(value),
        TargetUnion::Lease(lease) => Operand::Lease(lease),
    };
    Compare { range: KeyRange::from_wire(compare.key, compare.range_end), relation, operand }
}
