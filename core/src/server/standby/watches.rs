//! Receives the revisions of a standby's source in order, for `revisions.rs` to copy.
//!
//! A revision normally arrives as one *part*, and a very large one as several. The revisions that
//! the standby lacks are divided into consecutive *segments*, each with its own watch and queue
//! (`domain/src/standby/catch_up.rs`).

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use metastore_domain::command::KeyChange;
use metastore_domain::role::Stop;
use metastore_domain::standby::catch_up::{self, BUFFER_BYTES, Segment};
use metastore_domain::standby::{Assembler, Part};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::session::{Failure, Session};
use crate::source::{SourceError, Watch, Watched};

/// A revision with more bytes is divided into parts. This is about 5,000 deletes.
const PART_BYTES: usize = 512 << 10;
/// The maximum number of queued parts for each watch. A watch is not read while its queue is full,
/// or holds its share of [`BUFFER_BYTES`].
const PARTS_MAX: usize = 4096;
/// A watch fails if it sends nothing for twice this time, although the source has a revision.
const SILENCE: Duration = Duration::from_secs(15);

/// An item of a segment's queue. The permit is the part's share of the queue's memory.
type Received = Result<(Part, OwnedSemaphorePermit), Ended>;

/// Why a watch has ended before its last revision.
#[derive(Debug)]
enum Ended {
    Compacted,
    Failed(SourceError),
}

/// The open watches on the source, one for each segment.
pub(super) struct Watches<'s> {
    session: &'s Session<'s>,
    /// The revision of the next part.
    next_revision: i64,
    queues: VecDeque<mpsc::Receiver<Received>>,
    /// Dropping them cancels the watchers.
    tasks: JoinSet<()>,
}

impl<'s> Watches<'s> {
    pub(super) fn new(session: &'s Session<'s>) -> Self {
        let next_revision = session.revision() + 1;
        Self { session, next_revision, queues: VecDeque::new(), tasks: JoinSet::new() }
    }

    /// Returns the next part. Opens new watches if all segments are complete.
    pub(super) async fn next(&mut self) -> Result<Part, Failure> {
        let source = &self.session.source;
        let mut is_overdue = false;
        loop {
            let Some(queue) = self.queues.front_mut() else {
                self.open().await?;
                continue;
            };
            let Ok(received) = timeout(SILENCE, queue.recv()).await else {
                if is_overdue {
                    let why = format!(
                        "the source {} does not send revision {}",
                        source.url, self.next_revision
                    );
                    return Err(SourceError::Unavailable(why).into());
                }
                is_overdue = source.revision().await? >= self.next_revision;
                continue;
            };
            match received {
                Some(Ok((part, _memory))) => {
                    self.next_revision =
                        if part.is_last { part.revision + 1 } else { part.revision };
                    return Ok(part);
                }
                Some(Err(Ended::Compacted)) => {
                    return Err(Failure::Stop {
                        revision: self.next_revision - 1,
                        reason: Stop::Compacted,
                    });
                }
                Some(Err(Ended::Failed(error))) => return Err(error.into()),
                // This segment is complete.
                None => drop(self.queues.pop_front()),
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
                // A change does not report the source's revision.
                (part, None)
            }
            Watched::End { newest } => (assembler.end(), Some(newest)),
            Watched::Compacted { .. } => return Err(Ended::Compacted),
        };
        let Some(part) = part else { continue };
        let is_watch_done = match segment.last {
            Some(last) => part.is_last && part.revision == last,
            None => newest.is_some_and(|it| catch_up::has_fallen_behind(part.revision, it)),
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
