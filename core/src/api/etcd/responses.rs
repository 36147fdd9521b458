//! Encodes the responses of the KV service. The outcome of a command only identifies the key-value
//! pairs (rows) of its response, so they are read from the store here.
//!
//! The handler has taken a `HistoryGuard` before the command ran. It keeps replaced
//! and deleted rows readable, even if a compaction follows.

use metastore_domain::KeyValue;
use metastore_domain::effects::{Deleted, OperationResponse, OperationResult, TxnResponse};
use metastore_messages::etcdserverpb as pb;

use super::builder::ResponseBuilder;
use super::convert::{DELETED_KVS_TAG, RANGE_KVS_TAG, REPLACED_KV_TAG};
use crate::replica::{HistoryGuard, Listing, Reader, Unreadable};

/// The protobuf tag of field 3 of `TxnResponse`: the field number, and the wire type 2 for a
/// message.
const RESPONSES_TAG: u8 = (3 << 3) | 2;
/// Fields of `ResponseOp`, all messages.
const RANGE_TAG: u8 = (1 << 3) | 2;
const PUT_TAG: u8 = (2 << 3) | 2;
const DELETE_TAG: u8 = (3 << 3) | 2;
const TXN_TAG: u8 = (4 << 3) | 2;

/// Adds the remaining rows of a range, then its other fields. `header` makes the header from the
/// store's current revision at the time when the first row was read.
pub fn range(
    builder: &mut ResponseBuilder,
    rows: &mut Listing,
    header: impl FnOnce(i64) -> pb::ResponseHeader,
) -> Result<(), Unreadable> {
    builder.append_all_rows(RANGE_KVS_TAG, rows)?;
    let (summary, newest) = rows.summary()?;
    builder.append_fields(&pb::RangeResponse {
        header: Some(header(newest)),
        kvs: Vec::new(),
        more: summary.more,
        count: summary.count,
    });
    Ok(())
}

/// Adds the response to a put, with the replaced version if `previous` is set.
pub fn put(
    builder: &mut ResponseBuilder,
    reader: &Reader,
    kept: &HistoryGuard,
    previous: Option<KeyValue>,
    header: pb::ResponseHeader,
) -> Result<(), Unreadable> {
    builder.append_fields(&pb::PutResponse { header: Some(header), prev_kv: None });
    match previous {
        Some(previous) => builder.append_all_rows(
            REPLACED_KV_TAG,
            &mut reader.replaced(previous, header.revision, kept),
        ),
        None => Ok(()),
    }
}

/// Adds the response to a delete, with the deleted rows if they were requested.
pub fn delete_range(
    builder: &mut ResponseBuilder,
    reader: &Reader,
    kept: &HistoryGuard,
    deleted: Deleted,
    header: pb::ResponseHeader,
) -> Result<(), Unreadable> {
    builder.append_fields(&pb::DeleteRangeResponse {
        header: Some(header),
        deleted: deleted.count,
        prev_kvs: Vec::new(),
    });
    builder.append_all_rows(DELETED_KVS_TAG, &mut reader.removed(deleted, kept))
}

/// Adds the response to a transaction, with the response to each of its operations.
pub fn txn(
    builder: &mut ResponseBuilder,
    reader: &Reader,
    kept: &HistoryGuard,
    response: TxnResponse,
    header: pb::ResponseHeader,
) -> Result<(), Unreadable> {
    let TxnResponse { succeeded, results } = response;
    builder.append_fields(&pb::TxnResponse {
        header: Some(header),
        succeeded,
        responses: Vec::new(),
    });
    for outcome in results {
        builder
            .append_message(RESPONSES_TAG, |builder| operation(builder, reader, kept, outcome))?;
    }
    Ok(())
}

/// The response to one operation of a transaction. Its header has only the revision.
fn operation(
    builder: &mut ResponseBuilder,
    reader: &Reader,
    kept: &HistoryGuard,
    outcome: OperationResult,
) -> Result<(), Unreadable> {
    let header = pb::ResponseHeader { revision: outcome.revision, ..Default::default() };
    match outcome.response {
        OperationResponse::Range(query) => {
            let mut found = reader.list_at(query, kept);
            builder
                .append_message(RANGE_TAG, |builder| range(builder, &mut found, |_newest| header))
        }
        OperationResponse::Put { previous } => {
            builder.append_message(PUT_TAG, |builder| put(builder, reader, kept, previous, header))
        }
        OperationResponse::PutWithLoggedPrevious { previous } => {
            builder.append_message(PUT_TAG, |builder| {
                builder.append_fields(&pb::PutResponse { header: Some(header), prev_kv: None });
                builder.append_all_rows(REPLACED_KV_TAG, &mut reader.removed(previous, kept))
            })
        }
        OperationResponse::DeleteRange(outcome) => builder.append_message(DELETE_TAG, |builder| {
            delete_range(builder, reader, kept, outcome, header)
        }),
        OperationResponse::Txn(nested) => {
            // As in etcd, the header of a nested transaction is empty, without even a revision.
            let header = pb::ResponseHeader::default();
            builder.append_message(TXN_TAG, |builder| txn(builder, reader, kept, nested, header))
        }
    }
}
