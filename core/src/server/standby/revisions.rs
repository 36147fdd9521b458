//! Copies the revisions of a source cluster into its standby, which is a live copy of that cluster.
//!
//! The standby's leader watches the source, and proposes each revision as one raft entry. The
//! revisions pass through a pipeline in order, many at a time: they are received (`Watches`), wait
//! for room in a *window* of bytes (`Intake`), get the TTLs of their new leases, and are proposed.
//!
//! A very large revision arrives in several *parts*, and is *condensed* to fit one entry. For
//! example, the deletes of adjacent keys are replaced by the delete of one range.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use metastore_domain::alarm::AlarmKind;
use metastore_domain::command::{Follow, KeyChange, SourceRevision};
use metastore_domain::standby::{Condenser, Part};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{sleep, timeout};

use super::session::{Failure, Session};
use super::watches::Watches;
use crate::api::standby::Task;
use crate::restore::StateSize;

/// The most proposals that may wait to be applied. This is below the limit of the replica's inbox.
const ENTRIES_MAX: usize = 2000;
/// The size of the window: the most bytes that may wait to be applied. This is also below the limit
/// of the replica's inbox.
const WINDOW_BYTES: usize = 8 << 20;
/// [`Intake::looked_up_leases`] is cleared when it contains more leases than this.
const LOOKED_UP_LEASES_MAX: usize = ENTRIES_MAX;
/// Revisions that may wait for the time to live of their leases.
const LOOKUPS_MAX: usize = 128;
/// After this time a revision is proposed without the TTL, and `leases.rs` looks it up later.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// The TTL for a lease that has already ended at the source. A later revision deletes its keys.
const ENDED_TTL: i64 = 1;
/// The largest entry, unless this member accepts larger requests.
const ENTRY_BYTES_MAX: usize = 16 << 20;
/// Copying is reported as working once it has run for this time, and has either copied a revision
/// or found none to copy.
const HEALTHY_AFTER: Duration = Duration::from_secs(2);
/// How often a paused standby checks that it can still follow.
const PAUSED_INTERVAL: Duration = Duration::from_secs(1);

/// A revision that has its share of the window.
struct Admitted<'w> {
    revision: SourceRevision,
    /// The leases that it names, and that the standby lacks.
    new_leases: Vec<i64>,
    _permit: Option<SemaphorePermit<'w>>,
}

/// The stage of the pipeline that takes each revision from the watches, and waits until the window
/// has room for it.
struct Intake<'s> {
    session: &'s Session<'s>,
    watches: Watches<'s>,
    window: &'s Semaphore,
    /// The leases whose TTL an earlier revision already looks up. The set is cleared when it grows
    /// large, which only causes repeated lookups.
    looked_up_leases: BTreeSet<i64>,
}

/// Copies revisions until something fails.
pub(super) async fn copy(session: &Session<'_>) -> Result<Infallible, Failure> {
    wait_for_alarms(session).await?;
    let first_to_copy = session.revision() + 1;
    let window = Semaphore::new(WINDOW_BYTES);
    let intake = Intake {
        session,
        watches: Watches::new(session),
        window: &window,
        looked_up_leases: BTreeSet::new(),
    };
    // An error is the last item of the stream. It passes the same queues as the revisions, so all
    // revisions that have arrived before it are applied.
    let admitted = stream::unfold(Some(intake), async |unless_failed| {
        let mut intake = unless_failed?;
        let next = intake.next().await;
        let unless_failed = next.is_ok().then_some(intake);
        Some((next, unless_failed))
    });
    let proposing = admitted
        .map(async |next: Result<_, Failure>| Ok(with_leases(session, next?).await))
        .buffered(LOOKUPS_MAX)
        .map(async |next: Result<_, Failure>| {
            // The permit keeps its share of the window until the proposal has an outcome.
            let Admitted { revision, _permit, .. } = next?;
            session.propose(Follow::Revision(revision)).await
        })
        .buffered(ENTRIES_MAX)
        .try_collect::<()>();
    let reporting_health = async {
        sleep(HEALTHY_AFTER).await;
        // If this call fails, assume that the source has a revision to copy.
        let at_source = session.source.revision().await.unwrap_or(first_to_copy);
        // Wait for the first copied revision, unless the source has no newer one.
        session.reach(at_source.min(first_to_copy)).await;
        session.context.following.succeed(Task::Revisions);
        Ok(())
    };
    tokio::try_join!(proposing, reporting_health)?;
    // This is not reached: the stream ends only after an error, which the line above returns.
    Err(Failure::Outdated)
}

/// Waits while the standby has an alarm. No watch is open meanwhile, because a lagging watcher
/// would slow down the source.
async fn wait_for_alarms(session: &Session<'_>) -> Result<(), Failure> {
    let status = &session.context.replica.status;
    while status.has_alarms() {
        let reason = if status.has_alarm(AlarmKind::NoSpace) {
            "following is paused by the standby's alarm NOSPACE; raise its quota, or expand its volume"
        } else {
            "following is paused by the standby's alarm CORRUPT"
        };
        session.context.following.fail(Task::Revisions, reason);
        sleep(PAUSED_INTERVAL).await;
        session.verify_history().await?;
    }
    Ok(())
}

impl<'s> Intake<'s> {
    async fn next(&mut self) -> Result<Admitted<'s>, Failure> {
        let part = self.watches.next().await?;
        let number = part.revision;
        let changes = if part.is_last { part.changes } else { self.condense(part).await? };
        // Such a proposal may wait for a count of its disk space before it enters the replica's
        // inbox. It takes the whole window, so that no later revision can overtake it meanwhile.
        let bytes = if KeyChange::may_cost_more_than_their_size(&changes) {
            WINDOW_BYTES
        } else {
            changes.iter().map(KeyChange::bytes).sum::<usize>().min(WINDOW_BYTES)
        };
        let permit = self.window.acquire_many(bytes as u32).await.ok();
        let new_leases = self.claim_lookups(&changes);
        if !new_leases.is_empty() {
            // The users are left out, because measuring them takes long. `leases.rs` counts both.
            let replica = &self.session.context.replica;
            let leases = replica.leases.count() + new_leases.len();
            StateSize { leases, auth_bytes: 0 }.check_fits(replica.status.state().memory_limit)?;
        }
        let revision = SourceRevision { number, changes, leases: Vec::new() };
        Ok(Admitted { revision, new_leases, _permit: permit })
    }

    /// Returns the leases in `changes` that the standby lacks and that no earlier revision looks
    /// up, and remembers them.
    fn claim_lookups(&mut self, changes: &[KeyChange]) -> Vec<i64> {
        if self.looked_up_leases.len() > LOOKED_UP_LEASES_MAX {
            self.looked_up_leases.clear();
        }
        let standby_leases = &self.session.context.replica.leases;
        let mut new_leases = Vec::new();
        for put in changes.iter().filter_map(KeyChange::as_put) {
            let has_lease = put.lease != 0;
            if has_lease && standby_leases.granted_ttl(put.lease).is_none() {
                let is_first_use = self.looked_up_leases.insert(put.lease);
                if is_first_use {
                    new_leases.push(put.lease);
                }
            }
        }
        new_leases
    }

    /// Reads the remaining parts of a large revision, and condenses their changes. That reads the
    /// standby's keys, so the standby must be exactly at the preceding revision.
    async fn condense(&mut self, mut part: Part) -> Result<Vec<KeyChange>, Failure> {
        let session = self.session;
        let before = part.revision - 1;
        session.reach(before).await;
        let bytes_max = ENTRY_BYTES_MAX.max(2 * session.context.max_message_bytes());
        let mut condenser = Condenser::new(bytes_max);
        loop {
            session.context.replica.reader.condense(&mut condenser, &part.changes)?;
            if part.is_last {
                break;
            }
            part = self.watches.next().await?;
        }
        let condensed = condenser.finish();
        if session.revision() != before {
            return Err(Failure::Outdated);
        }
        match condensed {
            Some(changes) => Ok(changes),
            None => Err(Failure::Local(format!(
                "revision {} of the source exceeds {bytes_max} bytes; set \
                 METASTORE_MAX_REQUEST_BYTES to the source's limit",
                part.revision
            ))),
        }
    }
}

/// Adds the TTLs of the revision's new leases, so that a key and its lease are copied together. The
/// standby may be promoted a moment later, and then needs the TTL.
async fn with_leases<'w>(session: &Session<'_>, mut admitted: Admitted<'w>) -> Admitted<'w> {
    let lookups = admitted.new_leases.iter().map(async |id| {
        let ttl = timeout(LOOKUP_TIMEOUT, session.source.granted_ttl(*id)).await.ok()?.ok()?;
        Some((*id, ttl.unwrap_or(ENDED_TTL)))
    });
    // In a take-over, the standby replaces its source, which is first *fenced* (made unwritable).
    // A fenced source does not answer lookups, and the take-over copies all leases afterwards.
    if lookups.len() > 0 && !session.source.is_fenced {
        // The lookups are boxed, so that they do not enlarge the future of every revision.
        admitted.revision.leases =
            Box::pin(join_all(lookups)).await.into_iter().flatten().collect();
    }
    admitted
}
