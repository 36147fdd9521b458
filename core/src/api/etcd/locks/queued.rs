//! Deletes the key of a call that has given up waiting for a lock or an election, so that the key
//! does not block the keys behind it (docs/design/requests.md#a-waiter-gives-up).
//!
//! The keys of a lock form a *queue*, whose first key holds the lock. A *place* is a key with its
//! create revision. A waiting call has a [`Registration`] with this member, through which it is
//! woken, and reads the *mirror*, the member's in-memory copy of the queue.

use std::sync::Arc;
use std::time::Duration;

use metastore_domain::Command;
use metastore_domain::lease::locks::{Place, commands};
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use super::calls;
use crate::api::forward;
use crate::api::worker::context::Context;
use crate::api::worker::queues::Registration;
use crate::api::worker::state::Worker;

/// A clean-up gives up after this time. The key then stays until its lease ends.
const GIVE_UP_AFTER: Duration = Duration::from_secs(60);
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// A call's place in a queue. Dropping it deletes the key, unless [`Self::keep_key`] was called.
pub(super) struct Queued {
    worker: Arc<Worker>,
    /// `None` after [`Self::keep_key`].
    registration: Option<Registration>,
    pub place: Place,
    /// Whether the clean-up may delete the key even if it is the first in the queue, within the
    /// limits that [`delete`] describes. This is set once the call learns that its own put has
    /// created the key, so it stays false if the call is cancelled during the put.
    pub may_delete_first_key: bool,
}

impl Queued {
    pub(super) fn new(worker: &Arc<Worker>, registration: Registration, place: Place) -> Self {
        Self {
            worker: Arc::clone(worker),
            registration: Some(registration),
            place,
            may_delete_first_key: false,
        }
    }

    /// Returns `None` after [`Self::keep_key`].
    pub(super) fn registration_and_place(&mut self) -> Option<(&mut Registration, &Place)> {
        self.registration.as_mut().map(|registration| (registration, &self.place))
    }

    /// Ends the call's registration, so that the key is not deleted when this value is dropped.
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
        let deleting = delete(worker, registration, place, self.may_delete_first_key);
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
/// election timeout, and under the same leader. These limits do not exclude the race with such a
/// retry, which etcd has too, but they keep it short. A standby never deletes the first key,
/// because its source cluster may execute a forwarded request at any later time.
async fn delete(
    worker: Arc<Worker>,
    mut registration: Registration,
    place: Place,
    may_delete_first_key: bool,
) -> Result<(), Status> {
    let context = &worker.context;
    let member_status = &context.replica.status;
    let leader_changes = member_status.state().leader_changes;
    let _permit = context.queues.cleanups.acquire().await;
    let resign_deadline = Instant::now() + context.settings().raft.election_timeout;
    // The outcome of each transaction is ignored. The next iteration reads whether the key is gone.
    while !context.queues.is_stopping() {
        let is_key_gone = calls::read_place(context, &place)?.version.is_none();
        if is_key_gone {
            break;
        }
        let ahead = places_ahead(context, &mut registration, &place).await?;
        let has_same_leader =
            member_status.leader() != 0 && member_status.state().leader_changes == leader_changes;
        let may_resign = may_delete_first_key && has_same_leader && !member_status.is_standby();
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

/// Returns up to two places that are ahead of `place` in the mirror, or none if it is the first.
async fn places_ahead(
    context: &Context,
    registration: &mut Registration,
    place: &Place,
) -> Result<Vec<Place>, Status> {
    // The mirror is loaded from the store if it is not current. The call has ended, so there is no
    // record of a call to which that read belongs.
    let store = calls::store(context);
    let call_record = None;
    registration.query_mirror(store, call_record, |mirror| mirror.queue().ahead_of(place)).await
}
