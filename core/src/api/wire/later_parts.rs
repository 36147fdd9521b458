//! Reads the end of a long message while the client takes it, on pool threads: other clients do not
//! wait for the disk.
//!
//! A slow client gets one short part at a time. For a fast one the parts are longer, and the next
//! is read while the last is sent, if the response budget has memory for that.

use std::pin::Pin;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::Stream;
use futures_util::stream::try_unfold;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tonic::Status;

use super::response::{COUNTED_MAX, LATER_PART_BYTES, Later, Next};
use crate::api::limits::Share;
use crate::api::status;

/// A client is fast if it took the last part within this time.
const FAST_WITHIN: Duration = Duration::from_millis(20);
/// The length of a part for a fast client. Each part costs a seek and two thread switches.
const FAST_PART_BYTES: usize = 1 << 20;

/// Parts that are read at the same time. A read takes several times the part's length in memory.
pub(super) static READERS: Semaphore = Semaphore::const_new(READERS_MAX as usize);
pub(super) const READERS_MAX: u32 = 4;

/// Bytes, and their share of the budget.
type Part = (Bytes, Option<Share>);

pub(super) type LaterParts = Pin<Box<dyn Stream<Item = Result<Part, Status>> + Send>>;

/// The parts of `later`. Each is charged to the client of `memory`.
pub(super) fn read(later: Later, memory: Option<Share>) -> LaterParts {
    let Later { len, longest, next } = later;
    let rest = Rest { len, longest, memory, given_at: None };
    Box::pin(try_unfold((rest, Source::Idle(next)), |(rest, source)| rest.next_part(source)))
}

/// The bytes of a message that the connection has not taken.
struct Rest {
    len: usize,
    longest: usize,
    memory: Option<Share>,
    /// When the connection took the last part.
    given_at: Option<Instant>,
}

enum Source {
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
    async fn next_part(mut self, source: Source) -> Result<Option<(Part, (Self, Source))>, Status> {
        let is_fast = self.given_at.is_some_and(|at| at.elapsed() < FAST_WITHIN);
        let Reading { mut task, memory } = match source {
            Source::Reading(reading) => reading,
            Source::Idle(next) => Reading::start(next, LATER_PART_BYTES, self.wait().await?),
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
        (self.len, self.given_at) = (self.len - part.len(), Some(Instant::now()));
        let mut ahead = self.memory.as_ref().map(Share::another);
        let has_memory = |share: &mut Share| share.grow(self.counted(FAST_PART_BYTES));
        let source = match is_fast && self.len > 0 && ahead.as_mut().is_some_and(has_memory) {
            true => Source::Reading(Reading::start(next, FAST_PART_BYTES, ahead)),
            false => Source::Idle(next),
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

    /// The lengths that are asked for while a client takes ten parts, and pauses after each.
    async fn asked(pause: Duration, budget_bytes: Option<usize>) -> Vec<usize> {
        let connection = Clients::default().connect(([10, 0, 0, 1], 1).into(), drop);
        let share = |bytes| Budget::new(bytes, 0, Held::Responses).share(&connection.client);
        let (note, noted) = mpsc::sync_channel(16);
        let next = Box::new(move |bytes| Ok(note.send(bytes).ok().map(|()| Bytes::from("a"))));
        let mut parts = read(Later { len: 1 << 30, longest: 0, next }, budget_bytes.map(share));
        for _ in 0..10 {
            parts.next().await.unwrap().unwrap();
            std::thread::sleep(pause);
        }
        noted.try_iter().collect()
    }

    #[tokio::test]
    async fn only_a_fast_client_gets_long_parts_and_only_within_the_budget() {
        assert!(asked(Duration::ZERO, Some(64 << 20)).await.contains(&FAST_PART_BYTES));
        assert_eq!(asked(FAST_WITHIN, Some(64 << 20)).await, [LATER_PART_BYTES; 10]);
        assert_eq!(asked(Duration::ZERO, Some(1 << 20)).await, [LATER_PART_BYTES; 10]);
        assert_eq!(asked(Duration::ZERO, None).await, [LATER_PART_BYTES; 10]);
    }
}
