//! Reads the keys of a Range request, and encodes the response. A *get* reads the newest version of
//! one key, and a *list* serves any other request. `kv.rs` has already checked the caller's rights.

use bytes::BytesMut;
use metastore_domain::command::Range;
use metastore_domain::effects::StoredRows;
use metastore_domain::mvcc::framing::put_framed;
use metastore_domain::{KeyValue, Version};
use metastore_messages::etcdserverpb as pb;
use metastore_messages::failpoints::Limit;
use prost::Message;
use tonic::Status;

use super::builder::ResponseBuilder;
use super::convert::RANGE_KVS_TAG;
use super::responses;
use crate::api::limits::MemoryKind;
use crate::api::status;
use crate::api::wire::response::{EncodedResponse, UNCOUNTED_BYTES};
use crate::api::worker::call::Call;
use crate::api::worker::header;
use crate::replica::Slices;

/// The worker thread reads a list itself up to this number of rows and bytes. Its other clients
/// wait meanwhile, so a pool thread reads the rest of a longer list.
const SHORT_ROWS: usize = 1000;
const SHORT_BYTES: usize = 256 << 10;

/// Whether the query is for the newest version of one key. Most reads are.
pub(super) fn is_get(query: &Range) -> bool {
    query.range.as_single().is_some()
        && query.revision == 0
        && !query.keys_only
        && !query.count_only
        && !query.is_filtered()
}

/// Reads one key. Returns `None` if the budget has no memory for the value: the caller
/// then uses `list`, which reads the value while it is sent.
pub(super) async fn get(call: &Call, query: &Range) -> Result<Option<EncodedResponse>, Status> {
    let context = &call.worker.context;
    let header_for_revision = header::before_read(context);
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
        let empty_share = call.memory(MemoryKind::Responses).for_message(len);
        memory = empty_share.try_with_bytes(len);
        if memory.is_none() {
            return Ok(None);
        }
    }
    let head = pb::RangeResponse {
        header: Some(header_for_revision(revision)),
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
pub(super) async fn list(call: &Call, query: Range) -> Result<EncodedResponse, Status> {
    let context = &call.worker.context;
    let header_for_revision = header::before_read(context);
    let mut rows = context.replica.reader.list(query);
    let mut builder = ResponseBuilder::new(call.memory(MemoryKind::Responses));
    let pools = &context.admission.read_pools;
    if rows.is_in_key_order_without_filter() {
        // Tests can lower this limit in a debug build.
        let rows_max = Limit::ReadSliceRows.or(SHORT_ROWS);
        let is_enough = move |count, bytes| count >= rows_max || bytes >= SHORT_BYTES;
        // This read may run on a pool thread too, so it takes both values and returns them.
        let first_rows = move || {
            builder.append_rows_until(RANGE_KVS_TAG, &mut rows, is_enough)?;
            Ok((builder, rows))
        };
        (builder, rows) = pools.read_short(Some(&call.record), first_rows).await?;
    }
    let rows_to_read = StoredRows::few_if(!rows.has_more() && rows.is_count_cheap());
    let build_response = move || {
        responses::range(&mut builder, &mut rows, header_for_revision)?;
        Ok(builder.into_response())
    };
    pools.read_rows(rows_to_read, &pools.lists, Some(&call.record), build_response).await
}
