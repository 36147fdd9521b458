//! Validates the requests of the KV service. Most checks look only at the request. [`check_cost`]
//! also reads the store, to refuse a transaction whose compares would take too long.

use std::collections::HashSet;

use bytes::Bytes;
use metastore_domain::command::{TXN_DEPTH_MAX, Txn};
use metastore_domain::kv::key::successor;
use metastore_domain::kv::spans::Spans;
use metastore_messages::etcdserverpb as pb;
use pb::range_request::{SortOrder, SortTarget};
use pb::request_op::Request;
use tonic::Status;

use crate::api::status::{self, StaticStatus};
use crate::api::wire::fields::fields;
use crate::api::worker::call::Call;

pub fn range(request: &pb::RangeRequest) -> Result<(), StaticStatus> {
    if request.key.is_empty() {
        return Err(status::EMPTY_KEY);
    }
    let order = SortOrder::try_from(request.sort_order);
    let target = SortTarget::try_from(request.sort_target);
    if order.is_err() || target.is_err() { Err(status::INVALID_SORT) } else { Ok(()) }
}

pub fn put(request: &pb::PutRequest) -> Result<(), StaticStatus> {
    if request.key.is_empty() {
        return Err(status::EMPTY_KEY);
    }
    if request.ignore_value && !request.value.is_empty() {
        return Err(status::VALUE_PROVIDED);
    }
    if request.ignore_lease && request.lease != 0 {
        return Err(status::LEASE_PROVIDED);
    }
    Ok(())
}

pub fn delete(request: &pb::DeleteRangeRequest) -> Result<(), StaticStatus> {
    if request.key.is_empty() { Err(status::EMPTY_KEY) } else { Ok(()) }
}

/// The maximum number of operations in a transaction, including all nested transactions. The
/// setting `max_txn_ops` does not bound this total, because it counts a nested transaction together
/// with its parents, but not with its siblings. This limit keeps a decoded transaction below 10 MB.
const ALL_OPERATIONS_MAX: usize = 16_384;

/// Refuses a transaction with too many operations before it is decoded. An operation can take two
/// bytes on the wire, and a hundred times as much when it is decoded.
pub fn encoded_txn(bytes: &[u8], max_txn_ops: usize) -> Result<(), StaticStatus> {
    // A transaction without nested ones has three lists, each with up to `max_txn_ops`.
    let mut left = ALL_OPERATIONS_MAX.max(max_txn_ops.saturating_mul(3));
    if subtract_operations(&mut left, bytes, TXN_DEPTH_MAX) {
        Ok(())
    } else {
        Err(status::TOO_MANY_OPERATIONS)
    }
}

/// Subtracts the operations of the encoded `txn` from `left`. Returns `false` if there are more
/// than `left`, or if transactions are nested more than `depth` deep.
fn subtract_operations(left: &mut usize, txn: &[u8], depth: usize) -> bool {
    /// `compare`, `success` and `failure` of a `TxnRequest`.
    const OPERATIONS: std::ops::RangeInclusive<u32> = 1..=3;
    /// `request_txn` of a `RequestOp`.
    const NESTED: u32 = 4;
    let Some(depth) = depth.checked_sub(1) else { return false };
    for (_, operation) in fields(txn).filter(|(tag, _)| OPERATIONS.contains(tag)) {
        if *left == 0 {
            return false;
        }
        *left -= 1;
        for (_, nested) in fields(operation).filter(|(tag, _)| *tag == NESTED) {
            if !subtract_operations(left, nested, depth) {
                return false;
            }
        }
    }
    true
}

pub fn txn(request: &pb::TxnRequest, max_txn_ops: usize) -> Result<(), StaticStatus> {
    check_operations(request, max_txn_ops, TXN_DEPTH_MAX)?;
    check_writes(&request.success)?;
    check_writes(&request.failure)?;
    Ok(())
}

/// Checks a transaction and its nested transactions. The limit for a nested transaction is its
/// parent's limit minus the length of the parent's longest list.
fn check_operations(
    request: &pb::TxnRequest,
    max_txn_ops: usize,
    depth: usize,
) -> Result<(), StaticStatus> {
    let lists = [request.compare.len(), request.success.len(), request.failure.len()];
    let longest = lists.into_iter().max().unwrap_or_default();
    let Some(rest) = max_txn_ops.checked_sub(longest) else {
        return Err(status::TOO_MANY_OPERATIONS);
    };
    let Some(depth) = depth.checked_sub(1) else {
        return Err(status::TOO_MANY_OPERATIONS);
    };
    if request.compare.iter().any(|compare| compare.key.is_empty()) {
        return Err(status::EMPTY_KEY);
    }
    for operation in request.success.iter().chain(&request.failure) {
        match &operation.request {
            Some(Request::RequestRange(request)) => range(request)?,
            Some(Request::RequestPut(request)) => put(request)?,
            Some(Request::RequestDeleteRange(request)) => delete(request)?,
            Some(Request::RequestTxn(request)) => check_operations(request, rest, depth)?,
            None => return Err(status::KEY_NOT_FOUND),
        }
    }
    Ok(())
}

/// The keys that a branch of a transaction writes.
#[derive(Default)]
struct Written {
    puts: HashSet<Bytes>,
    deletes: Spans,
}

/// Returns the keys that a branch writes. Refuses a branch that puts a key twice, or both puts and
/// deletes it. The two branches of a nested transaction may write the same key, because only one of
/// them is executed.
fn check_writes(operations: &[pb::RequestOp]) -> Result<Written, StaticStatus> {
    let mut branch = Written::default();
    // The deletes are collected first, so that a put also collides with a delete that follows it.
    for operation in operations {
        if let Some(Request::RequestDeleteRange(delete)) = &operation.request {
            // A `range_end` of `\0` means all keys from `key` on. etcd overlooks such a range in
            // this check, so it never collides with a put here either. An empty `range_end` means a
            // single key.
            match delete.range_end.as_ref() {
                [0] => {}
                [] => branch.deletes.insert(delete.key.clone(), successor(&delete.key)),
                _ => branch.deletes.insert(delete.key.clone(), delete.range_end.clone()),
            }
        }
    }
    for operation in operations {
        if let Some(Request::RequestTxn(nested)) = &operation.request {
            merge(&mut branch, check_writes(&nested.success)?, check_writes(&nested.failure)?)?;
        }
    }
    for operation in operations {
        let Some(Request::RequestPut(put)) = &operation.request else {
            continue;
        };
        if branch.deletes.contains(&put.key) || !branch.puts.insert(put.key.clone()) {
            return Err(status::DUPLICATE_KEY);
        }
    }
    Ok(branch)
}

/// Adds the writes of both branches of a nested transaction to `branch`. Fails if one of their puts
/// collides with a write that `branch` already contains.
fn merge(branch: &mut Written, success: Written, failure: Written) -> Result<(), StaticStatus> {
    for key in success.puts.iter().chain(&failure.puts) {
        if branch.puts.contains(key) || branch.deletes.contains(key) {
            return Err(status::DUPLICATE_KEY);
        }
    }
    branch.puts.extend(success.puts);
    branch.puts.extend(failure.puts);
    branch.deletes.extend(success.deletes);
    branch.deletes.extend(failure.deletes);
    Ok(())
}

/// The most keys that the compares of a transaction may read. Reading that many takes less than a
/// second.
const KEYS_MAX: i64 = 2_000_000;
/// The keys are not counted if a transaction has fewer expensive compares than this, and each of
/// them reads a single key. A compare is expensive if it may read many keys or a large value.
const COMPARES_COUNTED_MIN: usize = 16;

/// Refuses a transaction whose compares would read more than `KEYS_MAX` keys. This is checked
/// before the proposal, because all other writes wait while a transaction is evaluated.
pub async fn check_cost(call: &Call, txn: &Txn) -> Result<(), Status> {
    let mut expensive = Vec::new();
    txn.visit_compares(&mut |compare| {
        if compare.may_be_long() {
            expensive.push(compare.clone());
        }
    });
    if expensive.len() < COMPARES_COUNTED_MIN
        && expensive.iter().all(|compare| compare.range.as_single().is_some())
    {
        return Ok(());
    }
    // Check the caller's rights first: counting is expensive, and a refusal reveals something about
    // the number of keys.
    call.authorize(txn).await?;
    let context = &call.worker.context;
    let reader = context.replica.reader.clone();
    let counting = move || Ok(reader.rows_compared(&expensive, KEYS_MAX)?);
    let keys = context.admission.read_pools.compares.read(call.record.deadline, counting).await?;
    if keys > KEYS_MAX { Err(status::TOO_MUCH_COMPARED.into()) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    fn put_of(key: &'static str) -> pb::RequestOp {
        let put = pb::PutRequest { key: Bytes::from_static(key.as_bytes()), ..Default::default() };
        pb::RequestOp { request: Some(Request::RequestPut(put)) }
    }

    fn delete_of(key: &'static str, end: &'static str) -> pb::RequestOp {
        let delete = pb::DeleteRangeRequest {
            key: Bytes::from_static(key.as_bytes()),
            range_end: Bytes::from_static(end.as_bytes()),
            prev_kv: false,
        };
        pb::RequestOp { request: Some(Request::RequestDeleteRange(delete)) }
    }

    fn nested(success: Vec<pb::RequestOp>, failure: Vec<pb::RequestOp>) -> pb::RequestOp {
        let txn = pb::TxnRequest { compare: vec![], success, failure };
        pb::RequestOp { request: Some(Request::RequestTxn(txn)) }
    }

    fn verdict(success: Vec<pb::RequestOp>) -> Result<(), StaticStatus> {
        txn(&pb::TxnRequest { compare: vec![], success, failure: vec![] }, 128)
    }

    #[test]
    fn a_key_is_written_once_in_a_branch() {
        assert_eq!(verdict(vec![put_of("a"), put_of("b")]), Ok(()));
        assert_eq!(verdict(vec![put_of("a"), put_of("a")]), Err(status::DUPLICATE_KEY));
        assert_eq!(verdict(vec![put_of("b"), delete_of("a", "c")]), Err(status::DUPLICATE_KEY));
        assert_eq!(verdict(vec![delete_of("a", "c"), delete_of("a", "")]), Ok(()));
    }

    #[test]
    fn branches_of_a_nested_transaction_exclude_each_other() {
        assert_eq!(verdict(vec![nested(vec![put_of("a")], vec![put_of("a")])]), Ok(()));
        assert_eq!(
            verdict(vec![put_of("a"), nested(vec![], vec![put_of("a")])]),
            Err(status::DUPLICATE_KEY)
        );
        assert_eq!(
            verdict(vec![nested(vec![delete_of("a", "")], vec![]), put_of("a")]),
            Err(status::DUPLICATE_KEY)
        );
    }

    #[test]
    fn nested_transactions_share_the_limit() {
        let many = |count| vec![put_of("a"); count];
        assert_eq!(verdict(many(129)), Err(status::TOO_MANY_OPERATIONS));
        let inner = nested((0..128).map(|_| delete_of("a", "")).collect(), vec![]);
        assert_eq!(verdict(vec![inner]), Err(status::TOO_MANY_OPERATIONS));
        let mut deep = nested(vec![], vec![]);
        for _ in 0..60 {
            deep = nested(vec![deep], vec![]);
        }
        assert_eq!(verdict(vec![deep]), Err(status::TOO_MANY_OPERATIONS));
    }

    #[test]
    fn operations_are_counted_before_they_are_decoded() {
        let encoded = |success| pb::TxnRequest { success, ..Default::default() }.encode_to_vec();
        let verdict = |bytes: &[u8]| encoded_txn(bytes, 128);
        let most = |count| encoded(vec![put_of("a"); count]);
        assert_eq!(verdict(&most(ALL_OPERATIONS_MAX)), Ok(()));
        assert_eq!(verdict(&most(ALL_OPERATIONS_MAX + 1)), Err(status::TOO_MANY_OPERATIONS));
        let nest = |count| encoded(vec![nested(vec![put_of("a"); count], vec![]); 128]);
        assert_eq!(verdict(&nest(127)), Ok(()));
        assert_eq!(verdict(&nest(128)), Err(status::TOO_MANY_OPERATIONS));
        // A compare, an unknown field, and a field that is longer than the message.
        assert_eq!(verdict(b"\x0a\x00\x28\x07\x12\x05\x00"), Ok(()));
        let deep = |depth| (0..depth).fold(vec![], |inner, _| vec![nested(inner, vec![])]);
        assert_eq!(verdict(&encoded(deep(TXN_DEPTH_MAX - 1))), Ok(()));
        let too_deep = verdict(&encoded(deep(TXN_DEPTH_MAX)));
        assert_eq!(too_deep, Err(status::TOO_MANY_OPERATIONS));
    }

    #[test]
    fn an_operation_without_content_is_refused() {
        assert_eq!(verdict(vec![pb::RequestOp { request: None }]), Err(status::KEY_NOT_FOUND));
        assert_eq!(verdict(vec![put_of("")]), Err(status::EMPTY_KEY));
    }
}
