//! The service KV: Range, Put, DeleteRange, Txn, Compact. RangeStream is in `range_stream.rs`.
//!
//! A *standby* cluster may forward writes to the cluster that it copies. `forward::write` then
//! returns that cluster's response, which is relayed to the client, instead of `Written::Here`.

use std::sync::atomic::Ordering;

use bytes::BytesMut;
use metastore_domain::auth::Need;
use metastore_domain::command::{Access, Command, Range, Txn};
use metastore_domain::effects::{Response, StoredRows, TxnResponse};
use metastore_domain::mvcc::framing::put_framed;
use metastore_domain::{KeyValue, Version};
use metastore_messages::etcdserverpb as pb;
use metastore_messages::failpoints::Limit;
use prost::Message;
use tonic::Status;

use super::builder::ResponseBuilder;
use super::convert::{self, RANGE_KVS_TAG};
use super::{check, responses};
use crate::api::forward::{self, Written};
use crate::api::grpc::from_wire::{EncodedTxn, FromWire};
use crate::api::limits::Held;
use crate::api::read_pool::ReadPool;
use crate::api::status;
use crate::api::telemetry::durations::Request;
use crate::api::telemetry::record::Stage;
use crate::api::wire::response::{EncodedResponse, Later, UNCOUNTED_BYTES};
use crate::api::worker::call::Call;
use crate::api::worker::header;
use crate::replica::{Reader, Slices, Unreadable};

/// etcd limits the size of a request's entry in the raft log. An entry has this many bytes besides
/// the request: header, field number, length.
const PAYLOAD_OVERHEAD: usize = 20;
/// The worker thread reads a list itself up to this number of rows and bytes. Its other clients
/// wait meanwhile, so a pool thread reads the rest of a longer list.
const SHORT_ROWS: usize = 1000;
const SHORT_BYTES: usize = 256 << 10;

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

/// Whether the query is for the newest version of one key. Most reads are.
fn is_get(query: &Range) -> bool {
    query.range.as_single().is_some()
        && query.revision == 0
        && !query.keys_only
        && !query.count_only
        && !query.is_filtered()
}

/// Reads one key. Returns `None` if the budget has no memory for the value: the caller
/// then uses `list`, which reads the value while it is sent.
async fn get(call: &Call, query: &Range) -> Result<Option<EncodedResponse>, Status> {
    let context = &call.worker.context;
    let header_at = header::before_read(context);
    let reader = &context.replica.reader;
    let pools = &context.admission.read_pools;
    let key = query.range.start();
    // If recent gets had to wait for the disk, this one moves to a pool thread, unless its key is
    // in the block cache. A cached key thus never waits behind gets that miss the cache.
    let (version, revision) = if pools.misses.are_recent() && !reader.is_cached(key) {
        let reader = reader.clone();
        let key = key.clone();
        let read = move || Ok(reader.get(&key)?);
        Box::pin(pools.read_short_on_pool(Some(&call.record), read)).await?
    } else {
        pools.misses.track(|| reader.get(key)).map_err(|fault| status::fault(&fault))?
    };
    let mut memory = None;
    let len = version.as_ref().map_or(0, Version::whole_len);
    if len > UNCOUNTED_BYTES {
        memory = call.memory(Held::Responses).for_message(len).try_with_bytes(len);
        if memory.is_none() {
            return Ok(None);
        }
    }
    let head = pb::RangeResponse {
        header: Some(header_at(revision)),
        kvs: Vec::new(),
        more: false,
        count: i64::from(version.is_some()),
    };
    let mut row = BytesMut::new();
    if let Some(version) = version {
        let kv = KeyValue { key: query.range.start().clone(), version };
        put_framed(&mut row, RANGE_KVS_TAG, kv.as_row());
    }
    Ok(Some(EncodedResponse {
        memory,
        ..EncodedResponse::new(head.encode_to_vec().into(), row.freeze())
    }))
}

/// Serves any range request. A short list in key order is read at once. If rows remain, or counting
/// them is expensive, a pool thread completes the response.
async fn list(call: &Call, query: Range) -> Result<EncodedResponse, Status> {
    let context = &call.worker.context;
    let header_at = header::before_read(context);
    let mut rows = context.replica.reader.list(query);
    let mut builder = empty_builder(call);
    let pools = &context.admission.read_pools;
    if rows.is_in_key_order_without_filter() {
        let rows_max = Limit::ReadSliceRows.or(SHORT_ROWS);
        let is_enough = move |count, bytes| count >= rows_max || bytes >= SHORT_BYTES;
        // This read may run on a pool thread too, so it takes both values and returns them.
        let first_rows = move || {
            builder.append_rows_until(RANGE_KVS_TAG, &mut rows, is_enough)?;
            Ok((builder, rows))
        };
        (builder, rows) = pools.read_short(Some(&call.record), first_rows).await?;
    }
    let rows_left = StoredRows::few_if(!rows.has_more() && rows.is_count_cheap());
    let make = move || {
        responses::range(&mut builder, &mut rows, header_at)?;
        Ok(builder.into_response())
    };
    pools.read_rows(rows_left, &pools.lists, Some(&call.record), make).await
}

/// Builds the response to a write or a transaction with `fill`. If `rows` says that many rows must
/// be read, this runs on `pool`.
async fn respond(
    call: &Call,
    pool: &ReadPool,
    rows: StoredRows,
    fill: impl FnOnce(&mut ResponseBuilder, &Reader) -> Result<(), Unreadable> + Send + 'static,
) -> Result<EncodedResponse, Status> {
    let context = &call.worker.context;
    let reader = context.replica.reader.clone();
    let mut builder = empty_builder(call);
    let make = move || fill(&mut builder, &reader).map(|()| builder.into_response());
    context.admission.read_pools.read_rows(rows, pool, Some(&call.record), make).await
}

/// An empty response whose memory is charged to the calling client.
fn empty_builder(call: &Call) -> ResponseBuilder {
    ResponseBuilder::new(call.memory(Held::Responses))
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
    let rows = StoredRows::of_put(previous.as_ref());
    let fill =
        move |builder: &mut _, reader: &_| responses::put(builder, reader, &kept, previous, header);
    mark_as_applied(respond(&call, &context.admission.read_pools.lists, rows, fill).await)
}

/// Wraps the response to a write that was applied. Reading its rows may fail, now or while they are
/// sent. Such errors are rewritten, so that the client does not conclude that the write was
/// refused.
fn mark_as_applied(response: Result<EncodedResponse, Status>) -> Result<EncodedResponse, Status> {
    let mut response = response.map_err(status::after_write)?;
    response.later = response.later.map(|Later { len, longest, mut next }| Later {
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
    let rows = deleted.stored_rows();
    let fill = move |builder: &mut _, reader: &_| {
        responses::delete_range(builder, reader, &kept, deleted, header)
    };
    mark_as_applied(respond(&call, &context.admission.read_pools.lists, rows, fill).await)
}

/// A transaction that only reads is served like a range request, without a proposal.
pub async fn txn(call: Call, encoded: EncodedTxn) -> Result<EncodedResponse, Status> {
    let context = &call.worker.context;
    let max_txn_ops = context.settings().limits.max_txn_ops;
    check::encoded_txn(&encoded.0, max_txn_ops)?;
    let request = pb::TxnRequest::from_wire(encoded.0)?;
    check::txn(&request, max_txn_ops)?;
    let is_read = all_are_ranges(&request, |_range| true);
    let is_serializable = all_are_ranges(&request, |range| range.serializable);
    if !is_read {
        check_size(&call, &request)?;
    }
    let txn = convert::txn(request);
    check::check_cost(&call, &txn).await?;
    // This guard keeps the rows of the response readable, even if a compaction follows.
    let kept = context.replica.reader.keep();
    let (response, header) = if is_read {
        read_txn(&call, txn, is_serializable).await?
    } else {
        match forward::write(&call, Command::Txn(txn)).await? {
            Written::Here(Response::Txn(response), revision) => {
                (response, header::at(context, revision))
            }
            other => return other.into_relayed(),
        }
    };
    let rows = response.stored_rows();
    let fill =
        move |builder: &mut _, reader: &_| responses::txn(builder, reader, &kept, response, header);
    let response = respond(&call, &context.admission.read_pools.txns, rows, fill).await;
    if is_read { response } else { mark_as_applied(response) }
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
    let header_at = header::before_read(context);
    let pools = &context.admission.read_pools;
    let rows = StoredRows::few_if(txn.compares_few_keys());
    let read = move || reader.txn(txn);
    let (response, revision) = pools.read_rows(rows, &pools.txns, Some(&call.record), read).await?;
    // Check again: the read may have seen keys written after the caller's rights were revoked.
    call.authorize(&txn_for_recheck).await?;
    call.record.pass(Stage::Read);
    timer.succeeded();
    Ok((response, header_at(revision)))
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
