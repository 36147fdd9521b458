//! Encodes a write that a standby forwards to its source (the cluster that it copies), and receives
//! the response. A write cannot be repeated to get its response again, so a response that does not
//! fit into the member's memory budget is stored in a scratch file.

use std::fs::File;
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use metastore_domain::Command;
use metastore_domain::command::{
    Compare, DeleteRange, Operand, Operation, Put, Range, Relation, SortTarget, Txn,
};
use metastore_messages::data_dir::Name;
use metastore_messages::etcdserverpb as pb;
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::range_request::{SortOrder, SortTarget as WireTarget};
use pb::request_op::Request;
use prost::Message;
use tokio::task::spawn_blocking;
use tonic::Status;

use crate::api::limits::MemoryKind;
use crate::api::status;
use crate::api::wire::response::{
    BATCH_BYTES_MAX, DeferredParts, EncodedResponse, UNCOUNTED_BYTES,
};
use crate::api::worker::call::Call;
use crate::api::worker::context::Context;
use crate::api::worker::header;
use crate::disk::unnamed;
use crate::replica::Scratch;
use crate::source::{Incoming, framed};

/// A number that etcd defines neither for a result nor for a target of a compare. If the client
/// has sent such a number, this one is forwarded in its place.
const UNDEFINED: i32 = 100;

/// Returns the path of the RPC and the framed request for a command, or `None` if the command is
/// never forwarded.
pub(super) fn encode(command: &Command) -> Option<(&'static str, Bytes)> {
    Some(match *command {
        Command::Put(ref args) => ("/etcdserverpb.KV/Put", framed(&put(args))),
        Command::DeleteRange(ref args) => ("/etcdserverpb.KV/DeleteRange", framed(&delete(args))),
        Command::Txn(ref args) => ("/etcdserverpb.KV/Txn", framed(&txn(args))),
        Command::Compact { revision } => (
            "/etcdserverpb.KV/Compact",
            framed(&pb::CompactionRequest { revision, physical: false }),
        ),
        Command::LeaseGrant { id, ttl } => {
            ("/etcdserverpb.Lease/LeaseGrant", framed(&pb::LeaseGrantRequest { id, ttl }))
        }
        Command::LeaseRevoke { id, .. } => {
            ("/etcdserverpb.Lease/LeaseRevoke", framed(&pb::LeaseRevokeRequest { id }))
        }
        _ => return None,
    })
}

fn put(put: &Put) -> pb::PutRequest {
    let Put { key, value, lease, prev_kv, ignore_value, ignore_lease } = put.clone();
    pb::PutRequest { key, value, lease, prev_kv, ignore_value, ignore_lease }
}

fn delete(DeleteRange { range, prev_kv }: &DeleteRange) -> pb::DeleteRangeRequest {
    let key = range.start().clone();
    let range_end = range.wire_end();
    pb::DeleteRangeRequest { key, range_end, prev_kv: *prev_kv }
}

fn range(read: &Range) -> pb::RangeRequest {
    let order = match read.sort {
        None => SortOrder::None,
        Some(sort) if sort.descending => SortOrder::Descend,
        Some(_) => SortOrder::Ascend,
    };
    let target = match read.sort.map_or(SortTarget::Key, |sort| sort.target) {
        SortTarget::Key => WireTarget::Key,
        SortTarget::Version => WireTarget::Version,
        SortTarget::Create => WireTarget::Create,
        SortTarget::Modified => WireTarget::Mod,
        SortTarget::Value => WireTarget::Value,
    };
    pb::RangeRequest {
        key: read.range.start().clone(),
        range_end: read.range.wire_end(),
        limit: read.limit,
        revision: read.revision,
        sort_order: order.into(),
        sort_target: target.into(),
        serializable: false,
        keys_only: read.keys_only,
        count_only: read.count_only,
        min_mod_revision: read.min_modified,
        max_mod_revision: read.max_modified,
        min_create_revision: read.min_create,
        max_create_revision: read.max_create,
    }
}

fn txn(Txn { compare: compares, success, failure }: &Txn) -> pb::TxnRequest {
    let operation = |operation: &Operation| pb::RequestOp {
        request: Some(match operation {
            Operation::Range(args) => Request::RequestRange(range(args)),
            Operation::Put(args) => Request::RequestPut(put(args)),
            Operation::DeleteRange(args) => Request::RequestDeleteRange(delete(args)),
            Operation::Txn(args) => Request::RequestTxn(txn(args)),
        }),
    };
    pb::TxnRequest {
        compare: compares.iter().map(compare).collect(),
        success: success.iter().map(operation).collect(),
        failure: failure.iter().map(operation).collect(),
    }
}

fn compare(Compare { range, relation, operand }: &Compare) -> pb::Compare {
    let result = match relation {
        Relation::Equal => CompareResult::Equal.into(),
        Relation::Greater => CompareResult::Greater.into(),
        Relation::Less => CompareResult::Less.into(),
        Relation::NotEqual => CompareResult::NotEqual.into(),
        Relation::Any => UNDEFINED,
    };
    let of = |target: CompareTarget, union| (target.into(), Some(union));
    let (target, target_union) = match operand.clone() {
        Operand::Version(version) => of(CompareTarget::Version, TargetUnion::Version(version)),
        Operand::Create(rev) => of(CompareTarget::Create, TargetUnion::CreateRevision(rev)),
        Operand::Modified(rev) => of(CompareTarget::Mod, TargetUnion::ModRevision(rev)),
        Operand::Value(value) => of(CompareTarget::Value, TargetUnion::Value(value)),
        Operand::Lease(lease) => of(CompareTarget::Lease, TargetUnion::Lease(lease)),
        Operand::Unknown => (UNDEFINED, None),
    };
    let key = range.start().clone();
    let range_end = range.wire_end();
    pb::Compare { result, target, key, range_end, target_union }
}

/// Reads the source's response into memory or into a scratch file, and gives it this member's
/// header.
pub(super) async fn receive(
    call: &Call,
    mut incoming: Incoming,
) -> Result<EncodedResponse, Status> {
    let context = &call.worker.context;
    // Every response has its header in the same field, so a `CompactionResponse`, which has no
    // other field, encodes the header for all of them.
    let header = Some(header::at(context, incoming.revision));
    let mut response = EncodedResponse::of(&pb::CompactionResponse { header });
    let mut memory = call.memory(MemoryKind::Responses);
    let body_bytes = incoming.left;
    // A small response is not charged to the memory budget.
    let fits_in_memory =
        body_bytes <= UNCOUNTED_BYTES || (body_bytes <= BATCH_BYTES_MAX && memory.grow(body_bytes));
    if fits_in_memory {
        let mut body = BytesMut::with_capacity(body_bytes);
        while let Some(part) = incoming.next().await? {
            body.extend_from_slice(&part);
        }
        response.body = body.freeze();
    } else {
        response.later = Some(spool(context, incoming).await?);
    }
    Ok(EncodedResponse { memory: Some(memory), ..response })
}

/// Writes the rest of the response to an unnamed file, and returns a [`DeferredParts`] value, which
/// reads the file in parts while the client receives the response.
async fn spool(context: &Context, mut incoming: Incoming) -> Result<DeferredParts, Status> {
    let replica = &context.replica;
    let len = incoming.left;
    let mut space = Scratch::new(Arc::clone(&replica.quota), Arc::clone(&replica.status));
    space.reserve(len as u64).map_err(response_lost)?;
    let directory = context.settings().member.data_dir.join(Name::State);
    let mut file = run_blocking(move || unnamed::create(&directory)).await?;
    while let Some(part) = incoming.next().await? {
        file = run_blocking(move || file.write_all(&part).map(|()| file)).await?;
    }
    let mut sent = 0;
    let next = move |bytes: usize| {
        // This moves the reservation of disk space into the closure, so that it lasts as long as
        // the file.
        let _space = &space;
        let mut part = vec![0; bytes.min(len - sent)];
        file.read_exact_at(&mut part, sent as u64).map_err(response_lost)?;
        sent += part.len();
        if part.is_empty() { Ok(None) } else { Ok(Some(Bytes::from(part))) }
    };
    // `longest` is the length of the longest row, but the file is not read in rows.
    Ok(DeferredParts { len, longest: 0, next: Box::new(next) })
}

async fn run_blocking(
    work: impl FnOnce() -> std::io::Result<File> + Send + 'static,
) -> Result<File, Status> {
    spawn_blocking(work).await.map_err(response_lost)?.map_err(response_lost)
}

/// The error for a write that the source has executed, but whose response could not be kept.
fn response_lost<E>(_error: E) -> Status {
    status::RESPONSE_LOST.into()
}

/// Decodes the body of a response from [`receive`], including the part in a scratch file.
pub(super) fn decode<M: Message + Default>(response: EncodedResponse) -> Result<M, Status> {
    let mut whole = response.body.to_vec();
    if let Some(DeferredParts { mut next, .. }) = response.later {
        while let Some(part) = next(BATCH_BYTES_MAX)? {
            whole.extend_from_slice(&part);
        }
    }
    M::decode(Bytes::from(whole)).map_err(|_invalid| status::CONNECTION_LOST.into())
}
