//! The service KV: Range, Put, DeleteRange, Txn, Compact. `range_reads.rs` reads the keys of a
//! Range, and RangeStream is in `range_stream.rs`.
//!
//! A *standby* cluster may forward writes to the cluster that it copies. `forward::write` then
//! returns that cluster's response, which is relayed to the client, instead of `Written::Here`.
//! `Written::into_relayed` does that, and fails for a local response of an unexpected type.

use std::sync::atomic::Ordering;

use metastore_domain::auth::Need;
use metastore_domain::command::{Access, Command, Txn};
use metastore_domain::effects::{Response, StoredRows, TxnResponse};
use metastore_messages::etcdserverpb as pb;
use prost::Message;
use tonic::Status;

use super::builder::ResponseBuilder;
use super::range_reads::{get, is_get, list};
use super::{check, convert, responses};
use crate::api::forward::{self, Written};
use crate::api::grpc::from_wire::{EncodedTxn, FromWire};
use crate::api::limits::MemoryKind;
use crate::api::read_pool::ReadPool;
use crate::api::status;
use crate::api::telemetry::durations::Request;
use crate::api::telemetry::record::Stage;
use crate::api::wire::response::{DeferredParts, EncodedResponse};
use crate::api::worker::call::Call;
use crate::api::worker::header;
use crate::replica::{Reader, Unreadable};

/// etcd limits the size of a request's entry in the raft log. An entry has this many bytes besides
/// the request: header, field number, length.
const PAYLOAD_OVERHEAD: usize = 20;

pub async fn range(call: Call, request: pb::RangeRequest) -> Result<EncodedResponse, Status> {
    check::range(&request)?;
    let context = &call.worker.context;
    let timer = context.telemetry.metrics.durations.start(Request::Range);
    if !request.serializable {
        if context.serves_as_learner() {
            return Err(status::NOT_FOR_LEARNER.into());
        }
        forward::linearize(&call).await?;
    }
    let query = convert::range(request);
    let range = query.range.clone();
    let need = Need::Range(Access::Read, &range);
    call.authorize(&need).await?;
    context.replica.status.counters.ranges.fetch_add(1, Ordering::Relaxed);
    call.record.connection.client.note_list(&range);
    let single = if is_get(&query) { get(&call, &query).await? } else { None };
    let response = match single {
        Some(response) => response,
        // Boxed, so that it does not make the future of every get larger.
        None => Box::pin(list(&call, query)).await?,
    };
    // Check again: the read may have seen keys written after the caller's rights were revoked.
    call.authorize(&need).await?;
    call.record.pass(Stage::Read);
    timer.succeeded();
    Ok(response)
}

/// Builds the response to a write or a transaction with `encode`, which runs on `pool` if it must
/// read many rows from the store.
async fn respond(
    call: &Call,
    pool: &ReadPool,
    rows_to_read: StoredRows,
    encode: impl FnOnce(&mut ResponseBuilder, &Reader) -> Result<(), Unreadable> + Send + 'static,
) -> Result<EncodedResponse, Status> {
    let context = &call.worker.context;
    let reader = context.replica.reader.clone();
    let mut builder = ResponseBuilder::new(call.memory(MemoryKind::Responses));
    let build_response = move || encode(&mut builder, &reader).map(|()| builder.into_response());
    let pools = &context.admission.read_pools;
    pools.read_rows(rows_to_read, pool, Some(&call.record), build_response).await
}

pub async fn put(call: Call, request: pb::PutRequest) -> Result<EncodedResponse, Status> {
    check::put(&request)?;
    let context = &call.worker.context;
    check_size(&call, &request)?;
    // This guard keeps the replaced version readable, even if a compaction follows the put.
    let kept = request.prev_kv.then(|| context.replica.reader.keep());
    let (previous, revision) =
        match forward::write(&call, Command::Put(convert::put(request))).await? {
            Written::Here(Response::Put { previous }, revision) => (previous, revision),
            other => return other.into_relayed(),
        };
    let header = header::at(context, revision);
    let Some(kept) = kept else {
        return Ok(EncodedResponse::of(&pb::PutResponse { header: Some(header), prev_kv: None }));
    };
    let rows_to_read = StoredRows::of_put(previous.as_ref());
    let encode =
        move |builder: &mut _, reader: &_| responses::put(builder, reader, &kept, previous, header);
    let pool = &context.admission.read_pools.lists;
    mark_as_applied(respond(&call, pool, rows_to_read, encode).await)
}

/// Wraps the response to a write that was applied. Reading its rows may fail, now or while they are
/// sent. Such errors are rewritten, so that the client does not conclude that the write was
/// refused.
fn mark_as_applied(response: Result<EncodedResponse, Status>) -> Result<EncodedResponse, Status> {
    let mut response = response.map_err(status::after_write)?;
    // `later` reads the remaining parts of a long response while the client receives it.
    response.later = response.later.map(|DeferredParts { len, longest, mut next }| DeferredParts {
        len,
        longest,
        next: Box::new(move |bytes| next(bytes).map_err(status::after_write)),
    });
    Ok(response)
}

pub async fn delete(
    call: Call,
    request: pb::DeleteRangeRequest,
) -> Result<EncodedResponse, Status> {
    check::delete(&request)?;
    check_size(&call, &request)?;
    let context = &call.worker.context;
    // This guard keeps the rows of the response readable, even if a compaction follows.
    let kept = context.replica.reader.keep();
    let command = Command::DeleteRange(convert::delete(request));
    let (deleted, revision) = match forward::write(&call, command).await? {
        Written::Here(Response::DeleteRange(deleted), revision) => (deleted, revision),
        other => return other.into_relayed(),
    };
    let header = header::at(context, revision);
    let rows_to_read = deleted.stored_rows();
    let encode = move |builder: &mut _, reader: &_| {
        responses::delete_range(builder, reader, &kept, deleted, header)
    };
    let pool = &context.admission.read_pools.lists;
    mark_as_applied(respond(&call, pool, rows_to_read, encode).await)
}

/// A transaction that only reads is served like a range request, without a proposal.
pub async fn txn(call: Call, encoded: EncodedTxn) -> Result<EncodedResponse, Status> {
    let context = &call.worker.context;
    let max_txn_ops = context.settings().limits.max_txn_ops;
    check::encoded_txn(&encoded.0, max_txn_ops)?;
    let request = pb::TxnRequest::from_wire(encoded.0)?;
    check::txn(&request, max_txn_ops)?;
    let is_read_only = has_only_ranges(&request);
    let is_serializable = all_are_ranges(&request, |range| range.serializable);
    if !is_read_only {
        check_size(&call, &request)?;
    }
    let txn = convert::txn(request);
    check::check_cost(&call, &txn).await?;
    // This guard keeps the rows of the response readable, even if a compaction follows.
    let kept = context.replica.reader.keep();
    let (response, header) = if is_read_only {
        read_txn(&call, txn, is_serializable).await?
    } else {
        match forward::write(&call, Command::Txn(txn)).await? {
            Written::Here(Response::Txn(response), revision) => {
                (response, header::at(context, revision))
            }
            other => return other.into_relayed(),
        }
    };
    let rows_to_read = response.stored_rows();
    let encode =
        move |builder: &mut _, reader: &_| responses::txn(builder, reader, &kept, response, header);
    let response = respond(&call, &context.admission.read_pools.txns, rows_to_read, encode).await;
    if is_read_only { response } else { mark_as_applied(response) }
}

async fn read_txn(
    call: &Call,
    txn: Txn,
    is_serializable: bool,
) -> Result<(TxnResponse, pb::ResponseHeader), Status> {
    if !is_serializable {
        forward::linearize(call).await?;
    }
    call.authorize(&txn).await?;
    let context = &call.worker.context;
    let timer = context.telemetry.metrics.durations.start(Request::ReadonlyTxn);
    let reader = context.replica.reader.clone();
    let txn_for_recheck = txn.clone();
    let header_for_revision = header::before_read(context);
    let pools = &context.admission.read_pools;
    let rows_to_read = StoredRows::few_if(txn.compares_few_keys());
    let read = move || reader.txn(txn);
    let (response, revision) =
        pools.read_rows(rows_to_read, &pools.txns, Some(&call.record), read).await?;
    // Check again: the read may have seen keys written after the caller's rights were revoked.
    call.authorize(&txn_for_recheck).await?;
    call.record.pass(Stage::Read);
    timer.succeeded();
    Ok((response, header_for_revision(revision)))
}

fn has_only_ranges(request: &pb::TxnRequest) -> bool {
    all_are_ranges(request, |_range| true)
}

/// Whether each operation of the transaction is a range for which `holds` is true.
fn all_are_ranges(request: &pb::TxnRequest, holds: impl Fn(&pb::RangeRequest) -> bool) -> bool {
    request.success.iter().chain(&request.failure).all(|operation| match &operation.request {
        Some(pb::request_op::Request::RequestRange(range)) => holds(range),
        _ => false,
    })
}

pub async fn compact(
    call: Call,
    request: pb::CompactionRequest,
) -> Result<EncodedResponse, Status> {
    let revision = request.revision;
    let newest = forward::write(&call, Command::Compact { revision }).await?.revision();
    let context = &call.worker.context;
    if request.physical && !context.replica.reclaim.wait(revision).await {
        return Err(status::STOPPED.into());
    }
    let header = Some(header::at(context, newest));
    Ok(EncodedResponse::of(&pb::CompactionResponse { header }))
}

fn check_size(call: &Call, request: &impl Message) -> Result<(), Status> {
    let bytes = request.encoded_len() + PAYLOAD_OVERHEAD;
    if bytes > call.worker.context.settings().limits.max_request_bytes {
        return Err(status::REQUEST_TOO_LARGE.into());
    }
    Ok(())
}
