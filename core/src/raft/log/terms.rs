//! Keeps the term of each log entry in memory, so that no entry has to be read for it. The raft
//! library asks for the terms of many entries when it compares the logs of two members.
//!
//! Terms change only at elections. So it is enough to keep the first entry of each term.

/// The upper bound of terms and indexes. It leaves room for the library to add to them without
/// overflow.
pub(crate) const NUMBER_MAX: u64 = u64::MAX / 2;

/// The position of an entry in the log. Raft compares logs by index and term.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LogPosition {
    pub index: u64,
    pub term: u64,
}

/// Where a log begins and ends, and the term of each entry.
///
/// Example: a log begins after entry 10 of term 1 and has entries 11 to 14 with the terms 1, 2, 2
/// and 5. Then `base` is (10, 1), `last_index` is 14, and `changes` has (12, 2) and (14, 5).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Terms {
    /// The entry before the first one. It is not in the log any more, but its term is known.
    base: LogPosition,
    last_index: u64,
    /// Each entry whose term differs from that of the entry before it.
    changes: Vec<LogPosition>,
}

/// What becomes of a log when a snapshot is installed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Continuation {
    /// The log contains the snapshot's last entry. It is kept, because this member may have
    /// acknowledged later entries.
    Keep,
    /// The log is emptied, and begins again after the snapshot's last entry. The term and the vote
    /// are kept, unless the snapshot's term is newer.
    Reset,
    /// The snapshot is older than the start of the log, and cannot be used.
    TooOld,
}

impl Terms {
    /// The terms of an empty log, whose first entry will follow `base`.
    pub fn after(base: LogPosition) -> Self {
        Self { base, last_index: base.index, changes: Vec::new() }
    }

    /// The entry before the first one.
    pub fn base(&self) -> LogPosition {
        self.base
    }

    /// The newest entry, or the base when there is none.
    pub fn last(&self) -> LogPosition {
        let newest = self.changes.last().unwrap_or(&self.base);
        LogPosition { index: self.last_index, term: newest.term }
    }

    /// The first entry of each term that begins after the base.
    pub fn changes(&self) -> &[LogPosition] {
        &self.changes
    }

    /// The term of an entry or of the base. `None`: the log does not have that entry.
    pub fn of(&self, index: u64) -> Option<u64> {
        let is_known = (self.base.index..=self.last_index).contains(&index);
        let changes_so_far = self.changes.partition_point(|change| change.index <= index);
        let newest = changes_so_far.checked_sub(1).and_then(|at| self.changes.get(at));
        is_known.then_some(newest.unwrap_or(&self.base).term)
    }

    /// Appends an entry. It replaces the entry with the same index, and every later entry.
    pub fn append(&mut self, entry: LogPosition) {
        while self.changes.last().is_some_and(|change| change.index >= entry.index) {
            self.changes.pop();
        }
        if self.last().term != entry.term {
            self.changes.push(entry);
        }
        self.last_index = entry.index;
    }

    /// Removes the entries up to `index`, which becomes the base. Does nothing when the log does
    /// not have that entry.
    pub fn remove_up_to(&mut self, index: u64) {
        if let Some(term) = self.of(index) {
            self.base = LogPosition { index, term };
            self.changes.retain(|change| change.index > index);
        }
    }

    /// Decides what happens to this log when a snapshot that ends with the entry `snapshot` is
    /// installed. `has_diverged` means that the log belongs to another history than the snapshot,
    /// so that equal terms do not imply equal entries.
    pub fn continuation_after(&self, snapshot: LogPosition, has_diverged: bool) -> Continuation {
        if has_diverged {
            Continuation::Reset
        } else if self.of(snapshot.index) == Some(snapshot.term) {
            Continuation::Keep
        } else if snapshot.index < self.base.index {
            Continuation::TooOld
        } else {
            Continuation::Reset
        }
    }

    /// The first entry with a lower term than the entry before it. No valid log has one.
    pub fn first_term_decrease(&self) -> Option<LogPosition> {
        let terms = std::iter::once(&self.base).chain(&self.changes);
        let mut steps = terms.zip(&self.changes);
        steps.find(|(before, entry)| entry.term < before.term).map(|(_, entry)| *entry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A log after entry 10 of term 1, whose entries have these terms.
    fn terms(terms: &[u64]) -> Terms {
        let mut log = Terms::after(LogPosition { index: 10, term: 1 });
        for (index, term) in (11..).zip(terms) {
            log.append(LogPosition { index, term: *term });
        }
        log
    }

    fn listed(log: &Terms) -> Vec<Option<u64>> {
        (9..=log.last().index + 1).map(|index| log.of(index)).collect()
    }

    #[test]
    fn each_kept_entry_has_its_term() {
        assert_eq!(listed(&terms(&[])), [None, Some(1), None]);
        let log = terms(&[1, 2, 2, 5]);
        assert_eq!(listed(&log), [None, Some(1), Some(1), Some(2), Some(2), Some(5), None]);
        assert_eq!(log.last(), LogPosition { index: 14, term: 5 });
    }

    #[test]
    fn an_entry_replaces_all_from_its_index_on() {
        let mut log = terms(&[1, 2, 2, 5]);
        log.append(LogPosition { index: 12, term: 6 });
        assert_eq!(listed(&log), [None, Some(1), Some(1), Some(6), None]);
        assert_eq!(log, terms(&[1, 6]));
    }

    #[test]
    fn the_newest_removed_entry_becomes_the_base() {
        let mut log = terms(&[1, 2, 2, 5]);
        log.remove_up_to(13);
        assert_eq!(log.base(), LogPosition { index: 13, term: 2 });
        assert_eq!((log.of(12), log.of(13), log.of(14)), (None, Some(2), Some(5)));
        log.remove_up_to(99);
        assert_eq!(log.base().index, 13, "the log has no entry 99");
    }

    #[test]
    fn terms_never_go_back() {
        assert_eq!(terms(&[1, 2, 2, 5]).first_term_decrease(), None);
        assert_eq!(
            terms(&[3, 3, 2]).first_term_decrease(),
            Some(LogPosition { index: 13, term: 2 })
        );
    }
}
