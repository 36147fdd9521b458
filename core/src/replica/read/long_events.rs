//! Reads the events of a revision in slices, because they are too many for memory.

use metastore_domain::{Event, Rejection, Revision};

use super::event_log::Wanted;
use super::reader::{Reader, Unreadable};
use crate::replica::outputs::Hold;
use crate::store::codec::EventRow;

/// A cursor in a revision with too many events for memory. Compactions keep the rows of these
/// events for a limited time (`store/kept.rs`), so that a second read returns the same events.
/// After that time a read may fail.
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
    /// `hold` is an earlier hold of these events. It is used if they are compacted by now.
    pub fn new(reader: &Reader, revision: i64, hold: Option<Hold>) -> Self {
        let fresh = reader.hold();
        let hold = match hold {
            Some(earlier) if revision <= fresh.compacted() => earlier,
            _ => fresh,
        };
        let next = Some(Revision::start_of(revision));
        let last = Revision::new(revision, i64::MAX);
        Self { reader: reader.clone(), revision, next, last, hold }
    }

    /// The same events, from the first one on.
    pub fn again(&self) -> Self {
        Self { next: Some(Revision::start_of(self.revision)), ..self.clone() }
    }

    /// The events from the position `first` to `last`, which an earlier read has returned.
    pub fn between(&self, first: Revision, last: Revision) -> Self {
        Self { next: Some(first), last, ..self.clone() }
    }

    pub fn revision(&self) -> i64 {
        self.revision
    }

    pub fn has_more(&self) -> bool {
        self.next.is_some()
    }

    /// The next events that are `wanted`, in order, with about `bytes`. A slice may have none of
    /// them, and a later one some.
    pub fn read(
        &mut self,
        bytes: usize,
        wanted: &mut dyn FnMut(&EventRow<'_>) -> Wanted,
    ) -> Result<Vec<Event>, Unreadable> {
        let Some(from) = self.next.take() else { return Ok(Vec::new()) };
        let (events, next) =
            self.reader.events_within(from, self.last, self.hold.compacted(), bytes, wanted)?;
        let is_over = self.hold.is_over();
        let compacted = self.reader.status.compacted();
        if is_over && self.revision < compacted {
            // The client has stopped reading for long: rows may be missing.
            return Err(Rejection::Compacted { asked: self.revision, compacted }.into());
        }
        self.next = next;
        Ok(events)
    }
}
