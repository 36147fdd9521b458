//! A [`Chunk`] is a sequence of encoded watch events. The responses of several watchers share its
//! bytes, and each response can take a different part of it.

use std::ops::Range;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use crate::api::limits::Share;

/// The memory of a chunk besides its events.
const CHUNK_OVERHEAD_BYTES: usize = 200;

/// Where an event ends in the encoded bytes, and its revision.
#[derive(Debug, Clone, Copy)]
struct Boundary {
    end: usize,
    revision: i64,
}

#[derive(Debug)]
struct Encoded {
    bytes: Bytes,
    boundaries: Vec<Boundary>,
}

/// Collects encoded events for a [`Chunk`].
#[derive(Debug, Default)]
pub(super) struct ChunkBuilder {
    bytes: BytesMut,
    boundaries: Vec<Boundary>,
}

impl ChunkBuilder {
    pub(super) fn with_capacity(bytes: usize, events: usize) -> Self {
        Self { bytes: BytesMut::with_capacity(bytes), boundaries: Vec::with_capacity(events) }
    }

    /// The number of bytes.
    pub(super) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Adds the event that `encode` writes.
    pub(super) fn push(&mut self, revision: i64, encode: impl FnOnce(&mut BytesMut)) {
        encode(&mut self.bytes);
        self.boundaries.push(Boundary { end: self.len(), revision });
    }

    pub(super) fn append(&mut self, chunk: &Chunk) {
        self.boundaries.extend(chunk.boundaries_at(self.bytes.len()));
        self.bytes.extend_from_slice(&chunk.bytes());
    }

    /// Builds the chunk. Its size is charged to `memory` until the last stream has sent the events.
    pub(super) fn finish(self, mut memory: Share) -> Chunk {
        let boundaries_bytes = size_of_val(self.boundaries.as_slice());
        memory.resize(CHUNK_OVERHEAD_BYTES + self.bytes.capacity() + boundaries_bytes);
        Chunk::new(memory.attach(self.bytes), self.boundaries)
    }
}

/// Consecutive events. Cloning and splitting a chunk copies none of them.
#[derive(Debug, Clone)]
pub(super) struct Chunk {
    encoded: Arc<Encoded>,
    /// The indexes of this chunk's events in `encoded`.
    events: Range<usize>,
}

impl Chunk {
    fn new(bytes: Bytes, boundaries: Vec<Boundary>) -> Self {
        Self { events: 0..boundaries.len(), encoded: Arc::new(Encoded { bytes, boundaries }) }
    }

    /// The number of events.
    pub(super) fn count(&self) -> usize {
        self.events.len()
    }

    /// The number of bytes.
    pub(super) fn len(&self) -> usize {
        self.offset(self.events.end) - self.offset(self.events.start)
    }

    pub(super) fn bytes(&self) -> Bytes {
        self.encoded.bytes.slice(self.offset(self.events.start)..self.offset(self.events.end))
    }

    pub(super) fn first_revision(&self) -> Option<i64> {
        self.boundaries().first().map(|it| it.revision)
    }

    pub(super) fn last_revision(&self) -> Option<i64> {
        self.boundaries().last().map(|it| it.revision)
    }

    /// The boundaries that the events have in a buffer to which they are added at `offset`.
    fn boundaries_at(&self, offset: usize) -> impl Iterator<Item = Boundary> {
        let start = self.offset(self.events.start);
        self.boundaries().iter().map(move |it| Boundary { end: it.end - start + offset, ..*it })
    }

    /// The events with these indexes, where 0 is this chunk's first event. The range is cut at the
    /// end of the chunk.
    pub(super) fn slice(&self, events: Range<usize>) -> Self {
        let at = |index| self.events.end.min(self.events.start + index);
        Self { encoded: Arc::clone(&self.encoded), events: at(events.start)..at(events.end) }
    }

    /// Removes the events of the first revision, and returns them with that revision.
    pub(super) fn take_revision(&mut self) -> Option<(i64, Self)> {
        let revision = self.first_revision()?;
        let count = self.boundaries().iter().take_while(|it| it.revision == revision).count();
        Some((revision, self.take(count)))
    }

    /// Removes and returns as many whole revisions from the front as fit into `bytes`. Returns
    /// `None` if the first revision does not fit.
    pub(super) fn take_fitting_revisions(&mut self, bytes: usize) -> Option<Self> {
        let boundaries = self.boundaries();
        let count = match boundaries.get(self.count_fitting(bytes)) {
            Some(cut) => boundaries.partition_point(|it| it.revision < cut.revision),
            None => boundaries.len(),
        };
        (count > 0).then(|| self.take(count))
    }

    /// Removes and returns as many events from the front as fit into `bytes`, but at least `least`
    /// events. Returns `None` if it takes no event.
    pub(super) fn take_events(&mut self, bytes: usize, least: usize) -> Option<Self> {
        let taken = self.take(self.count_fitting(bytes).max(least));
        if taken.count() > 0 { Some(taken) } else { None }
    }

    fn take(&mut self, count: usize) -> Self {
        let taken = self.slice(0..count);
        self.events.start = taken.events.end;
        taken
    }

    /// The number of events, from the first on, that fit into `bytes`.
    fn count_fitting(&self, bytes: usize) -> usize {
        let start = self.offset(self.events.start);
        self.boundaries().partition_point(|it| it.end - start <= bytes)
    }

    fn boundaries(&self) -> &[Boundary] {
        self.encoded.boundaries.get(self.events.clone()).unwrap_or_default()
    }

    /// The position in the shared bytes at which the event with this index in `encoded` begins.
    fn offset(&self, index: usize) -> usize {
        let before = index.checked_sub(1).and_then(|it| self.encoded.boundaries.get(it));
        before.map_or(0, |it| it.end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Events of two bytes: `aa` at revision 1, `bb` and `cc` at 2, and `dd` at 5.
    fn chunk() -> Chunk {
        let boundaries = [(2, 1), (4, 2), (6, 2), (8, 5)];
        let boundaries = boundaries.map(|(end, revision)| Boundary { end, revision });
        Chunk::new("aabbccdd".into(), boundaries.into())
    }

    #[test]
    fn revisions_are_taken_whole() {
        let mut rest = chunk();
        assert_eq!(rest.take_fitting_revisions(5).unwrap().bytes(), "aa");
        assert!(rest.take_fitting_revisions(3).is_none());
        let (revision, events) = rest.take_revision().unwrap();
        assert_eq!((revision, events.bytes()), (2, "bbcc".into()));
        assert_eq!(rest.boundaries_at(10).map(|it| it.end).collect::<Vec<_>>(), [12]);
        assert_eq!(rest.take_fitting_revisions(2).unwrap().bytes(), "dd");
        assert!(rest.take_revision().is_none() && rest.take_fitting_revisions(9).is_none());
    }

    #[test]
    fn a_fragment_contains_at_least_one_event() {
        for (bytes, expected) in [(1, vec!["bb", "cc", "dd"]), (5, vec!["bbcc", "dd"])] {
            let mut rest = chunk().slice(1..4);
            let fragments = std::iter::from_fn(|| rest.take_events(bytes, 1)).map(|it| it.bytes());
            assert_eq!(fragments.collect::<Vec<_>>(), expected);
        }
    }
}
