//! A member of a standby forwards its clients' writes to the source. This module records which of
//! the source's recent revisions those writes have created.
//!
//! Before a take-over, the records of all members are merged. A revision that no member has caused
//! comes from an expired lease, or from a client that still writes directly to the source.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// How far back a record reaches.
const WINDOW_MS: i64 = 60_000;
/// If the window contains more revisions than this, a record may be shortened to this many.
const REVISIONS_MAX: i64 = 100_000;
/// The size of the bitmap, in 64-bit words. It covers twice `REVISIONS_MAX`, because writes
/// continue while the members' records are collected.
const WORDS_MAX: usize = 2 * REVISIONS_MAX as usize / 64;
/// The maximum number of key hashes that are kept for writes to which the source has not responded.
/// When it is reached, the oldest samples are dropped, which shortens the record.
const UNANSWERED_MAX: usize = 1 << 16;

/// The value of [`Record::after`] for a member that has never reached the source.
const NEVER_REACHED: i64 = 0;

#[derive(Debug, Default)]
pub struct Forwarded {
    /// A sparse bitmap of the forwarded revisions. Revision `r` is bit `r % 64` of word `r / 64`.
    words: BTreeMap<i64, u64>,
    /// The source's revision, sampled about once per second, oldest first.
    samples: VecDeque<Sample>,
}

#[derive(Debug)]
struct Sample {
    at_ms: i64,
    revision: i64,
    /// The key hashes of the writes that went unanswered between this sample and the next.
    unanswered: BTreeSet<u32>,
}

/// What one member has forwarded, or several together.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Record {
    /// The record covers only the revisions after this one. It is 0 if the source was never
    /// reached.
    pub after: i64,
    /// How long ago the source had that revision.
    pub age_ms: i64,
    /// A sparse bitmap of the forwarded revisions. Revision `r` is bit `r % 64` of word `r / 64`.
    pub words: BTreeMap<i64, u64>,
    /// The key hashes of writes with an unknown outcome. Their revisions are not in the bitmap.
    pub unanswered: BTreeSet<u32>,
}

/// The index of the bitmap's word that contains `revision`.
const fn word_of(revision: i64) -> i64 {
    revision.div_euclid(64)
}

/// The mask of `revision` within its word.
const fn bit_of(revision: i64) -> u64 {
    1 << revision.rem_euclid(64)
}

impl Forwarded {
    /// Adds a sample of the source's revision, and drops the samples that are no longer needed.
    pub fn note_source_revision(&mut self, now_ms: i64, revision: i64) {
        self.samples.push_back(Sample { at_ms: now_ms, revision, unanswered: BTreeSet::new() });
        // The newest sample before the window stays, and marks its beginning.
        let is_before_window = |sample: &Sample| {
            sample.at_ms <= now_ms - WINDOW_MS
                || sample.revision < revision.saturating_sub(REVISIONS_MAX)
        };
        while self.samples.get(1).is_some_and(is_before_window) || self.has_too_many_unanswered() {
            self.samples.pop_front();
        }
    }

    fn has_too_many_unanswered(&self) -> bool {
        self.samples.iter().map(|sample| sample.unanswered.len()).sum::<usize>() >= UNANSWERED_MAX
    }

    /// Records that a forwarded write has created `revision` at the source.
    pub fn note_write(&mut self, revision: i64) {
        *self.words.entry(word_of(revision)).or_default() |= bit_of(revision);
        if self.words.len() > WORDS_MAX {
            self.words.pop_first();
        }
    }

    /// Records a forwarded write to which the source has not responded, so its revision is unknown.
    pub fn note_unanswered(&mut self, key_hash: u32) {
        if let Some(newest) = self.samples.back_mut()
            && newest.unanswered.len() < UNANSWERED_MAX
        {
            newest.unanswered.insert(key_hash);
        }
    }

    /// Returns a copy of what this member has recorded.
    pub fn record(&self, now_ms: i64) -> Record {
        let Some(first) = self.samples.front() else { return Record::default() };
        // A full bitmap may have dropped its oldest words, so the record must not cover them.
        let is_full = self.words.len() == WORDS_MAX;
        let dropped_until = match self.words.keys().next() {
            Some(first_word) if is_full => first_word * 64 - 1,
            Some(_) | None => 0,
        };
        let unanswered = self.samples.iter().flat_map(|sample| &sample.unanswered);
        Record {
            after: first.revision.max(dropped_until),
            age_ms: now_ms - first.at_ms,
            words: self.words.clone(),
            unanswered: unanswered.copied().collect(),
        }
    }
}

impl Record {
    /// Combines two records. The result covers only the period that both cover, except that a
    /// member that has never reached the source does not restrict the period.
    pub fn merge(mut self, other: Self) -> Self {
        self.age_ms = match (self.after, other.after) {
            (_, NEVER_REACHED) => self.age_ms,
            (NEVER_REACHED, _) => other.age_ms,
            _ => self.age_ms.min(other.age_ms),
        };
        self.after = self.after.max(other.after);
        for (word, bits) in other.words {
            *self.words.entry(word).or_default() |= bits;
        }
        self.unanswered.extend(other.unanswered);
        self
    }

    /// The covered revisions up to `last` that were not forwarded, oldest first. Only the newest
    /// `REVISIONS_MAX` revisions are considered.
    pub fn not_forwarded(&self, last: i64) -> impl Iterator<Item = i64> {
        let was_forwarded = |revision: i64| {
            self.words.get(&word_of(revision)).is_some_and(|bits| bits & bit_of(revision) != 0)
        };
        let after = match self.after {
            // Such a record covers nothing, so the range below is empty.
            NEVER_REACHED => last,
            after => after.max(last - REVISIONS_MAX),
        };
        (after.saturating_add(1)..=last).filter(move |revision| !was_forwarded(*revision))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_cover_the_last_minute_in_which_all_members_have_run() {
        let mut members = [Forwarded::default(), Forwarded::default()];
        assert_eq!(members[0].record(0).not_forwarded(9).count(), 0);
        members[0].note_source_revision(0, 10);
        members[0].note_unanswered(7);
        members[1].note_source_revision(1000, 61);
        members[0].note_write(63);
        members[1].note_write(64);
        let both = members[0].record(1500).merge(members[1].record(1500)).merge(Record::default());
        assert_eq!(Vec::from_iter(both.not_forwarded(66)), [62, 65, 66]);
        assert_eq!((both.age_ms, both.unanswered), (500, [7].into()));

        members[0].note_source_revision(2000, 65);
        members[0].note_source_revision(2000 + WINDOW_MS, 66);
        let later = members[0].record(2000 + WINDOW_MS);
        assert_eq!(Vec::from_iter(later.not_forwarded(66)), [66]);
        assert_eq!((later.age_ms, later.unanswered), (WINDOW_MS, [].into()));
    }

    #[test]
    fn too_many_unanswered_writes_shorten_the_record() {
        let mut member = Forwarded::default();
        member.note_source_revision(0, 1);
        (0..2 * UNANSWERED_MAX as u32).for_each(|hash| member.note_unanswered(hash));
        member.note_source_revision(1000, 9);
        assert_eq!(member.record(1000), Record { after: 9, ..Record::default() });
    }

    #[test]
    fn a_revision_whose_bit_was_dropped_is_not_reported() {
        let mut member = Forwarded::default();
        member.note_source_revision(0, 1);
        (2..=10 * REVISIONS_MAX).for_each(|revision| member.note_write(revision));
        assert_eq!(member.words.len(), WORDS_MAX);
        assert_eq!(member.record(0).not_forwarded(8 * REVISIONS_MAX).count(), 0);
    }
}
