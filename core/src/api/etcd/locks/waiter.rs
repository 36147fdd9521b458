//! Acquires a lock, or the leadership of an election.
//!
//! The keys under a name form a *queue*, in the order of their creation. A call puts its key, and
//! waits until that key is the first. A *place* is a key with its create revision. The call follows
//! the queue through a *mirror*, which is this member's in-memory copy of it. If the call gives up,
//! its key is deleted where that is safe, so that it does not block the keys behind it.

use std::cmp::Ordering;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use metastore_domain::auth::{Need, Needs};
use metastore_domain::command::Access;
use metastore_domain::effects::{OperationResponse, Response, TxnResponse};
use metastore_domain::lease::locks::{Mirror, Place, commands};
use metastore_domain::view::Detail;
use metastore_domain::{Command, KeyRange};
use metastore_messages::etcdserverpb as pb;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status};

use super::calls;
use crate::api::error::RequestError;
use crate::api::forward::{self, Written};
use crate::api::status::{self, StaticStatus};
use crate::api::telemetry::record::{CallRecord, Stage};
use crate::api::worker::call::Call;
use crate::api::worker::queues::Registration;
use crate::api::worker::state::Worker;
use crate::replica::{Kept, Slices, Taken, Unavailable};

/// A call that wants to be the first of a queue.
pub(super) struct Request {
    pub name: Bytes,
    pub lease: i64,
    /// A candidate's value. `None` for a lock: a key that exists keeps its value.
    pub value: Option<Bytes>,
    /// The error to return if the key is deleted before it becomes the first.
    pub gone: StaticStatus,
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
/// deadline or loses its rights, the key is deleted where that is safe (see [`delete`]). The key
/// stays if the client is told to ask another member.
pub(super) async fn acquire(call: &Arc<Call>, request: Request) -> Result<Granted, Status> {
    let gone = request.gone;
    // Boxed, so that it does not make every waiting call larger.
    let Entered { mut queued, lease, entered_at } = Box::pin(enter(call, request)).await?;
    let _token = call.hold_token();
    let ended = tokio::select! {
        biased;
        ended = wait(call, &mut queued, entered_at) => ended,
        error = calls::interruption(Arc::clone(call)) => Err(error),
    };
    let keeps_key = match &ended {
        Ok(_) => true,
        Err(error) => error.code() == Code::Unavailable,
    };
    if keeps_key {
        queued.keep_key();
    }
    let granted_at = ended?.ok_or(gone)?;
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
    let Request { name, lease, value, gone } = request;
    // The transaction contains the key three times.
    calls::check_size(call, 3 * name.len() + value.as_ref().map_or(0, Bytes::len))?;
    let range = commands::range(&name);
    call.authorize_write(&Need::Range(Access::Read, &range)).await?;
    let lease = calls::lease_or_new(call, lease).await?;
    let key = commands::key(&name, lease);
    let mut registration = calls::join(call, &range, Some(key.clone()), 0)?;
    let context = &call.worker.context;
    // Load the mirror before the key is put, so that the mirror knows whether the lock was free.
    registration.ask(calls::store(context), Some(&call.record), |_| ()).await?;
    // An earlier call with the same lease has the same key. If that key is being deleted, wait for
    // the deletion, or this call would lose its place through it.
    while registration.is_being_deleted() {
        if context.queues.is_stopping() {
            return Err(status::STOPPED.into());
        }
        tokio::select! {
            () = registration.woken() => {}
            error = calls::interruption(Arc::clone(call)) => return Err(error),
        }
    }

    // The put has its own task, so that the key is cleaned up if the call is cancelled meanwhile.
    let putting = tokio::spawn(put(Arc::clone(call), registration, key, value.clone(), lease));
    let PutOutcome { mut queued, found, revision } = call.outcome_of(putting).await?;
    // This is set here and not in `put`, so that it stays false for a cancelled call.
    queued.has_made_key = found == Found::Nothing;
    // A candidate whose key already exists with another value keeps its place, and updates the
    // value.
    if let (Found::OtherValue, Some(value)) = (found, value) {
        let txn = commands::proclaim(&queued.place, value, lease);
        match calls::propose(call, txn).await {
            Ok(decided) if decided.has_succeeded => {}
            Ok(_failed) => return Err(gone.into()),
            Err(error) => {
                queued.keep_key();
                return Err(error);
            }
        }
    }
    Ok(Entered { queued, lease, entered_at: revision })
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
    let kept = call.worker.context.replica.reader.keep();
    let value = value.unwrap_or_default();
    let txn = commands::enter(&key, value.clone(), lease);
    let written = calls::write(&call, Command::Txn(txn)).await?;
    let revision = written.revision();
    let existing = match written {
        Written::Here(Response::Txn(response), _) if response.succeeded => None,
        Written::Here(Response::Txn(response), _) => {
            Some(existing_here(&call, response, &kept, &value)?)
        }
        other => existing_at_source(other.decode()?, &value)?,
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
    kept: &Kept,
    value: &[u8],
) -> Result<ExistingKey, Status> {
    let Some(OperationResponse::Range(range)) = response.results.pop().map(|it| it.response) else {
        return Err(status::unexpected());
    };
    let mut rows = call.worker.context.replica.reader.list_at(range, kept);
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
#[derive(Clone, Copy)]
enum Position {
    /// The place has been the first since this revision.
    First { since: i64 },
    /// An older key is ahead of it.
    Behind,
    /// The mirror lacks the place: the event of the put has not arrived yet, or the key is gone.
    Absent,
}

impl Position {
    fn of(place: &Place, mirror: &Mirror) -> Self {
        let Some((first, since)) = mirror.first() else { return Self::Absent };
        match first.cmp(place) {
            Ordering::Less => Self::Behind,
            Ordering::Equal => Self::First { since },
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
    let (registration, place) = queued.registration().ok_or_else(status::unexpected)?;
    loop {
        let store = calls::store(context);
        let locate = |mirror: &Mirror| Position::of(place, mirror);
        let position = registration.ask(store, Some(&call.record), locate).await?;
        let is_first = matches!(position, Position::First { .. });
        // If the lock was free, the call's own transaction has already acquired it.
        let was_free = matches!(position, Position::First { since } if since <= entered_at);
        if context.queues.is_stopping() && !was_free {
            return Err(status::STOPPED.into());
        }
        if is_first && !was_free {
            // Catch up before granting the lock: this member may be far behind, and the lease may
            // have ended long ago.
            let _waiting = WaitTimer(&call.record);
            tokio::select! {
                caught_up = Box::pin(forward::catch_up(&call.worker)) => match caught_up {
                    // The call keeps waiting while there is no quorum.
                    Err(RequestError::Unavailable(Unavailable::TimedOut)) => continue,
                    other => other?,
                },
                () = registration.woken() => continue,
            }
        }
        let rights = Rights { queue: &registration.range, key: &place.key };
        Box::pin(call.authorize(&rights)).await?;
        let (Some(_version), revision) = calls::read(context, place)? else { return Ok(None) };
        if is_first {
            // This fails if another call with the same lease is already deleting the key.
            let is_granted = registration.grant(place);
            if is_granted {
                return Ok(Some(if was_free { entered_at } else { revision }));
            }
        }
        // The time counts as a wait for the lock only if an older key is ahead. Otherwise the call
        // merely waits for the event of its own put to reach the mirror.
        let is_behind = matches!(position, Position::Behind);
        let _waiting = is_behind.then(|| WaitTimer(&call.record));
        registration.woken().await;
    }
}

/// When dropped, records the elapsed time as time spent waiting for admission. A long wait for a
/// lock then does not cause the call to be reported as slow.
struct WaitTimer<'r>(&'r CallRecord);

impl Drop for WaitTimer<'_> {
    fn drop(&mut self) {
        self.0.pass(Stage::Admitted);
    }
}

/// A clean-up gives up after this time. The key then stays until its lease ends.
const GIVE_UP_AFTER: Duration = Duration::from_secs(60);
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// A call's place in a queue. Dropping it deletes the key, unless [`Self::keep_key`] was called.
pub(super) struct Queued {
    worker: Arc<Worker>,
    /// `None` after [`Self::keep_key`].
    registration: Option<Registration>,
    pub place: Place,
    /// This call has created the key, and had not been cancelled when the put completed.
    pub has_made_key: bool,
}

impl Queued {
    pub(super) fn new(worker: &Arc<Worker>, registration: Registration, place: Place) -> Self {
        Self {
            worker: Arc::clone(worker),
            registration: Some(registration),
            place,
            has_made_key: false,
        }
    }

    pub(super) fn registration(&mut self) -> Option<(&mut Registration, &Place)> {
        self.registration.as_mut().map(|registration| (registration, &self.place))
    }

    pub(super) fn keep_key(&mut self) {
        self.registration = None;
    }
}

impl Drop for Queued {
    fn drop(&mut self) {
        let Some(mut registration) = self.registration.take() else { return };
        // A stopping member closes its connections, and their clients resume waiting at another
        // member, so the key stays.
        if self.worker.context.queues.is_stopping() {
            return;
        }
        // The key also stays if another call was granted the lock with it.
        let may_delete = registration.leave(&self.place);
        if !may_delete {
            return;
        }
        let worker = Arc::clone(&self.worker);
        let place = self.place.clone();
        let deleting = delete(worker, registration, place, self.has_made_key);
        tokio::spawn(async move {
            if !matches!(timeout(GIVE_UP_AFTER, deleting).await, Ok(Ok(()))) {
                tracing::debug!("the key of a cancelled waiter stays until its lease ends");
            }
        });
    }
}

/// Deletes the key of a waiter that has given up. The member does this with its own rights.
///
/// The client may meanwhile have called again at another member, with the same lease and therefore
/// the same key. If that call were granted the lock and the key were then deleted, the lock could
/// have two holders. A key is therefore normally deleted only while an older key exists
/// (`withdraw`).
///
/// The first key of a queue is deleted (`resign`) only by the call that created it, within one
/// election timeout, and under the same leader. A standby never deletes the first key, because its
/// source cluster may execute a forwarded request at any later time.
async fn delete(
    worker: Arc<Worker>,
    mut registration: Registration,
    place: Place,
    has_made_key: bool,
) -> Result<(), Status> {
    let context = &worker.context;
    let status = &context.replica.status;
    let leader_changes = status.state().leader_changes;
    let _permit = context.queues.cleanups.acquire().await;
    let resign_deadline = Instant::now() + context.settings().raft.election_timeout;
    // The outcome of each transaction is ignored. The next iteration reads whether the key is gone.
    while !context.queues.is_stopping() {
        let (Some(_), _revision) = calls::read(context, &place)? else { break };
        let store = calls::store(context);
        let ahead = registration.ask(store, None, |mirror| mirror.queue().ahead_of(&place)).await?;
        let has_same_leader =
            status.leader() != 0 && status.state().leader_changes == leader_changes;
        let may_resign = has_made_key && has_same_leader && !status.is_standby();
        let (txn, deadline) = if !ahead.is_empty() {
            (commands::withdraw(&place, &ahead), None)
        } else if may_resign && Instant::now() < resign_deadline {
            (commands::resign(&place), Some(resign_deadline))
        } else {
            break;
        };
        let writing = forward::write_as_member(&worker, deadline, Command::Txn(txn));
        // Boxed, so that the clean-ups that wait for a permit stay small.
        if Box::pin(writing).await.is_err() {
            sleep(RETRY_AFTER).await;
        }
    }
    Ok(())
}
