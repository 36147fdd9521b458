//! Reads the events of one revision in slices, if they are too many to keep in memory.

use metastore_domain::{Event, Rejection, Revision};

use super::event_log::Wanted;
use super::reader::{Reader, Unreadable};
use crate::replica::outputs::Hold;
use crate::store::codec::EventRow;

/// A cursor over the events of one large revision. Its hold protects the events from compactions
/// for a limited time (`store/kept.rs`), so that a second read returns the same events. After that
/// time a read may fail.
#[derive(Debug, Clone)]
pub struct LongEvents {
    reader: Reader,
    revision: i64,
    /// Where the next slice begins; `None` at the end.
    next: Option<Revision>,
    /// No event after this position is read.
    last: Revision,
    hold: Hold,
}

impl LongEvents {
    /// Creates a cursor at the first event of `revision`. It takes a new hold, unless the revision
    /// is compacted by now and the caller passes an earlier `hold` that still protects the events.
    pub fn new(reader: &Reader, revision: i64, hold: Option<Hold>) -> Self {
        let fresh = reader.hold_events();
        let hold = match hold {
            Some(earlier) if revision <= fresh.compacted() => earlier,
            _ => fresh,
        };
        let next = Some(Revision::start_of(revision));
        let last = Revision::new(revision, i64::MAX);
        Self { reader: reader.clone(), revision, next, last, hold }
    }

    /// Returns a new cursor at the first event of the same revision.
    pub fn rewound(&self) -> Self {
        Self { next: Some(Revision::start_of(self.revision)), ..self.clone() }
    }

    /// Returns a new cursor over the positions `first..=last`. An earlier read must have returned
    /// these positions.
    pub fn between(&self, first: Revision, last: Revision) -> Self {
        Self { next: Some(first), last, ..self.clone() }
    }

    pub fn revision(&self) -> i64 {
        self.revision
    }

    pub fn has_more(&self) -> bool {
        self.next.is_some()
    }

    /// Reads the next slice: about `bytes` bytes of the `wanted` events, in order. An empty result
    /// does not mean the end; check [`Self::has_more`].
    pub fn read(
        &mut self,
        bytes: usize,
        wanted: &mut dyn FnMut(&EventRow<'_>) -> Wanted,
    ) -> Result<Vec<Event>, Unreadable> {
        let Some(from) = self.next.take() else { return Ok(Vec::new()) };
        let (events, next) =
            self.reader.events_within(from, self.last, self.hold.compacted(), bytes, wanted)?;
        // The hold is checked after the read, because it may end while the read is running.
        let is_over = self.hold.is_over();
        let compacted = self.reader.status.compacted();
        if is_over && self.revision < compacted {
            // The client has paused for so long that the hold has ended, so a compaction may have
            // removed some of the events.
            return Err(Rejection::Compacted { asked: self.revision, compacted }.into());
        }
        self.next = next;
        Ok(events)
    }
}
