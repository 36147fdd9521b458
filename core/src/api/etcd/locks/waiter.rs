//! Acquires a lock, or the leadership of an election.
//!
//! The keys under a name form a *queue*, in the order of their creation. A call puts its key, and
//! waits until that key is the first. A *place* is a key with its create revision. The call follows
//! the queue through a *mirror*, which is this member's in-memory copy of it. If the call gives up,
//! its key is deleted, so that it does not block the keys behind it.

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

/// Puts the call's key, and waits until it is the first. The key is deleted if the call is
/// cancelled, passes its deadline or loses its rights. It stays if the client is told to ask
/// another member.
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
        queued.keep();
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
    let (mut queued, found, revision) = call.outcome_of(putting).await?;
    queued.has_made_key = found == Found::Nothing;
    // A candidate whose key already exists with another value keeps its place, and updates the
    // value.
    if let (Found::OtherValue, Some(value)) = (found, value) {
        let txn = commands::proclaim(&queued.place, value, lease);
        match calls::propose(call, txn).await {
            Ok(decided) if decided.has_succeeded => {}
            Ok(_failed) => return Err(gone.into()),
            Err(error) => {
                queued.keep();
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

/// Puts the key unless it exists. Returns the key's place in the queue, what was stored under the
/// key before, and the revision of the transaction.
async fn put(
    call: Arc<Call>,
    registration: Registration,
    key: Bytes,
    value: Option<Bytes>,
    lease: i64,
) -> Result<(Queued, Found, i64), Status> {
    let kept = call.worker.context.replica.reader.keep();
    let value = value.unwrap_or_default();
    let txn = commands::enter(&key, value.clone(), lease);
    let written = calls::write(&call, Command::Txn(txn)).await?;
    let revision = written.revision();
    let existing = match written {
        Written::Here(Response::Txn(response), _) if response.succeeded => None,
        Written::Here(Response::Txn(response), _) => {
            Some(existing(&call, response, &kept, &value)?)
        }
        other => existing_at_source(other.decode()?, &value)?,
    };
    let (create, found) = existing.unwrap_or((revision, Found::Nothing));
    Ok((Queued::new(&call.worker, registration, Place { create, key }), found, revision))
}

/// Returns the create revision of the key that the transaction has found, and whether its value
/// equals `value`.
fn existing(
    call: &Call,
    mut response: TxnResponse,
    kept: &Kept,
    value: &[u8],
) -> Result<(i64, Found), Status> {
    let Some(OperationResponse::Range(range)) = response.results.pop().map(|it| it.response) else {
        return Err(status::unexpected());
    };
    let mut rows = call.worker.context.replica.reader.list_at(range, kept);
    let mut found = None;
    let read = rows.read(Detail::Whole, &mut |row| {
        let fields = row.fields();
        found = Some((fields.create, Found::of(fields.value, value)));
        Taken::More
    });
    read.map_err(|error| status::after_write(status::unreadable(&error)))?;
    found.ok_or_else(status::unexpected)
}

/// Like [`existing`], for a transaction that a standby has forwarded to its source cluster. Returns
/// `None` if the transaction has created the key.
fn existing_at_source(
    mut response: pb::TxnResponse,
    value: &[u8],
) -> Result<Option<(i64, Found)>, Status> {
    if response.succeeded {
        return Ok(None);
    }
    let row = match response.responses.pop().and_then(|it| it.response) {
        Some(pb::response_op::Response::ResponseRange(mut range)) => range.kvs.pop(),
        _ => None,
    };
    let row = row.ok_or_else(status::unexpected)?;
    Ok(Some((row.create_revision, Found::of(&row.value, value))))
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
        let compare_first =
            |mirror: &Mirror| mirror.first().map(|(first, since)| (first.cmp(place), since));
        let store = calls::store(context);
        let first = registration.ask(store, Some(&call.record), compare_first).await?;
        // The revision since which the call's own place has been the first, or `None` if it is not
        // the first.
        let first_since = match first {
            Some((order, since)) if order.is_eq() => Some(since),
            _ => None,
        };
        let was_free = first_since.is_some_and(|since| since <= entered_at);
        if context.queues.is_stopping() && !was_free {
            return Err(status::STOPPED.into());
        }
        if first_since.is_some() && !was_free {
            // Catch up before granting the lock: this member may be far behind, and the lease may
            // have ended long ago.
            let _waiting = Waiting(&call.record);
            tokio::select! {
                linear = Box::pin(forward::catch_up(&call.worker)) => match linear {
                    // The call keeps waiting while there is no quorum.
                    Err(RequestError::Unavailable(Unavailable::TimedOut)) => continue,
                    linear => linear?,
                },
                () = registration.woken() => continue,
            }
        }
        let rights = Rights { queue: &registration.range, key: &place.key };
        Box::pin(call.authorize(&rights)).await?;
        let (Some(_), revision) = calls::read(context, place)? else { return Ok(None) };
        if first_since.is_some() && registration.grant(place) {
            return Ok(Some(if was_free { entered_at } else { revision }));
        }
        // The time counts as a wait for the lock only if an older key is ahead. Otherwise the call
        // merely waits for the event of its own put to reach the mirror.
        let is_behind = first.is_some_and(|(order, _)| order.is_lt());
        let _waiting = is_behind.then(|| Waiting(&call.record));
        registration.woken().await;
    }
}

/// When dropped, records the elapsed time as time spent waiting for admission. A long wait for a
/// lock then does not cause the call to be reported as slow.
struct Waiting<'r>(&'r CallRecord);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.pass(Stage::Admitted);
    }
}

/// A clean-up gives up after this time. The key then stays until its lease ends.
const GIVE_UP_AFTER: Duration = Duration::from_secs(60);
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// A call's place in a queue. Dropping it deletes the key, unless [`Self::keep`] was called.
pub(super) struct Queued {
    worker: Arc<Worker>,
    /// `None` after [`Self::keep`].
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

    pub(super) fn keep(&mut self) {
        self.registration = None;
    }
}

impl Drop for Queued {
    fn drop(&mut self) {
        let Some(mut registration) = self.registration.take() else { return };
        // The key stays in two cases. A stopping member closes its connections, and their clients
        // resume waiting at another member. And `leave` refuses if another call was granted the
        // key.
        if self.worker.context.queues.is_stopping() || !registration.leave(&self.place) {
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
