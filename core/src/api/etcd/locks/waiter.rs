//! Acquires a lock, or the leadership of an election.
//!
//! The keys under a name form a *queue*, in the order of their creation. A call puts its key, and
//! waits until that key is the first. A *place* is a key with its create revision. The call follows
//! the queue through a *mirror*, which is this member's in-memory copy of it. If the call gives up,
//! its key is deleted where that is safe, so that it does not block the keys behind it
//! (`queued.rs`).

use std::cmp::Ordering;
use std::sync::Arc;

use bytes::Bytes;
use metastore_domain::auth::{Need, Needs};
use metastore_domain::command::Access;
use metastore_domain::effects::{OperationResponse, Response, TxnResponse};
use metastore_domain::lease::locks::{Mirror, Place, commands};
use metastore_domain::view::Detail;
use metastore_domain::{Command, KeyRange};
use metastore_messages::etcdserverpb as pb;
use tonic::{Code, Status};

use super::calls;
use super::queued::Queued;
use crate::api::error::RequestError;
use crate::api::forward::{self, Written};
use crate::api::status::{self, StaticStatus};
use crate::api::telemetry::record::{CallRecord, Stage};
use crate::api::worker::call::Call;
use crate::api::worker::queues::Registration;
use crate::replica::{HistoryGuard, Slices, Taken, Unavailable};

/// A call that wants to be the first of a queue.
pub(super) struct Request {
    pub name: Bytes,
    pub lease: i64,
    /// A candidate's value. `None` for a lock: a key that exists keeps its value.
    pub value: Option<Bytes>,
    /// The error to return if the key is deleted before it becomes the first.
    pub error_if_deleted: StaticStatus,
}

/// A key that is the first of its queue.
pub(super) struct Granted {
    pub place: Place,
    pub lease: i64,
    /// The revision at which the call entered the queue.
    pub entered_at: i64,
    /// The revision at which the wait ended. It equals `entered_at` if the key was the first at
    /// once.
    pub granted_at: i64,
}

/// A waiter reads the whole queue, and writes its own key.
struct Rights<'r> {
    queue: &'r KeyRange,
    key: &'r [u8],
}

impl Needs for Rights<'_> {
    fn needs<'r>(&'r self, all: &mut Vec<Need<'r>>) {
        all.extend([Need::Range(Access::Read, self.queue), Need::Key(Access::Write, self.key)]);
    }
}

/// Puts the call's key, and waits until it is the first. If the call is cancelled, passes its
/// deadline or loses its rights, the key is deleted where that is safe (see [`Queued`]). The key
/// stays if the client is told to ask another member.
pub(super) async fn acquire(call: &Arc<Call>, request: Request) -> Result<Granted, Status> {
    let error_if_deleted = request.error_if_deleted;
    // Boxed, so that it does not make every waiting call larger.
    let Entered { mut queued, lease, entered_at } = Box::pin(enter(call, request)).await?;
    // The caller's authentication token must not expire while the call waits.
    let _token = call.hold_token();
    let outcome = tokio::select! {
        biased;
        outcome = wait(call, &mut queued, entered_at) => outcome,
        error = calls::interruption(Arc::clone(call)) => Err(error),
    };
    let needs_clean_up = match &outcome {
        // The lock was granted, or the key is already gone.
        Ok(_) => false,
        // After Unavailable, the client asks another member, and resumes waiting with the same key.
        Err(error) => error.code() != Code::Unavailable,
    };
    if !needs_clean_up {
        queued.keep_key();
    }
    let granted_at = outcome?.ok_or(error_if_deleted)?;
    Ok(Granted { place: queued.place.clone(), lease, entered_at, granted_at })
}

/// A call whose key is in the queue.
struct Entered {
    queued: Queued,
    lease: i64,
    /// The revision at which the call entered the queue.
    entered_at: i64,
}

/// Puts the call's key into the queue. If the key exists, the call takes over its place.
async fn enter(call: &Arc<Call>, request: Request) -> Result<Entered, Status> {
    let Request { name, lease, value, error_if_deleted } = request;
    // The transaction contains the key three times.
    calls::check_size(call, 3 * name.len() + value.as_ref().map_or(0, Bytes::len))?;
    let range = commands::range(&name);
    call.authorize_write(&Need::Range(Access::Read, &range)).await?;
    let lease = calls::lease_or_new(call, lease).await?;
    let key = commands::key(&name, lease);
    let more_bytes = 0;
    let mut registration = calls::join(call, &range, Some(key.clone()), more_bytes)?;
    // The mirror is loaded before the key is put, so that it knows whether the lock was free. Any
    // question loads it, so an empty one is asked.
    let store = calls::store(&call.worker.context);
    registration.query_mirror(store, Some(&call.record), |_mirror| ()).await?;
    wait_for_earlier_clean_up(call, &mut registration).await?;

    // The put has its own task, so that the key is cleaned up if the call is cancelled meanwhile.
    let putting = tokio::spawn(put(Arc::clone(call), registration, key, value.clone(), lease));
    let PutOutcome { mut queued, found, revision } = call.outcome_of(putting).await?;
    // This is set here and not in `put`, so that it stays false if the call is cancelled during
    // the put. The clean-up of such a call never deletes the first key of the queue.
    queued.may_delete_first_key = found == Found::Nothing;
    // A candidate whose key already exists with another value keeps its place, and updates the
    // value.
    if let (Found::OtherValue, Some(value)) = (found, value) {
        let txn = commands::proclaim(&queued.place, value, lease);
        match calls::propose(call, txn).await {
            Ok(decided) if decided.has_succeeded => {}
            Ok(_failed) => return Err(error_if_deleted.into()),
            Err(error) => {
                // The key stays, because it was in the queue before this call.
                queued.keep_key();
                return Err(error);
            }
        }
    }
    Ok(Entered { queued, lease, entered_at: revision })
}

/// Waits while an earlier call with the same lease, and therefore the same key, is deleting that
/// key. This call would otherwise lose its place through the deletion.
async fn wait_for_earlier_clean_up(
    call: &Arc<Call>,
    registration: &mut Registration,
) -> Result<(), Status> {
    while registration.is_being_deleted() {
        if call.worker.context.queues.is_stopping() {
            return Err(status::STOPPED.into());
        }
        tokio::select! {
            () = registration.woken() => {}
            error = calls::interruption(Arc::clone(call)) => return Err(error),
        }
    }
    Ok(())
}

/// What the store contained under the call's key before the call.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Found {
    Nothing,
    SameValue,
    OtherValue,
}

impl Found {
    fn of(stored: &[u8], value: &[u8]) -> Self {
        if stored == value { Self::SameValue } else { Self::OtherValue }
    }
}

struct PutOutcome {
    queued: Queued,
    found: Found,
    /// The revision of the transaction.
    revision: i64,
}

/// A key that was in the queue before the call tried to put it.
struct ExistingKey {
    create_revision: i64,
    found: Found,
}

/// Puts the key unless it exists.
async fn put(
    call: Arc<Call>,
    registration: Registration,
    key: Bytes,
    value: Option<Bytes>,
    lease: i64,
) -> Result<PutOutcome, Status> {
    // This guard keeps an existing key readable, even if a compaction follows.
    let read_guard = call.worker.context.replica.reader.keep();
    let value = value.unwrap_or_default();
    let txn = commands::enter(&key, value.clone(), lease);
    let written = calls::write(&call, Command::Txn(txn)).await?;
    let revision = written.revision();
    let existing = match written {
        Written::Here(Response::Txn(response), _) if response.succeeded => None,
        Written::Here(Response::Txn(response), _) => {
            Some(existing_here(&call, response, &read_guard, &value)?)
        }
        forwarded => existing_at_source(forwarded.decode()?, &value)?,
    };
    let (create, found) = match existing {
        Some(existing) => (existing.create_revision, existing.found),
        None => (revision, Found::Nothing),
    };
    let queued = Queued::new(&call.worker, registration, Place { create, key });
    Ok(PutOutcome { queued, found, revision })
}

/// Reads the key that the transaction has found in this cluster, and compares it with `value`.
fn existing_here(
    call: &Call,
    mut response: TxnResponse,
    read_guard: &HistoryGuard,
    value: &[u8],
) -> Result<ExistingKey, Status> {
    let Some(OperationResponse::Range(range)) = response.results.pop().map(|it| it.response) else {
        return Err(status::unexpected());
    };
    let mut rows = call.worker.context.replica.reader.list_at(range, read_guard);
    let mut existing = None;
    let read = rows.read(Detail::Whole, &mut |row| {
        let fields = row.fields();
        let found = Found::of(fields.value, value);
        existing = Some(ExistingKey { create_revision: fields.create, found });
        Taken::More
    });
    read.map_err(|error| status::after_write(status::unreadable(&error)))?;
    existing.ok_or_else(status::unexpected)
}

/// Like [`existing_here`], for a transaction that a standby has forwarded to its source cluster.
/// Returns `None` if the transaction has created the key.
fn existing_at_source(
    mut response: pb::TxnResponse,
    value: &[u8],
) -> Result<Option<ExistingKey>, Status> {
    if response.succeeded {
        return Ok(None);
    }
    let row = match response.responses.pop().and_then(|it| it.response) {
        Some(pb::response_op::Response::ResponseRange(mut range)) => range.kvs.pop(),
        _ => None,
    };
    let row = row.ok_or_else(status::unexpected)?;
    let found = Found::of(&row.value, value);
    Ok(Some(ExistingKey { create_revision: row.create_revision, found }))
}

/// Where the mirror shows a call's place in the queue.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Position {
    /// The lock was free, so the call's own transaction has already acquired it.
    FirstOnEntry,
    /// The place has become the first after the call entered the queue.
    FirstAfterWait,
    /// An older key is ahead of it.
    Behind,
    /// The mirror lacks the place: the event of the put has not arrived yet, or the key is gone.
    Absent,
}

impl Position {
    fn of(place: &Place, entered_at: i64, mirror: &Mirror) -> Self {
        let Some((first, first_since)) = mirror.first() else { return Self::Absent };
        match first.cmp(place) {
            Ordering::Less => Self::Behind,
            Ordering::Equal if first_since <= entered_at => Self::FirstOnEntry,
            Ordering::Equal => Self::FirstAfterWait,
            Ordering::Greater => Self::Absent,
        }
    }
}

/// Waits until the key is the first, and returns a revision at which it is. Returns `None` if the
/// key was deleted.
///
/// The mirror shows that the place has become the first, and a later read shows that the key still
/// has this place. No key can overtake another, so the key is the first at the revision of that
/// read.
async fn wait(call: &Call, queued: &mut Queued, entered_at: i64) -> Result<Option<i64>, Status> {
    let context = &call.worker.context;
    let (registration, place) = queued.registration_and_place().ok_or_else(status::unexpected)?;
    loop {
        let store = calls::store(context);
        let locate = |mirror: &Mirror| Position::of(place, entered_at, mirror);
        let position = registration.query_mirror(store, Some(&call.record), locate).await?;
        if context.queues.is_stopping() && position != Position::FirstOnEntry {
            return Err(status::STOPPED.into());
        }
        // This member may be far behind, and the lease may have ended long ago, so the member
        // catches up before it grants the lock.
        if position == Position::FirstAfterWait && !try_catch_up(call, registration).await? {
            continue;
        }

        // The call is also woken if rights change or its key is deleted, so it checks both.
        let rights = Rights { queue: &registration.range, key: &place.key };
        Box::pin(call.authorize(&rights)).await?;
        let calls::StoredPlace { version, revision } = calls::read_place(context, place)?;
        if version.is_none() {
            return Ok(None);
        }

        // `grant` fails if another call with the same lease is already deleting the key.
        match position {
            Position::FirstOnEntry if registration.grant(place) => return Ok(Some(entered_at)),
            Position::FirstAfterWait if registration.grant(place) => return Ok(Some(revision)),
            Position::Behind => {
                let _waiting = LockWait(&call.record);
                registration.woken().await;
            }
            // No older key is ahead, so this time does not count as a wait for the lock.
            Position::FirstOnEntry | Position::FirstAfterWait | Position::Absent => {
                registration.woken().await;
            }
        }
    }
}

/// Waits until this member has applied every acknowledged write. Returns `false` if the call was
/// woken first, or if the wait has timed out: the call keeps waiting while there is no quorum.
async fn try_catch_up(call: &Call, registration: &mut Registration) -> Result<bool, Status> {
    let _waiting = LockWait(&call.record);
    tokio::select! {
        caught_up = Box::pin(forward::catch_up_with_source(&call.worker)) => match caught_up {
            Ok(()) => Ok(true),
            Err(RequestError::Unavailable(Unavailable::TimedOut)) => Ok(false),
            Err(error) => Err(error.into()),
        },
        () = registration.woken() => Ok(false),
    }
}

/// Marks a wait for the lock. When it is dropped, the call's time so far is recorded as the stage
/// before the call's admission. A long wait then does not cause the call to be reported as slow.
struct LockWait<'r>(&'r CallRecord);

impl Drop for LockWait<'_> {
    fn drop(&mut self) {
        self.0.pass(Stage::Admitted);
    }
}
