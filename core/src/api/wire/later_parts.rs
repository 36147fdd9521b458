//! Reads the end of a long message while the client takes it, on pool threads: other clients do not
//! wait for the disk.
//!
//! While the response budget has ample memory, the parts are long, and the next is read while the
//! last is sent. Otherwise a client gets one short part at a time.

use std::pin::Pin;

use bytes::Bytes;
use futures_util::Stream;
use futures_util::stream::try_unfold;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tonic::Status;

use super::response::{COUNTED_MAX, LATER_PART_BYTES, Later, Next};
use crate::api::limits::Share;
use crate::api::status;

/// The length of a part that is read ahead. Each part costs a seek and two thread switches.
const LONG_PART_BYTES: usize = 1 << 20;

/// Parts that are read at the same time. A read takes several times the part's length in memory.
pub(super) static READERS: Semaphore = Semaphore::const_new(READERS_MAX as usize);
pub(super) const READERS_MAX: u32 = 4;

/// Bytes, and their share of the budget.
type Part = (Bytes, Option<Share>);

pub(super) type LaterParts = Pin<Box<dyn Stream<Item = Result<Part, Status>> + Send>>;

/// The parts of `later`. Each is charged to the client of `memory`.
pub(super) fn read(later: Later, memory: Option<Share>) -> LaterParts {
    let Later { len, longest, next } = later;
    let rest = Rest { len, longest, memory };
    Box::pin(try_unfold((rest, PartSource::Idle(next)), |(rest, source)| rest.next_part(source)))
}

/// The bytes of a message that the connection has not taken.
struct Rest {
    len: usize,
    longest: usize,
    memory: Option<Share>,
}

enum PartSource {
    Idle(Next),
    Reading(Reading),
}

/// A read of one part. Dropping it aborts the read, unless that has begun.
struct Reading {
    task: JoinSet<Option<Read>>,
    memory: Option<Share>,
}

type Read = (Result<Option<Bytes>, Status>, Next);

impl Rest {
    async fn next_part(
        mut self,
        source: PartSource,
    ) -> Result<Option<(Part, (Self, PartSource))>, Status> {
        let Reading { mut task, memory } = match source {
            PartSource::Reading(reading) => reading,
            PartSource::Idle(next) => Reading::start(next, LATER_PART_BYTES, self.wait().await?),
        };
        let read = task.join_next().await.and_then(Result::ok).flatten();
        let (part, next) = read.ok_or(status::STOPPED)?;
        let part = match part? {
            Some(part) if part.len() <= self.len => part,
            None if self.len == 0 => return Ok(None),
            _ => {
                let text = "metastore: a response does not have its announced length; please report this bug";
                return Err(Status::internal(text));
            }
        };
        self.len -= part.len();
        let mut ahead = self.memory.as_ref().filter(|it| it.is_ample()).map(Share::another);
        let has_memory = |share: &mut Share| share.grow(self.counted(LONG_PART_BYTES));
        let source = match self.len > 0 && ahead.as_mut().is_some_and(has_memory) {
            true => PartSource::Reading(Reading::start(next, LONG_PART_BYTES, ahead)),
            false => PartSource::Idle(next),
        };
        Ok(Some(((part, memory), (self, source))))
    }

    /// Waits for the memory of a short part.
    async fn wait(&self) -> Result<Option<Share>, Status> {
        // Needs no memory once all bytes have been read.
        let mut share = self.memory.as_ref().filter(|_| self.len > 0).map(Share::another);
        if let Some(share) = &mut share
            && !share.wait_for(self.counted(LATER_PART_BYTES)).await
        {
            // `TIMED_OUT`, so that the client does not retry: this may be the response to an
            // applied write.
            return Err(status::TIMED_OUT.into());
        }
        Ok(share)
    }

    /// The memory that a part of about `bytes` is charged with.
    fn counted(&self, bytes: usize) -> usize {
        self.len.min(bytes + self.longest).min(COUNTED_MAX)
    }
}

impl Reading {
    fn start(mut next: Next, bytes: usize, memory: Option<Share>) -> Self {
        // A separate task acquires the permit. The stream is not polled while the client does not
        // read, and would block the permit.
        let mut task = JoinSet::new();
        task.spawn(async move {
            let permit = READERS.acquire().await;
            let read = move || {
                let _permit = permit;
                (next(bytes), next)
            };
            tokio::task::spawn_blocking(read).await.ok()
        });
        Self { task, memory }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use futures_util::StreamExt;

    use super::*;
    use crate::api::limits::{Budget, Clients, Held};

    const BUDGET_BYTES: usize = 64 << 20;

    /// The lengths that are asked for while a client takes ten parts. Its other responses hold
    /// `own` bytes, and those of two other clients hold `others` each.
    async fn asked(own: usize, others: usize) -> Vec<usize> {
        let (clients, budget) = (Clients::default(), Budget::new(BUDGET_BYTES, 0, Held::Responses));
        let held = [(1, own), (2, others), (3, others)].map(|(last, bytes)| {
            let connection = clients.connect(([10, 0, 0, last], 1).into(), drop);
            budget.take(&connection.client, bytes).unwrap()
        });
        let (note, noted) = mpsc::sync_channel(16);
        let next = Box::new(move |bytes| Ok(note.send(bytes).ok().map(|()| Bytes::from("a"))));
        let mut parts = read(Later { len: 1 << 30, longest: 0, next }, Some(held[0].another()));
        for _ in 0..10 {
            parts.next().await.unwrap().unwrap();
        }
        noted.try_iter().take(10).collect()
    }

    #[tokio::test]
    async fn parts_are_long_only_while_memory_is_ample() {
        assert_eq!(asked(0, 0).await[1..], [LONG_PART_BYTES; 9]);
        assert_eq!(asked(BUDGET_BYTES / 4, 0).await, [LATER_PART_BYTES; 10]);
        assert_eq!(asked(0, BUDGET_BYTES / 4).await, [LATER_PART_BYTES; 10]);
    }
}
