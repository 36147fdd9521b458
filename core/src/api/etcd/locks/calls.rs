//! What the handlers of both services share.

use std::sync::Arc;

use bytes::Bytes;
use metastore_domain::command::Txn;
use metastore_domain::effects::Response;
use metastore_domain::lease::locks::Place;
use metastore_domain::{Command, KeyRange, Rejection, Version};
use metastore_messages::etcdserverpb as pb;
use tokio::time::sleep_until;
use tonic::{Code, Status};

use crate::api::error::RequestError;
use crate::api::etcd::lease;
use crate::api::forward::{self, Written};
use crate::api::limits::Held;
use crate::api::status;
use crate::api::worker::call::Call;
use crate::api::worker::context::Context;
use crate::api::worker::queues::Registration;
use crate::api::worker::read_pools::ReadPools;
use crate::replica::Reader;

/// The time to live, in seconds, of the lease that a request without one gets. Nothing renews it.
const DEFAULT_TTL: i64 = 60;
/// About the bytes of a command in the raft log besides its keys and values.
const COMMAND_BYTES: usize = 100;
/// What a call that waits is charged besides the call itself and the copies of its name.
const REGISTRATION_BYTES: usize = 1 << 10;
const NAME_COPIES: usize = 8;

/// An error as these services send it. As in etcd, an error of the store keeps its text and gets
/// the code Unknown. Errors after which a client should try again keep their code.
pub(super) fn uncoded(error: Status) -> Status {
    use Code::{Cancelled, DeadlineExceeded, Internal, ResourceExhausted, Unavailable};
    match error.code() {
        Unavailable | DeadlineExceeded | Cancelled | Internal | ResourceExhausted => error,
        _ => Status::unknown(error.message()),
    }
}

/// Executes a command. A lack of space is an error of the store, although it has the code of a
/// rate limit.
pub(super) async fn write(call: &Call, command: Command) -> Result<Written, Status> {
    forward::write(call, command).await.map_err(|error| match error {
        RequestError::Rejected(Rejection::NoSpace) => Status::unknown(error.to_string()),
        other => other.into(),
    })
}

/// Refuses a command whose keys and values take `bytes`, if that is more than a request may have.
pub(super) fn check_size(call: &Call, bytes: usize) -> Result<(), Status> {
    let fits = bytes + COMMAND_BYTES <= call.worker.context.settings().limits.max_request_bytes;
    if fits { Ok(()) } else { Err(status::REQUEST_TOO_LARGE.into()) }
}

/// The lease of the request, or a new one if it has none.
pub(super) async fn lease_or_new(call: &Call, lease: i64) -> Result<i64, Status> {
    if lease != 0 {
        return Ok(lease);
    }
    let id = lease::random_id();
    let ttl = DEFAULT_TTL.max(call.worker.context.min_lease_ttl());
    write(call, Command::LeaseGrant { id, ttl }).await?;
    Ok(id)
}

/// The outcome of a transaction.
pub(super) struct Decided {
    /// Whether its compares have succeeded.
    pub has_succeeded: bool,
    pub revision: i64,
}

pub(super) async fn propose(call: &Call, txn: Txn) -> Result<Decided, Status> {
    let written = write(call, Command::Txn(txn)).await?;
    let revision = written.revision();
    let has_succeeded = match written {
        Written::Here(Response::Txn(response), _) => response.succeeded,
        other => other.decode::<pb::TxnResponse>()?.succeeded,
    };
    Ok(Decided { has_succeeded, revision })
}

/// Registers the call with the name of `range`. It is charged `more_bytes` beyond the usual.
pub(super) fn join(
    call: &Call,
    range: &KeyRange,
    key: Option<Bytes>,
    more_bytes: usize,
) -> Result<Registration, Status> {
    let bytes = REGISTRATION_BYTES + NAME_COPIES * range.start().len() + more_bytes;
    let refusal = || status::no_memory(&call.record.connection.client, status::TOO_MANY_REQUESTS);
    let memory = call.memory(Held::Streams).take(bytes).ok_or_else(refusal)?;
    Ok(call.worker.context.queues.join(range, key, memory))
}

/// Where a queue is read from.
pub(super) fn store(context: &Context) -> (&Reader, &Arc<ReadPools>) {
    (&context.replica.reader, &context.admission.read_pools)
}

/// The key's newest version if it still has this place, and the revision of the read.
pub(super) fn read(context: &Context, place: &Place) -> Result<(Option<Version>, i64), Status> {
    let found =
        context.admission.read_pools.misses.observe(|| context.replica.reader.get(&place.key));
    let (version, revision) = found.map_err(|fault| status::fault(&fault))?;
    Ok((version.filter(|version| version.fields().create == place.create), revision))
}

/// Returns the error that ends a wait: the deadline has passed, or the client should go to another
/// member. Not every client cancels its call at the deadline.
pub(super) async fn interruption(call: Arc<Call>) -> Status {
    let deadline = call.record.deadline;
    let passed = async {
        sleep_until(deadline?).await;
        Some(())
    };
    tokio::select! {
        Some(()) = passed => status::DEADLINE_EXCEEDED.into(),
        error = call.worker.context.dismissal_of_watcher(call.needs_leader()) => error,
    }
}
