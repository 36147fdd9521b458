//! The handler of LeaseLeases, which lists the ids of all leases.

use std::sync::Arc;

use metastore_domain::Rejection;
use metastore_domain::auth::{Caller, Need, Needs};
use metastore_domain::command::Access;
use metastore_domain::effects::StoredRows;
use metastore_domain::rejection::AuthError;
use metastore_messages::etcdserverpb as pb;
use tonic::Status;

use crate::api::forward::{self, Kind, SourceConnection};
use crate::api::limits::{MemoryKind, Share, Turn};
use crate::api::status;
use crate::api::wire::response::{EncodedResponse, UNCOUNTED_BYTES};
use crate::api::worker::call::Call;
use crate::api::worker::header;
use crate::replica::{Reader, Unreadable};

/// The encoded length of one lease in the response.
const LISTED_LEASE_BYTES: usize = 12;
/// The memory for each lease while the list is sorted: its deadline and two copies of its id.
const SORTED_LEASE_BYTES: usize = 24;
/// Up to this many leases are listed on the thread of the call, and are checked at once.
const FEW_LEASES: usize = 4096;

/// The ids of some leases. As in etcd, the list is not filtered, so the caller needs the right to
/// read the keys of every lease.
struct Listed<'l>(&'l [i64]);

impl Needs for Listed<'_> {
    fn needs<'r>(&'r self, all: &mut Vec<Need<'r>>) {
        all.extend(self.0.iter().map(|id| Need::Lease(Access::Read, *id)));
    }
}

/// Lists the leases of this cluster. A standby that forwards lists those of its source instead.
pub async fn leases(
    call: Call,
    _request: pb::LeaseLeasesRequest,
) -> Result<EncodedResponse, Status> {
    let caller = call.authorize(&Need::User).await?;
    let context = &call.worker.context;
    let mut memory = reserve_response_memory(&call).await?;

    let header = Some(header::now(context));
    let ask_source = async |source: SourceConnection| source.leases().await;
    let ids_at_source = forward::call_source(&call.worker, Kind::Read, ask_source).await?;
    let response = list_if_allowed(&call, caller, header, ids_at_source).await?;
    memory.resize(response.len());
    Ok(EncodedResponse { memory: Some(memory), ..response })
}

/// Waits until the memory budget has room for listing this member's leases, and reserves it.
async fn reserve_response_memory(call: &Call) -> Result<Share, Status> {
    let count = call.worker.context.replica.leases.count();
    // The first bytes of a response are not charged to the budget.
    let charged_bytes = (count * SORTED_LEASE_BYTES).saturating_sub(UNCOUNTED_BYTES);
    let empty_share = call.memory(MemoryKind::Responses).for_message(count * LISTED_LEASE_BYTES);
    empty_share.wait_for(charged_bytes, Turn::Begins).await.ok_or_else(status::overloaded)
}

/// Encodes `ids_at_source`, or else this member's leases, if `caller` may list them. A refusal is
/// logged.
async fn list_if_allowed(
    call: &Call,
    caller: Caller,
    header: Option<pb::ResponseHeader>,
    ids_at_source: Option<Vec<i64>>,
) -> Result<EncodedResponse, Status> {
    let context = &call.worker.context;
    let reader = context.replica.reader.clone();
    let keeper = Arc::clone(&context.replica.leases);
    // With auth, the check reads the keys of every lease.
    let is_long = context.replica.status.auth().is_enabled() || keeper.count() > FEW_LEASES;
    let list = move || {
        let ids = ids_at_source.unwrap_or_else(|| keeper.by_deadline());
        Ok(check_rights(&reader, &caller, &ids)?.map(|()| {
            let leases = ids.into_iter().map(|id| pb::LeaseStatus { id }).collect();
            EncodedResponse::of(&pb::LeaseLeasesResponse { header, leases })
        }))
    };
    let pools = &context.admission.read_pools;
    let rows_to_read = if is_long { StoredRows::Many } else { StoredRows::None };
    let verdict = pools.read_rows(rows_to_read, &pools.lists, Some(&call.record), list).await?;
    verdict.map_err(|error| call.refuse(error))
}

/// Checks that `caller` may read the keys of all these leases. A refusal is the inner error, so
/// that the handler can log it. The outer error is a failure to read.
fn check_rights(
    reader: &Reader,
    caller: &Caller,
    ids: &[i64],
) -> Result<Result<(), AuthError>, Unreadable> {
    // A check takes memory for each of its leases. The caller is checked even if there is no lease.
    let mut parts = ids.chunks(FEW_LEASES).chain(ids.is_empty().then_some(ids));
    match parts.try_for_each(|part| reader.check_rights(caller, &Listed(part))) {
        Ok(()) => Ok(Ok(())),
        Err(Unreadable::Rejected(Rejection::Auth(refusal))) => Ok(Err(refusal)),
        Err(unreadable) => Err(unreadable),
    }
}
