//! Copies the revisions of a source cluster into its standby, which is a live copy of that cluster.
//!
//! The standby's leader watches the source, and proposes each revision as one raft entry. The
//! revisions pass through a pipeline in order, many at a time: they are received (`Watches`), wait
//! for room in a *window* of bytes (`Intake`), get the TTLs of their new leases, and are proposed.
//! A very large revision arrives in several *parts*, and is condensed to fit one entry.

use std::collections::{BTreeSet, VecDeque};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use futures_util::stream::{self, StreamExt, TryStreamExt};
use metastore_domain::alarm::AlarmKind;
use metastore_domain::command::{Follow, KeyChange, SourceRevision};
use metastore_domain::role::Stop;
use metastore_domain::standby::catch_up::{self, BUFFER_BYTES, Segment};
use metastore_domain::standby::{Assembler, Condenser, Part};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit, mpsc};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::session::{Failure, Session};
use crate::api::standby::Task;
use crate::source::{SourceError, Watch, Watched};

/// The window: the limits on the number and the size of proposals that are not applied yet. Both
/// are below the limits of the replica's inbox.
const ENTRIES_MAX: usize = 2000;
const WINDOW_BYTES: usize = 8 << 20;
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
    // An error passes the same queues, so all revisions that have arrived before it are applied.
    let admitted = stream::unfold(Some(intake), async |intake| {
        let mut intake = intake?;
        let next = intake.next().await;
        let intake = next.is_ok().then_some(intake);
        Some((next, intake))
    });
    let proposing = admitted
        .map(async |next: Result<_, Failure>| Ok(with_leases(session, next?).await))
        .buffered(LOOKUPS_MAX)
        .map(async |next: Result<_, Failure>| {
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
    // The stream ends only after an error, which the line above has returned.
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
        // A large delete takes the whole window. It may have to wait before it is queued, and no
        // later revision may overtake it.
        let bytes = if changes.iter().any(KeyChange::may_delete_many) {
            WINDOW_BYTES
        } else {
            changes.iter().map(KeyChange::bytes).sum::<usize>().min(WINDOW_BYTES)
        };
        let permit = self.window.acquire_many(bytes as u32).await.ok();
        let new_leases = self.claim_lookups(&changes);
        let revision = SourceRevision { number, changes, leases: Vec::new() };
        Ok(Admitted { revision, new_leases, _permit: permit })
    }

    /// Returns the leases in `changes` that the standby lacks and that no earlier revision looks
    /// up, and remembers them.
    fn claim_lookups(&mut self, changes: &[KeyChange]) -> Vec<i64> {
        if self.looked_up_leases.len() > ENTRIES_MAX {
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
    // A source that a take-over has fenced (made unwritable) does not answer lookups, and the
    // take-over copies all leases afterwards. The lookups are boxed, so that they do not enlarge
    // the future of every revision.
    if lookups.len() > 0 && !session.source.is_fenced {
        admitted.revision.leases =
            Box::pin(join_all(lookups)).await.into_iter().flatten().collect();
    }
    admitted
}

/// A revision with more bytes is condensed. This is about 5,000 deletes.
const PART_BYTES: usize = 512 << 10;
/// The maximum number of queued parts for each watch. A watch is not read while its queue is full,
/// or holds its share of [`BUFFER_BYTES`].
const PARTS_MAX: usize = 4096;
/// A watch fails if it sends nothing for twice this time, although the source has a revision.
const SILENCE: Duration = Duration::from_secs(15);

type Received = Result<(Part, OwnedSemaphorePermit), Ended>;

/// Why a watch has ended before its last revision.
#[derive(Debug)]
enum Ended {
    Compacted,
    Failed(SourceError),
}

/// Receives the source's revisions in order. The missing revisions are divided into segments, each
/// with its own watch and queue (`domain/src/standby/catch_up.rs`).
struct Watches<'s> {
    session: &'s Session<'s>,
    /// The revision of the next part.
    next_revision: i64,
    queues: VecDeque<mpsc::Receiver<Received>>,
    /// Dropping them cancels the watchers.
    tasks: JoinSet<()>,
}

impl<'s> Watches<'s> {
    fn new(session: &'s Session<'s>) -> Self {
        let next_revision = session.revision() + 1;
        Self { session, next_revision, queues: VecDeque::new(), tasks: JoinSet::new() }
    }

    async fn next(&mut self) -> Result<Part, Failure> {
        let source = &self.session.source;
        let mut is_overdue = false;
        loop {
            let Some(queue) = self.queues.front_mut() else {
                self.open().await?;
                continue;
            };
            match timeout(SILENCE, queue.recv()).await {
                Ok(Some(Ok((part, _memory)))) => {
                    self.next_revision =
                        if part.is_last { part.revision + 1 } else { part.revision };
                    return Ok(part);
                }
                Ok(Some(Err(Ended::Compacted))) => {
                    return Err(Failure::Stop {
                        revision: self.next_revision - 1,
                        reason: Stop::Compacted,
                    });
                }
                Ok(Some(Err(Ended::Failed(error)))) => return Err(error.into()),
                // This segment is complete.
                Ok(None) => drop(self.queues.pop_front()),
                Err(_silent) if is_overdue => {
                    let why = format!(
                        "the source {} does not send revision {}",
                        source.url, self.next_revision
                    );
                    return Err(SourceError::Unavailable(why).into());
                }
                Err(_silent) => is_overdue = source.revision().await? >= self.next_revision,
            }
        }
    }

    /// Opens the watches of all segments together. etcd then serves them all with one scan of its
    /// history.
    async fn open(&mut self) -> Result<(), Failure> {
        let source = &self.session.source;
        let status = &self.session.context.replica.status;
        let logical_bytes = status.logical_bytes();
        let live_bytes = logical_bytes - status.kept_history_bytes();
        // The average size of a key and its value is the estimate for one revision.
        let revision_bytes = usize::try_from(live_bytes / status.keys().max(1)).unwrap_or(0);
        let segments =
            catch_up::segments(self.next_revision, source.revision().await?, revision_bytes);
        let watches =
            try_join_all(segments.iter().map(|segment| source.watch(segment.first))).await?;
        let memory_bytes = BUFFER_BYTES / segments.len().max(1);
        self.tasks = JoinSet::new();
        for (segment, watch) in segments.into_iter().zip(watches) {
            let (parts, queue) = mpsc::channel(PARTS_MAX);
            let url = source.url.clone();
            self.queues.push_back(queue);
            self.tasks.spawn(async move {
                if let Err(ended) = receive(watch, &url, segment, memory_bytes, &parts).await {
                    drop(parts.send(Err(ended)).await);
                }
            });
        }
        Ok(())
    }
}

/// Sends the parts that one watch receives to `parts`. Returns after the last revision of the
/// segment. For a segment without an end, returns once the watch has fallen far behind the source,
/// so that new segments are planned.
async fn receive(
    mut watch: Watch,
    url: &str,
    segment: Segment,
    memory_bytes: usize,
    parts: &mpsc::Sender<Received>,
) -> Result<(), Ended> {
    let memory = Arc::new(Semaphore::new(memory_bytes));
    let mut assembler = Assembler::new(segment.first, PART_BYTES);
    loop {
        let (part, newest) = match watch.next().await.map_err(Ended::Failed)? {
            Watched::Change { revision, change } => {
                let part = assembler.push(revision, change).map_err(|gap| {
                    let why = format!("the source {url} fails: {gap}");
                    Ended::Failed(SourceError::Unavailable(why))
                })?;
                // A change does not report the source's revision. With 0, no lag is found below.
                (part, 0)
            }
            Watched::End { newest } => (assembler.end(), newest),
            Watched::Compacted { .. } => return Err(Ended::Compacted),
        };
        let Some(part) = part else { continue };
        let is_watch_done = match segment.last {
            Some(last) => part.is_last && part.revision == last,
            None => catch_up::has_fallen_behind(part.revision, newest),
        };
        let bytes = part.changes.iter().map(KeyChange::bytes).sum::<usize>().min(memory_bytes);
        let Ok(permit) = Arc::clone(&memory).acquire_many_owned(bytes as u32).await else { break };
        let is_receiver_gone = parts.send(Ok((part, permit))).await.is_err();
        if is_receiver_gone || is_watch_done {
            break;
        }
    }
    Ok(())
}
