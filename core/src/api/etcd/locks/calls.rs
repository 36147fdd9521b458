//! Helpers for the handlers of the services Lock and Election.
//!
//! Each lock or election has a name. The keys under that name form its *queue*, in the order of
//! their creation, and the first key holds the lock or leads. A *place* is a key together with its
//! create revision.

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
use crate::api::limits::MemoryKind;
use crate::api::status;
use crate::api::worker::call::Call;
use crate::api::worker::context::Context;
use crate::api::worker::queues::Registration;
use crate::api::worker::read_pools::ReadPools;
use crate::replica::Reader;

/// The time to live, in seconds, of the lease that a request without one gets. Nothing renews it.
const DEFAULT_TTL: i64 = 60;
/// The approximate size of a command in the Raft log, excluding its keys and values.
const COMMAND_BYTES: usize = 100;
/// The fixed memory that is charged for a waiting call, in addition to the charge for the call
/// itself.
const REGISTRATION_BYTES: usize = 1 << 10;
/// A waiting call is also charged for this many copies of the name of its lock or election.
const NAME_COPIES: usize = 8;

/// Converts an error to the form in which these services send it. As in etcd, an error of the store
/// keeps its text, but gets the code Unknown. Errors after which a client should try again keep
/// their code.
pub(super) fn to_lock_error(error: Status) -> Status {
    use Code::{Cancelled, DeadlineExceeded, Internal, ResourceExhausted, Unavailable};
    match error.code() {
        Unavailable | DeadlineExceeded | Cancelled | Internal | ResourceExhausted => error,
        _ => Status::unknown(error.message()),
    }
}

/// Executes a command. NOSPACE is given the code Unknown here, like other errors of the store. It
/// normally shares the code ResourceExhausted with rate limits, so [`to_lock_error`] would leave
/// it unchanged.
pub(super) async fn write(call: &Call, command: Command) -> Result<Written, Status> {
    forward::write(call, command).await.map_err(|error| match error {
        RequestError::Rejected(Rejection::NoSpace) => Status::unknown(error.to_string()),
        other => other.into(),
    })
}

/// Refuses a command if the `bytes` of its keys and values make it larger than the request limit.
pub(super) fn check_size(call: &Call, bytes: usize) -> Result<(), Status> {
    let fits = bytes + COMMAND_BYTES <= call.worker.context.settings().limits.max_request_bytes;
    if fits { Ok(()) } else { Err(status::REQUEST_TOO_LARGE.into()) }
}

/// Returns `lease`, or grants a new lease if `lease` is 0.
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

/// Like [`write()`], for a transaction of which only the outcome is needed.
pub(super) async fn propose(call: &Call, txn: Txn) -> Result<Decided, Status> {
    let written = write(call, Command::Txn(txn)).await?;
    let revision = written.revision();
    let has_succeeded = match written {
        Written::Here(Response::Txn(response), _) => response.succeeded,
        other => other.decode::<pb::TxnResponse>()?.succeeded,
    };
    Ok(Decided { has_succeeded, revision })
}

/// Registers the call as a waiter or an observer of the queue whose keys are in `range`, so that
/// changes to the queue wake it. `key` is a waiter's own key. The call is charged for the memory of
/// the registration plus `more_bytes`.
pub(super) fn join(
    call: &Call,
    range: &KeyRange,
    key: Option<Bytes>,
    more_bytes: usize,
) -> Result<Registration, Status> {
    let bytes = REGISTRATION_BYTES + NAME_COPIES * range.start().len() + more_bytes;
    let refusal = || status::no_memory(&call.record.connection.client, status::TOO_MANY_REQUESTS);
    let memory = call.memory(MemoryKind::Streams).try_with_bytes(bytes).ok_or_else(refusal)?;
    Ok(call.worker.context.queues.join(range, key, memory))
}

/// Returns the reader and the thread pools with which a queue is read from the store.
pub(super) fn store(context: &Context) -> (&Reader, &Arc<ReadPools>) {
    (&context.replica.reader, &context.admission.read_pools)
}

/// What the store contains for a place in a queue.
pub(super) struct StoredPlace {
    /// The newest version of the place's key. It is `None` if the key was deleted, even if it has
    /// been created again since.
    pub version: Option<Version>,
    /// The revision of the read.
    pub revision: i64,
}

pub(super) fn read_place(context: &Context, place: &Place) -> Result<StoredPlace, Status> {
    // `track` records a cache miss if the read has waited for the disk.
    let cache_misses = &context.admission.read_pools.misses;
    let found = cache_misses.track(|| context.replica.reader.get(&place.key));
    let (version, revision) = found.map_err(|fault| status::fault(&fault))?;
    let version = version.filter(|version| version.fields().create == place.create);
    Ok(StoredPlace { version, revision })
}

/// Waits until the call must stop waiting, and returns the error for the client: its deadline has
/// passed, or it should go to another member. The deadline is enforced here because not every
/// client cancels its call in time.
pub(super) async fn interruption(call: Arc<Call>) -> Status {
    let deadline = call.record.deadline;
    let deadline_passed = async {
        match deadline {
            Some(deadline) => sleep_until(deadline).await,
            None => std::future::pending().await,
        }
    };
    // Like a watcher, the call waits for events, so it is sent away under the same conditions.
    tokio::select! {
        () = deadline_passed => status::DEADLINE_EXCEEDED.into(),
        error = call.worker.context.dismissal_of_watcher(call.needs_leader()) => error,
        error = call.until_refused_for_source() => error,
    }
}
