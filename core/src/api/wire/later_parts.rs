//! Reads the remainder of a long response from the store, part by part, as the client receives it.
//! The reads run on pool threads, so that other clients do not wait for the disk.
//!
//! Each part is charged to the memory budget for clients; a [`Share`] is such a charge. While
//! plenty of the budget is free, the parts are long, and the next part is read while the previous
//! part is sent. Otherwise a client gets one short part at a time.

use std::pin::Pin;
use std::sync::LazyLock;
use std::time::Duration;

use bytes::Bytes;
use futures_util::Stream;
use futures_util::stream::try_unfold;
use tokio::time::Instant;
use tonic::Status;

use super::response::{DeferredParts, ReadNextPart};
use crate::api::limits::{SMALL_MESSAGE_BYTES, Share, Supply, Turn};
use crate::api::read_pool::{PendingRead, ReadPool};
use crate::api::status;

/// The length of a part that is read ahead. Each part costs a seek and two thread switches.
const LONG_PART_BYTES: usize = Supply::Ample.part_bytes();
/// Once a response has been given memory, its further parts have priority over other responses for
/// this long.
const TURN: Duration = Duration::from_secs(1);

/// Limits how many parts are read at the same time, because a read needs several times the part's
/// length in memory.
pub(super) static READERS: LazyLock<ReadPool> = LazyLock::new(|| ReadPool::new(READERS_MAX));
pub(super) const READERS_MAX: usize = 4;

/// Bytes, and their share of the budget.
pub(super) type Part = (Bytes, Option<Share>);

pub(super) type LaterParts = Pin<Box<dyn Stream<Item = Result<Part, Status>> + Send>>;

/// Returns the stream of the parts of `later`, the portion of a response that is still in the
/// store. Each part is charged to the same client as `memory`. Without `memory`, nothing is
/// charged.
pub(super) fn read(later: DeferredParts, memory: Option<Share>) -> LaterParts {
    let DeferredParts { len, longest, next } = later;
    let empty_share = memory.map(|memory| memory.for_message(len));
    let remainder =
        Remainder { remaining_len: len, longest_row_len: longest, empty_share, turn_began: None };
    Box::pin(try_unfold((remainder, PartSource::NotStarted(next)), |(remainder, source)| {
        remainder.next_part(source)
    }))
}

/// The remainder of a message that has not been passed to the connection yet.
struct Remainder {
    remaining_len: usize,
    /// A part may exceed the requested length by this much.
    longest_row_len: usize,
    /// Identifies the client and the kind of memory. Each part gets a share like this one.
    empty_share: Option<Share>,
    /// When the current [`TURN`] began.
    turn_began: Option<Instant>,
}

/// Whether the next part is already being read ahead.
enum PartSource {
    NotStarted(ReadNextPart),
    ReadAhead(PartRead),
}

/// A read of one part.
struct PartRead {
    read: PendingRead<ReadOutcome>,
    /// The charge for the part.
    memory: Option<Share>,
}

struct ReadOutcome {
    /// `None` at the end of the message.
    part: Result<Option<Bytes>, Status>,
    /// The function that has read this part, and that reads the following one.
    read_next: ReadNextPart,
}

/// The state of the stream between two parts.
type StreamState = (Remainder, PartSource);

impl Remainder {
    /// Returns the next part together with the state for the following call, as `try_unfold`
    /// expects. Returns `None` at the end of the message.
    async fn next_part(
        mut self,
        source: PartSource,
    ) -> Result<Option<(Part, StreamState)>, Status> {
        let PartRead { read, memory } = match source {
            PartSource::ReadAhead(read) => read,
            PartSource::NotStarted(read_next) => {
                let bytes = self.part_bytes();
                let memory = self.wait_for_memory(bytes).await?;
                PartRead::start(read_next, bytes, memory)
            }
        };
        let ReadOutcome { part, read_next } = read.finish().await?;
        let part = match part? {
            Some(part) if part.len() <= self.remaining_len => part,
            None if self.remaining_len == 0 => return Ok(None),
            _ => {
                let text = "metastore: a response does not have its announced length; please report this bug";
                return Err(Status::internal(text));
            }
        };
        self.remaining_len -= part.len();
        let source = match self.try_reserve_ahead() {
            Some(share) => {
                PartSource::ReadAhead(PartRead::start(read_next, LONG_PART_BYTES, Some(share)))
            }
            None => PartSource::NotStarted(read_next),
        };
        let charged_part = (part, memory);
        Ok(Some((charged_part, (self, source))))
    }

    /// Reserves the memory for reading the next part ahead. Returns `None` if there is no next
    /// part, or if the memory is not available without waiting.
    fn try_reserve_ahead(&self) -> Option<Share> {
        let mut share = self.empty_share.as_ref().filter(|it| it.is_ample())?.empty_like();
        if self.remaining_len == 0 {
            return None;
        }
        let is_reserved = share.grow(self.charge_for(LONG_PART_BYTES));
        is_reserved.then_some(share)
    }

    /// The length to request for a part that was not read ahead. It is never a long part, and it
    /// shrinks when memory is scarce, unless the remainder is small anyway.
    fn part_bytes(&self) -> usize {
        let supply = match &self.empty_share {
            Some(memory) if self.remaining_len > SMALL_MESSAGE_BYTES => {
                memory.supply().min(Supply::Moderate)
            }
            _ => Supply::Moderate,
        };
        supply.part_bytes()
    }

    /// Waits for the memory of a part.
    async fn wait_for_memory(&mut self, bytes: usize) -> Result<Option<Share>, Status> {
        let Some(memory) = &self.empty_share else { return Ok(None) };
        if self.turn_began.is_some_and(|began| began.elapsed() >= TURN) {
            self.turn_began = None;
        }
        let turn = if self.turn_began.is_some() { Turn::Continues } else { Turn::Begins };
        let share = memory.empty_like().wait_for(self.charge_for(bytes), turn).await;
        self.turn_began.get_or_insert_with(Instant::now);
        // `TIMED_OUT`, so that the client does not retry: this may be the response to an applied
        // write.
        Ok(Some(share.ok_or(status::TIMED_OUT)?))
    }

    /// The memory to charge for a part that is requested with the length `bytes`.
    fn charge_for(&self, bytes: usize) -> usize {
        self.remaining_len.min(bytes + self.longest_row_len)
    }
}

impl PartRead {
    fn start(mut read_next: ReadNextPart, bytes: usize, memory: Option<Share>) -> Self {
        let deadline = None;
        let read_part = move || ReadOutcome { part: read_next(bytes), read_next };
        Self { read: READERS.start(deadline, read_part), memory }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use futures_util::StreamExt;

    use super::*;
    use crate::api::limits::{Budget, Clients, MemoryKind};

    /// The part of the budget that is for responses.
    const BUDGET_BYTES: usize = 64 << 20;

    /// Returns the part lengths that are requested while a client receives ten parts. The client's
    /// other responses hold `own` bytes, and two other clients hold `others` bytes each.
    async fn asked(own: usize, others: usize) -> Vec<usize> {
        let clients = Clients::default();
        let budget = Budget::new(1 << 30);
        let held = [(1, own), (2, others), (3, others)].map(|(last, bytes)| {
            let connection = clients.connect(([10, 0, 0, last], 1).into(), drop);
            budget
                .share(MemoryKind::Responses, &connection.client.memory)
                .try_with_bytes(bytes)
                .unwrap()
        });
        let (note, noted) = mpsc::sync_channel(16);
        let next = Box::new(move |bytes| Ok(note.send(bytes).ok().map(|()| Bytes::from("a"))));
        let mut parts =
            read(DeferredParts { len: 1 << 30, longest: 0, next }, Some(held[0].empty_like()));
        for _ in 0..10 {
            parts.next().await.unwrap().unwrap();
        }
        noted.try_iter().take(10).collect()
    }

    #[tokio::test]
    async fn parts_are_long_only_while_memory_is_ample() {
        assert_eq!(asked(0, 0).await[1..], [LONG_PART_BYTES; 9]);
        assert_eq!(asked(BUDGET_BYTES / 4, 0).await, [256 << 10; 10]);
        assert_eq!(asked(0, BUDGET_BYTES / 4).await, [256 << 10; 10]);
        assert_eq!(asked(0, BUDGET_BYTES / 3).await, [32 << 10; 10]);
    }
}
