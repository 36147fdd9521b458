//! The handler of LeaseLeases, which lists the ids of all leases.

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

/// The ids of all leases. As in etcd, the list is not filtered, so the caller needs the right to
/// read the keys of every lease.
struct AllLeases(Vec<i64>);

impl AllLeases {
    /// Returns the ids if `caller` may read the keys of all these leases. A refusal is the inner
    /// error, so that the handler can log it. The outer error is a failure to read.
    fn into_ids_if_allowed(
        self,
        reader: &Reader,
        caller: &Caller,
    ) -> Result<Result<Vec<i64>, AuthError>, Unreadable> {
        match reader.check_rights(caller, &self) {
            Ok(()) => Ok(Ok(self.0)),
            Err(Unreadable::Rejected(Rejection::Auth(refusal))) => Ok(Err(refusal)),
            Err(unreadable) => Err(unreadable),
        }
    }
}

impl Needs for AllLeases {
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
    let all = AllLeases(ids_at_source.unwrap_or_else(|| context.replica.leases.by_deadline()));
    let ids = authorize_listing(&call, caller, all).await?;

    let leases = ids.into_iter().map(|id| pb::LeaseStatus { id }).collect();
    let response = EncodedResponse::of(&pb::LeaseLeasesResponse { header, leases });
    memory.resize(response.len());
    Ok(EncodedResponse { memory: Some(memory), ..response })
}

/// Waits until the memory budget has room for a list of this member's leases, and reserves it.
async fn reserve_response_memory(call: &Call) -> Result<Share, Status> {
    let expected_bytes = call.worker.context.replica.leases.count() * LISTED_LEASE_BYTES;
    // The first bytes of a response are not charged to the budget.
    let charged_bytes = expected_bytes.saturating_sub(UNCOUNTED_BYTES);
    let empty_share = call.memory(MemoryKind::Responses).for_message(expected_bytes);
    empty_share.wait_for(charged_bytes, Turn::Begins).await.ok_or_else(status::overloaded)
}

/// Returns the ids of `all` if `caller` may list them. A refusal is logged.
async fn authorize_listing(
    call: &Call,
    caller: Caller,
    all: AllLeases,
) -> Result<Vec<i64>, Status> {
    let context = &call.worker.context;
    let reader = context.replica.reader.clone();
    let check = move || all.into_ids_if_allowed(&reader, &caller);
    let pools = &context.admission.read_pools;
    // With auth, the check reads the keys of every lease.
    let has_auth = context.replica.status.auth().is_enabled();
    let rows_to_read = if has_auth { StoredRows::Many } else { StoredRows::None };
    let verdict = pools.read_rows(rows_to_read, &pools.lists, Some(&call.record), check).await?;
    verdict.map_err(|error| call.refuse(error))
}
