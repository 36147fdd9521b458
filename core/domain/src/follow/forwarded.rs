//! Which of the source's recent revisions a member has caused by forwarding a write. The others are
//! the work of other members, of expired leases, or of clients that have not moved yet.

use std::collections::{BTreeMap, VecDeque};

/// How far back a record reaches.
pub const WINDOW_MS: i64 = 60_000;
/// And how many revisions it covers at least, if that time has more.
pub const REVISIONS_MAX: i64 = 100_000;
/// Twice that many bits, for the writes that follow while the records are collected.
const WORDS_MAX: usize = 2 * REVISIONS_MAX as usize / 64;

#[derive(Debug, Default)]
pub struct Forwarded {
    words: BTreeMap<i64, u64>,
    /// When the source had which revision, about once per second, oldest first.
    samples: VecDeque<Sample>,
    unanswered: u64,
}

#[derive(Debug, Clone, Copy)]
struct Sample {
    at_ms: i64,
    revision: i64,
    unanswered: u64,
}

/// What one member has forwarded, or several together.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Record {
    /// It says nothing about this revision and earlier ones. 0: the source was never reached.
    pub after: i64,
    /// A bit for each revision, by the revision divided by 64.
    pub words: BTreeMap<i64, u64>,
    /// The writes with an unknown outcome, each of which may have caused another revision.
    pub unanswered: u64,
}

impl Forwarded {
    pub fn note_source_revision(&mut self, now_ms: i64, revision: i64) {
        self.samples.push_back(Sample { at_ms: now_ms, revision, unanswered: self.unanswered });
        // The newest sample before the window stays, and marks its beginning.
        while self.samples.get(1).is_some_and(|it| it.at_ms <= now_ms - WINDOW_MS) {
            self.samples.pop_front();
        }
    }

    pub fn note_write(&mut self, revision: i64) {
        *self.words.entry(revision >> 6).or_default() |= 1 << (revision & 63);
        if self.words.len() > WORDS_MAX {
            self.words.pop_first();
        }
    }

    pub const fn note_unanswered(&mut self) {
        self.unanswered += 1;
    }

    pub fn record(&self) -> Record {
        let first = self.samples.front();
        let is_full = self.words.len() == WORDS_MAX;
        let dropped = self.words.keys().next().filter(|_| is_full).map(|word| (word << 6) - 1);
        Record {
            after: first.map_or(0, |it| it.revision).max(dropped.unwrap_or(0)),
            words: self.words.clone(),
            unanswered: self.unanswered - first.map_or(0, |it| it.unanswered),
        }
    }
}

impl Record {
    pub fn merge(mut self, other: &Self) -> Self {
        for (word, bits) in &other.words {
            *self.words.entry(*word).or_default() |= bits;
        }
        let unanswered = self.unanswered.saturating_add(other.unanswered);
        Self { after: self.after.max(other.after), words: self.words, unanswered }
    }

    /// The revisions up to `last` that were not forwarded, oldest first.
    pub fn others(&self, last: i64) -> impl Iterator<Item = i64> {
        let has = |revision: i64| {
            self.words.get(&(revision >> 6)).is_some_and(|bits| bits & (1 << (revision & 63)) != 0)
        };
        let after = if self.after == 0 { last } else { self.after.max(last - REVISIONS_MAX) };
        (after.saturating_add(1)..=last).filter(move |revision| !has(*revision))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_cover_the_last_minute_in_which_all_members_have_run() {
        let mut members = [Forwarded::default(), Forwarded::default()];
        assert_eq!(members[0].record().others(9).count(), 0);
        members[0].note_source_revision(0, 10);
        members[0].note_unanswered();
        members[1].note_source_revision(1000, 61);
        members[0].note_write(63);
        members[1].note_write(64);
        let both = members[0].record().merge(&members[1].record());
        assert_eq!((Vec::from_iter(both.others(66)), both.unanswered), (vec![62, 65, 66], 1));

        members[0].note_source_revision(2000, 65);
        members[0].note_source_revision(2000 + WINDOW_MS, 66);
        let later = members[0].record();
        assert_eq!((Vec::from_iter(later.others(66)), later.unanswered), (vec![66], 0));
    }

    #[test]
    fn a_revision_whose_bit_was_dropped_is_not_reported() {
        let mut member = Forwarded::default();
        member.note_source_revision(0, 1);
        (2..=10 * REVISIONS_MAX).for_each(|revision| member.note_write(revision));
        assert_eq!(member.words.len(), WORDS_MAX);
        assert_eq!(member.record().others(8 * REVISIONS_MAX).count(), 0);
    }
}
