//! Reads events from the event log: whole revisions for lagging watchers, or one long revision in
//! slices.
//!
//! An event has up to two versions of its key: the *written* version, which a put has created, and
//! the *previous* version, which the event has replaced or deleted.
//!
//! A compaction at revision `c` keeps the events of `c`, but not their previous versions. So a read
//! is refused only for a revision `< c`, whereas a version may be missing for a revision `<= c`.
//!
//! Each read passes its result through `Reader::report_fault`, which reports damage of the store.

use std::ops::ControlFlow;

use metastore_domain::{Event, Fault, Rejection, Revision, Version, View};

use super::event_log::{Logged, Pass, Wanted, visit_logged, whole_revisions};
use super::reader::{Reader, Unreadable};
use crate::replica::outputs::Hold;
use crate::store::Rows;
use crate::store::codec::EventRow;

/// Rows of the event log that are read for one slice of a long revision.
const SLICE_ROWS: usize = 1000;

impl Reader {
    /// Reads the events of whole revisions in `from..=until`, within the size limits in `pass`.
    /// `wanted` selects the events. Also returns the last revision that was read completely, which
    /// is `from - 1` if the revision `from` alone is too large.
    ///
    /// Fails with `Rejected(Compacted)` if `from` is compacted. `hold` is a guard that keeps events
    /// readable: while it lasts, compactions that happened after its creation are ignored.
    pub fn events(
        &self,
        from: i64,
        until: i64,
        pass: &Pass,
        hold: Option<&Hold>,
        wanted: &mut dyn FnMut(&EventRow<'_>) -> Wanted,
    ) -> Result<(Vec<Event>, i64), Unreadable> {
        self.report_fault(self.store.at_one_moment(|rows| {
            let compacted = match hold {
                Some(hold) => hold.compacted(),
                None => rows.state()?.compacted,
            };
            if from < compacted {
                return Err(Rejection::Compacted { asked: from, compacted }.into());
            }
            let (logged, mut reached) = whole_revisions(rows, from, until, pass, wanted)?;
            let mut events: Vec<Event> = Vec::new();
            let mut bytes = 0;
            for event in logged {
                let main = event.at.main;
                // `whole_revisions` has only estimated the written versions. The events get them
                // now, so the size is checked again before each revision.
                let begins_revision = events.last().is_some_and(|last| last.at.main < main);
                if begins_revision && bytes >= pass.bytes {
                    reached = main - 1;
                    break;
                }
                if let Some(event) = self.with_versions(rows, event, compacted)? {
                    bytes += whole_weight(&event);
                    events.push(event);
                }
            }
            self.load_large_values(rows, &mut events)?;
            // Unless a hold has lasted until now, a compaction may have removed rows meanwhile.
            if hold.is_none_or(Hold::is_over) {
                self.check_not_compacted(from)?;
            }
            Ok((events, reached))
        }))
    }

    /// Reads one slice, of about `bytes_max` bytes, of the events of one revision at the positions
    /// `from..=last`. Also returns the position of the next slice, or `None` if no event is left.
    /// Events up to the revision `compacted` are returned without previous versions.
    pub(super) fn events_within(
        &self,
        from: Revision,
        last: Revision,
        compacted: i64,
        bytes_max: usize,
        wanted: &mut dyn FnMut(&EventRow<'_>) -> Wanted,
    ) -> Result<(Vec<Event>, Option<Revision>), Unreadable> {
        self.report_fault(self.store.at_one_moment(|rows| {
            let Some(LoggedSlice { logged, next }) =
                read_slice(rows, from, last, bytes_max, wanted)?
            else {
                // Every position within a revision has an event. So if the event at `from` is
                // missing, the revision was compacted.
                let compacted = self.status.compacted();
                return Err(Rejection::Compacted { asked: from.main, compacted }.into());
            };
            let mut events = Vec::with_capacity(logged.len());
            for event in logged {
                if let Some(event) = self.with_versions(rows, event, compacted)? {
                    events.push(event);
                }
            }
            self.load_large_values(rows, &mut events)?;
            Ok((events, next))
        }))
    }

    /// Looks up the versions of an event. Returns `Ok(None)` if a compaction has removed the
    /// written version, and the event is then left out. A failed lookup means that the store is
    /// damaged, unless the event's revision is compacted.
    fn with_versions(
        &self,
        rows: &Rows<'_>,
        event: Logged,
        compacted: i64,
    ) -> Result<Option<Event>, Unreadable> {
        let main = event.at.main;
        event.complete(rows, compacted).map_err(|fault| self.compacted_or_fault(main, fault))
    }

    /// Reads the large values, which are stored apart from their versions, into the events. All
    /// values are requested in one read, because that is much faster on a slow disk.
    fn load_large_values(&self, rows: &Rows<'_>, events: &mut [Event]) -> Result<(), Unreadable> {
        // If this read fails, the loop below finds out for which event, and why.
        drop(rows.add_values(events.iter_mut().flat_map(versions).collect()));
        for event in events {
            let main = event.at.main;
            for version in versions(event).filter(|version| !version.is_whole()) {
                let whole = rows.whole(version.clone());
                *version = whole.map_err(|fault| self.compacted_or_fault(main, fault))?;
            }
        }
        Ok(())
    }

    /// Classifies a failed read for an event of the revision `main`. If that revision is compacted,
    /// the versions that it replaced may be gone, and the error is `Compacted`. Otherwise it is
    /// `fault`.
    fn compacted_or_fault(&self, main: i64, fault: Fault) -> Unreadable {
        let compacted = self.status.compacted();
        // This includes the compacted revision itself, whose previous versions are gone.
        if main <= compacted {
            return Rejection::Compacted { asked: main, compacted }.into();
        }
        fault.into()
    }

    /// Fails if the revision `at` is compacted by now. This must be checked after a read, because a
    /// compaction removes rows from RocksDB snapshots too.
    fn check_not_compacted(&self, at: i64) -> Result<(), Rejection> {
        let compacted = self.status.compacted();
        if at < compacted { Err(Rejection::Compacted { asked: at, compacted }) } else { Ok(()) }
    }

    /// Returns copies of the events in which the previous versions include their large values. If
    /// such a value is compacted, the event has no previous version, as in etcd. A damaged value
    /// stops the member.
    pub fn with_previous_values(&self, events: &[&Event]) -> Vec<Event> {
        let rows = self.store.newest();
        let mut events: Vec<Event> = events.iter().copied().cloned().collect();
        let previous = events.iter_mut().filter_map(|event| event.previous.as_mut());
        // If this read fails, the loop below finds out for which event, and why.
        drop(rows.add_values(previous.collect()));
        for event in &mut events {
            let Some(previous) = event.previous.take() else { continue };
            let whole = rows.whole(previous);
            let whole = whole.map_err(|fault| self.compacted_or_fault(event.at.main, fault));
            event.previous = self.report_fault(whole).ok();
        }
        events
    }
}

/// The wanted rows of one slice of a long revision.
struct LoggedSlice {
    logged: Vec<Logged>,
    /// The position at which the next slice begins, or `None` if no row is left.
    next: Option<Revision>,
}

/// Reads the rows at the positions `from..=last`, up to about `bytes_max` bytes and up to
/// [`SLICE_ROWS`] rows. Returns `None` if the event log has no row at `from`.
fn read_slice(
    rows: &Rows<'_>,
    from: Revision,
    last: Revision,
    bytes_max: usize,
    wanted: &mut dyn FnMut(&EventRow<'_>) -> Wanted,
) -> Result<Option<LoggedSlice>, Fault> {
    let mut slice = LoggedSlice { logged: Vec::new(), next: None };
    let mut bytes = 0;
    let mut visited_rows = 0;
    let mut has_first_row = false;
    visit_logged(rows, from, wanted, &mut |at, event| {
        has_first_row |= at == from;
        if !has_first_row || at > last {
            return ControlFlow::Break(());
        }
        if bytes >= bytes_max || visited_rows == SLICE_ROWS {
            slice.next = Some(at);
            return ControlFlow::Break(());
        }
        visited_rows += 1;
        if let Some(event) = event {
            bytes += event.weight();
            slice.logged.push(event);
        }
        ControlFlow::Continue(())
    })?;
    Ok(has_first_row.then_some(slice))
}

/// The written and the previous version of an event, as far as it has them.
fn versions(event: &mut Event) -> impl Iterator<Item = &mut Version> {
    event.version.iter_mut().chain(&mut event.previous)
}

/// The size of the event in bytes (its *weight*), once its large values are read.
fn whole_weight(event: &Event) -> usize {
    let versions = event.version.iter().chain(&event.previous);
    // Until a value is read, the version contains a checksum in its place. A very short value is
    // smaller than that checksum, so the subtraction saturates.
    let missing = |version: &Version| version.whole_len().saturating_sub(version.fields.len());
    event.weight() + versions.map(missing).sum::<usize>()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::mpsc::sync_channel;

    use super::*;
    use crate::replica::MemberStatus;
    use crate::store::Store;
    use crate::store::engine::memory::MemoryEngine;

    #[test]
    fn a_missing_previous_value_is_a_fault_unless_it_is_compacted() {
        let (previous, _lost) = Version::encode(2, Revision::new(2, 0), 1, &[7; 100], 0).stored(50);
        let at = Revision::new(3, 0);
        let previous = Some(previous);
        let event = Event { at, key: "k".into(), version: None, previous };
        for (compacted, is_fault) in [(2, true), (3, false)] {
            let status = Arc::new(MemberStatus::new());
            status.make_visible(3, compacted);
            let (report, reported) = sync_channel(1);
            let reader = Reader::new(Store::new(Arc::new(MemoryEngine::default())), status)
                .with_fault_hook(move |_fault| report.send(()).unwrap());
            assert_eq!(reader.with_previous_values(&[&event])[0].previous, None);
            assert_eq!(reported.try_recv().is_ok(), is_fault, "compacted to {compacted}");
        }
    }
}
