//! Receives the source's revisions in order, from the watches of `domain/src/follow/catch_up.rs`.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use metastore_domain::command::KeyChange;
use metastore_domain::follow::catch_up::{self, BUFFER_BYTES, Segment};
use metastore_domain::follow::{Assembler, Part};
use metastore_domain::standby::Stop;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::session::{Failure, Session};
use crate::api::source::{SourceError, Watch, Watched};

/// A revision with more is condensed: about 5,000 deletes.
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

pub(super) struct Watches<'s> {
    session: &'s Session<'s>,
    /// The revision of the next part.
    next: i64,
    queues: VecDeque<mpsc::Receiver<Received>>,
    /// Dropping them cancels the watchers.
    tasks: JoinSet<()>,
}

impl<'s> Watches<'s> {
    pub(super) fn new(session: &'s Session<'s>) -> Self {
        Self {
            session,
            next: session.revision() + 1,
            queues: VecDeque::new(),
            tasks: JoinSet::new(),
        }
    }

    pub(super) async fn next(&mut self) -> Result<Part, Failure> {
        let (source, mut is_overdue) = (&self.session.source, false);
        loop {
            let Some(queue) = self.queues.front_mut() else {
                self.open().await?;
                continue;
            };
            match timeout(SILENCE, queue.recv()).await {
                Ok(Some(Ok((part, _memory)))) => {
                    self.next = part.revision + i64::from(part.is_last);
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
        let (source, status) = (&self.session.source, &self.session.context.replica.status);
        let live_bytes = status.logical_bytes() - status.history_bytes().0;
        let revision_bytes = usize::try_from(live_bytes / status.keys().max(1)).unwrap_or(0);
        let segments = catch_up::segments(self.next, source.revision().await?, revision_bytes);
        let watches = try_join_all(segments.iter().map(|it| source.watch(it.first))).await?;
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
                    Ended::Failed(SourceError::Unavailable(format!(
                        "the source {url} fails: {gap}"
                    )))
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
