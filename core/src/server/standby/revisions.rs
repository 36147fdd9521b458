//! Receives the source's revisions, and proposes each as one entry, many at a time and in order.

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

/// Proposals that are not applied. Both bounds are below those of the replica's inbox.
const ENTRIES_MAX: usize = 2000;
const WINDOW_BYTES: usize = 8 << 20;
/// Revisions that may wait for the time to live of their leases.
const LOOKUPS_MAX: usize = 128;
/// After this time a revision goes on without it, and `leases.rs` asks again.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// The time to live of a lease that has ended at the source. Its keys go with a later revision.
const ENDED_TTL: i64 = 1;
/// The largest entry, unless this member accepts larger requests.
const ENTRY_BYTES_MAX: usize = 16 << 20;
/// A session counts as working after this time, once it has copied a revision or lacks none.
const SETTLED: Duration = Duration::from_secs(2);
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
    /// The leases that revisions in the window may be adding.
    asked: BTreeSet<i64>,
}

pub(super) async fn copy(session: &Session<'_>) -> Result<Infallible, Failure> {
    wait_for_alarms(session).await?;
    let first = session.revision() + 1;
    let window = Semaphore::new(WINDOW_BYTES);
    let intake =
        Intake { session, watches: Watches::new(session), window: &window, asked: BTreeSet::new() };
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
    let settling = async {
        sleep(SETTLED).await;
        // A failure of this call says nothing about the revisions that have arrived.
        let at_source = session.source.revision().await.unwrap_or(first);
        session.reach(at_source.min(first)).await;
        session.context.following.succeed(Task::Revisions);
        Ok(())
    };
    tokio::try_join!(proposing, settling)?;
    Err(Failure::Outdated)
}

/// An alarm pauses following. No watch is open meanwhile: a lagging one would slow the source.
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
        let first = self.watches.next().await?;
        let number = first.revision;
        let changes = if first.is_last { first.changes } else { self.condense(first).await? };
        // A large delete may wait before it is queued, and no revision may overtake it.
        let bytes = if changes.iter().any(KeyChange::may_delete_many) {
            WINDOW_BYTES
        } else {
            changes.iter().map(KeyChange::bytes).sum::<usize>().min(WINDOW_BYTES)
        };
        let permit = self.window.acquire_many(bytes as u32).await.ok();
        if self.asked.len() > ENTRIES_MAX {
            self.asked.clear();
        }
        let known = &self.session.context.replica.leases;
        let named = changes.iter().filter_map(KeyChange::as_put).map(|put| put.lease);
        let new = named.filter(|id| *id != 0 && known.granted_ttl(*id).is_none());
        let new_leases = new.filter(|id| self.asked.insert(*id)).collect();
        let revision = SourceRevision { number, changes, leases: Vec::new() };
        Ok(Admitted { revision, new_leases, _permit: permit })
    }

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

/// A key arrives with the time to live of its lease, which a promotion may need a moment later.
async fn with_leases<'w>(session: &Session<'_>, mut admitted: Admitted<'w>) -> Admitted<'w> {
    let lookups = admitted.new_leases.iter().map(async |id| {
        let ttl = timeout(LOOKUP_TIMEOUT, session.source.granted_ttl(*id)).await.ok()?.ok()?;
        Some((*id, ttl.unwrap_or(ENDED_TTL)))
    });
    // The lookups are boxed, so that they do not make the future of every revision larger.
    // A fenced source does not respond to them, and the take-over copies all leases afterwards.
    if lookups.len() > 0 && !session.source.is_fenced {
        admitted.revision.leases =
            Box::pin(join_all(lookups)).await.into_iter().flatten().collect();
    }
    admitted
}

/// A revision with more bytes is condensed. This is about 5,000 deletes.
const PART_BYTES: usize = 512 << 10;
/// The parts that wait for each watch. With more, or with more than its share of
/// [`BUFFER_BYTES`], the watch is not read.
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

/// Receives the source's revisions in order, from the watches of `domain/src/standby/catch_up.rs`.
struct Watches<'s> {
    session: &'s Session<'s>,
    /// The revision of the next part.
    next: i64,
    queues: VecDeque<mpsc::Receiver<Received>>,
    /// Dropping them cancels the watchers.
    tasks: JoinSet<()>,
}

impl<'s> Watches<'s> {
    fn new(session: &'s Session<'s>) -> Self {
        let next = session.revision() + 1;
        Self { session, next, queues: VecDeque::new(), tasks: JoinSet::new() }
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
                    self.next = if part.is_last { part.revision + 1 } else { part.revision };
                    return Ok(part);
                }
                Ok(Some(Err(Ended::Compacted))) => {
                    return Err(Failure::Stop { revision: self.next - 1, reason: Stop::Compacted });
                }
                Ok(Some(Err(Ended::Failed(error)))) => return Err(error.into()),
                Ok(None) => drop(self.queues.pop_front()),
                Err(_silent) if is_overdue => {
                    let why =
                        format!("the source {} does not send revision {}", source.url, self.next);
                    return Err(SourceError::Unavailable(why).into());
                }
                Err(_silent) => is_overdue = source.revision().await? >= self.next,
            }
        }
    }

    /// Opens the watches together, so that one pass of etcd serves them all.
    async fn open(&mut self) -> Result<(), Failure> {
        let source = &self.session.source;
        let status = &self.session.context.replica.status;
        let logical_bytes = status.logical_bytes();
        let live_bytes = logical_bytes - status.kept_history_bytes();
        let revision_bytes = usize::try_from(live_bytes / status.keys().max(1)).unwrap_or(0);
        let segments = catch_up::segments(self.next, source.revision().await?, revision_bytes);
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

/// Returns after a whole revision: the last of the segment, or one that is far behind the source.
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
                (part, 0)
            }
            Watched::End { newest } => (assembler.end(), newest),
            Watched::Compacted { .. } => return Err(Ended::Compacted),
        };
        let Some(part) = part else { continue };
        let is_over = match segment.last {
            Some(last) => part.is_last && part.revision == last,
            None => catch_up::has_fallen_behind(part.revision, newest),
        };
        let bytes = part.changes.iter().map(KeyChange::bytes).sum::<usize>().min(memory_bytes);
        let Ok(permit) = Arc::clone(&memory).acquire_many_owned(bytes as u32).await else { break };
        if parts.send(Ok((part, permit))).await.is_err() || is_over {
            break;
        }
    }
    Ok(())
}
