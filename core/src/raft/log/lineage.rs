//! The *lineage* of a log identifies the leaders that wrote it, so that two members can tell
//! whether they have the same history. It contains one *tenure* for each recent term: the term, the
//! index of its first entry, and a checksum of its second entry (0 if unknown).
//!
//! Raft assumes that two logs are equal up to an entry that has the same index and term in both.
//! That assumption fails if several volumes are restored from old copies, because the cluster then
//! uses indexes and terms a second time. The first entry of a term is empty, but the second entry
//! is unique: it contains the random boot id of its proposer. So its checksum identifies the
//! leadership.
//!
//! A running checksum over all entries would serve the same purpose. But the members would have to
//! begin it at the same entry, and the data of earlier releases records no such entry.
//!
//! The store keeps a copy of the list, because the log is truncated
//! (`docs/reference/storage-format.md`).

use metastore_domain::Fault;
use metastore_messages::peer::{self as wire, Tenure};

use super::interface::LogStore;
use super::terms::{LogPosition, Terms};
use crate::disk::faults::damaged;

/// The number of newest terms that are kept. A member whose data is more elections behind needs a
/// snapshot anyway, unless the cluster has written almost nothing.
pub(crate) const TENURES_MAX: usize = 64;
/// The stored bytes of one tenure: term, first index, checksum.
const TENURE_BYTES: usize = 20;
/// The checksum of a tenure whose second entry is not known.
const UNKNOWN_CHECKSUM: u32 = 0;

/// The newest terms of a log, oldest first, without gaps.
#[derive(Debug, Clone, PartialEq, Default)]
pub(crate) struct Lineage {
    tenures: Vec<Tenure>,
    /// The index of the second entry of the newest term. It is `None` unless the first entry of
    /// that term was passed to [`Self::append`].
    second_index: Option<u64>,
}

impl Lineage {
    /// Takes the terms before the start of the log from `stored`, and the others from the log.
    pub(crate) fn open(stored: &[u8], terms: &Terms, log: &dyn LogStore) -> Result<Self, Fault> {
        let base = terms.base();
        let mut tenures = decode(stored)?;
        tenures.retain(|it| it.first <= base.index);
        if tenures.last().is_none_or(|newest| newest.term != base.term) {
            // An earlier release has applied entries, and has not recorded their terms.
            tenures =
                vec![Tenure { term: base.term, first: base.index, checksum: UNKNOWN_CHECKSUM }];
        }
        let mut lineage = Self { tenures, second_index: None };
        let firsts = terms.changes();
        let forgotten = firsts.len().saturating_sub(TENURES_MAX);
        for first in firsts.iter().skip(forgotten) {
            // The first entry of a term contains no data.
            lineage.append(*first, &[]);
            let index = first.index + 1;
            if terms.of(index) == Some(first.term) {
                // A read returns at least one entry, even with a limit of 0 bytes.
                for second in log.read(index, index + 1, 0)? {
                    lineage.append(LogPosition { index, ..*first }, &second.data);
                }
            }
        }
        Ok(lineage)
    }

    /// Updates the lineage for an appended entry, which replaces the entry with its index and all
    /// later entries.
    pub(crate) fn append(&mut self, entry: LogPosition, data: &[u8]) {
        while self.tenures.last().is_some_and(|newest| newest.first >= entry.index) {
            self.tenures.pop();
            self.second_index = None;
        }
        match self.tenures.last_mut() {
            Some(newest) if newest.term == entry.term => {
                if self.second_index == Some(entry.index) {
                    newest.checksum = entry_checksum(entry.index, data);
                }
            }
            _ => self.begin_term(entry),
        }
    }

    /// Adds a tenure for the term that begins with `entry`, and forgets the oldest tenures beyond
    /// [`TENURES_MAX`].
    fn begin_term(&mut self, entry: LogPosition) {
        // If `entry` replaces the second entry of the previous term, the checksum of that term is
        // no longer valid.
        if let Some(previous) = self.tenures.last_mut()
            && previous.first + 1 == entry.index
        {
            previous.checksum = UNKNOWN_CHECKSUM;
        }
        self.tenures.push(Tenure {
            term: entry.term,
            first: entry.index,
            checksum: UNKNOWN_CHECKSUM,
        });
        self.tenures.drain(..self.tenures.len().saturating_sub(TENURES_MAX));
        self.second_index = Some(entry.index + 1);
    }

    pub(crate) fn to_wire(&self, commit: u64) -> wire::Lineage {
        wire::Lineage { tenures: self.tenures.clone(), commit }
    }

    /// Encodes the lineage up to the entry `applied`, for the store. Returns `None` if the stored
    /// lineage cannot have changed since the entry `before` was applied.
    pub(crate) fn encode_if_changed(&self, before: u64, applied: u64) -> Option<Vec<u8>> {
        let applied_tenures = || self.tenures.iter().filter(|it| it.first <= applied);
        let newest = applied_tenures().next_back()?;
        // A tenure does not change once its second entry is applied.
        if is_second_entry_applied(newest.first, before) {
            return None;
        }
        let mut bytes = Vec::new();
        for Tenure { term, first, checksum } in applied_tenures() {
            // The checksum is stored only once the term's second entry is applied, because until
            // then that entry may be replaced.
            let is_final = is_second_entry_applied(*first, applied);
            let checksum = if is_final { *checksum } else { UNKNOWN_CHECKSUM };
            bytes.extend(term.to_be_bytes());
            bytes.extend(first.to_be_bytes());
            bytes.extend(checksum.to_be_bytes());
        }
        Some(bytes)
    }

    /// Whether `other` belongs to a different history than this log, whose commit index is
    /// `committed`. That is the case if a term has different checksums in the two logs, or if the
    /// logs have different terms at an index where they must be equal.
    pub(crate) fn contradicts(&self, other: &[Tenure], committed: u64) -> bool {
        // The logs must be equal up to this index. It is at least the commit index. It is also at
        // least the start of any term that both logs contain, because both have then copied the
        // log of that term's leader.
        let mut equal_until = committed;
        for own in &self.tenures {
            let Some(theirs) = other.iter().find(|it| it.term == own.term) else { continue };
            let are_known = own.checksum != UNKNOWN_CHECKSUM && theirs.checksum != UNKNOWN_CHECKSUM;
            if are_known && own.checksum != theirs.checksum {
                return true;
            }
            equal_until = equal_until.max(own.first.min(theirs.first));
        }
        // Terms change only where a tenure begins, so only those indexes are compared.
        let firsts = self.tenures.iter().chain(other).map(|it| it.first);
        firsts.filter(|index| *index <= equal_until).any(|index| {
            match (term_at(&self.tenures, index), term_at(other, index)) {
                (Some(own_term), Some(other_term)) => own_term != other_term,
                _ => false,
            }
        })
    }
}

/// Whether the entry after `first` is applied, if `applied` is the newest applied entry.
fn is_second_entry_applied(first: u64, applied: u64) -> bool {
    first < applied
}

/// The checksum of a term's second entry. It is never [`UNKNOWN_CHECKSUM`].
fn entry_checksum(index: u64, data: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(data), &index.to_be_bytes()).max(1)
}

fn term_at(tenures: &[Tenure], index: u64) -> Option<u64> {
    tenures.iter().rfind(|it| it.first <= index).map(|it| it.term)
}

fn decode(bytes: &[u8]) -> Result<Vec<Tenure>, Fault> {
    let tenure = |bytes: &[u8]| {
        let (term, rest) = bytes.split_first_chunk()?;
        let (first, checksum) = rest.split_first_chunk()?;
        Some(Tenure {
            term: u64::from_be_bytes(*term),
            first: u64::from_be_bytes(*first),
            checksum: u32::from_be_bytes(checksum.try_into().ok()?),
        })
    };
    let tenures: Option<_> = bytes.chunks(TENURE_BYTES).map(tenure).collect();
    tenures.ok_or_else(|| damaged("the stored list of terms does not decode"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::log::memory::MemoryLog;

    /// The lineage of a log with these terms and data. The first entry has index 2.
    fn of(entries: &[(u64, &str)]) -> Lineage {
        let mut lineage = opened(&[], LogPosition { index: 1, term: 1 });
        for (index, (term, data)) in (2..).zip(entries) {
            lineage.append(LogPosition { index, term: *term }, data.as_bytes());
        }
        lineage
    }

    fn opened(stored: &[u8], base: LogPosition) -> Lineage {
        Lineage::open(stored, &Terms::after(base), &MemoryLog::default()).unwrap()
    }

    #[test]
    fn a_log_that_lags_or_has_a_stale_end_is_of_the_same_history() {
        let leader = of(&[(2, ""), (2, "a"), (4, ""), (4, "b")]).tenures;
        assert!(!of(&[(2, "")]).contradicts(&leader, 2));
        assert!(!of(&[(2, ""), (2, "a"), (2, "stale"), (3, "")]).contradicts(&leader, 3));
    }

    #[test]
    fn a_term_or_an_index_that_is_used_twice_is_another_history() {
        let leader = of(&[(2, ""), (2, "a"), (3, ""), (3, "new")]).tenures;
        let same_term = of(&[(2, ""), (2, "a"), (3, ""), (3, "old")]);
        assert!(same_term.contradicts(&leader, 3), "also if the entry is not committed");
        assert!(of(&[(2, ""), (2, "a"), (2, "old")]).contradicts(&leader, 4));
        assert!(of(&[(2, ""), (2, "a"), (2, "old"), (3, "")]).contradicts(&leader, 3));
    }

    #[test]
    fn a_second_entry_that_is_replaced_names_no_leadership() {
        let mut lineage = of(&[(2, ""), (2, "lost")]);
        lineage.append(LogPosition { index: 3, term: 3 }, &[]);
        assert_eq!(lineage, of(&[(2, ""), (3, "")]));
    }

    #[test]
    fn the_store_keeps_the_terms_that_the_log_has_lost() {
        let lineage = of(&[(2, ""), (2, "a"), (2, "b"), (2, "c")]);
        assert_eq!(lineage.encode_if_changed(3, 5), None);
        let stored = lineage.encode_if_changed(2, 3).unwrap();
        assert_eq!(opened(&stored, LogPosition { index: 5, term: 2 }).tenures, lineage.tenures);
        let outdated = opened(&stored, LogPosition { index: 9, term: 4 });
        assert_eq!(outdated.tenures, [Tenure { term: 4, first: 9, checksum: 0 }]);
    }
}
