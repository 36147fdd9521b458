//! Buffers the Raft entries for the next log segment, which is one object in the object store.
//!
//! Entries are read from core as soon as they are applied. The size of the segment is thus known in
//! advance, and entries that core applied just before it stopped can still be stored. The buffer
//! exceeds the limit that [`Shipper::fill`] is given by at most one response.

use metastore_backups::{Entry, Id, Position, Reading, Result, Segment};

use super::head::Tip;
use super::member::{Consistency, Log};
use super::relation::{Relation, read_after};

/// What an entry takes in memory besides its data.
const ENTRY_BYTES: u64 = size_of::<Entry>() as u64;
/// The value of a time in milliseconds that is not known.
const UNKNOWN_TIME: i64 = 0;

#[derive(Debug, Default)]
pub(super) struct Shipper {
    /// The last stored entry. `entries` follow it.
    tip: Tip,
    entries: Vec<Entry>,
    bytes: u64,
    /// Until this time, the cluster had no entries beyond the buffered ones. It may be
    /// [`UNKNOWN_TIME`].
    complete_ms: i64,
    /// The entries up to this index were created before `complete_ms`, even if they carry no time.
    /// It is 0, which covers no entry, if this host's clock disagreed with the object store's.
    last_index_before_complete: u64,
}

/// How far [`Shipper::fill`] reads: what the member had applied at the first response.
#[derive(Clone, Copy)]
struct ReadGoal {
    index: u64,
    /// `index` includes every write that was acknowledged before the call.
    is_linearized: bool,
}

impl Shipper {
    /// An empty buffer for the entries after `tip`.
    pub(super) fn after(tip: Tip) -> Self {
        Self { tip, ..Self::default() }
    }

    /// Moves to a new last stored entry. If the buffer contains that entry, only the entries after
    /// it are kept. Otherwise the buffer is emptied.
    pub(super) fn advance(&mut self, tip: Tip) {
        if tip == self.tip {
            return;
        }
        let is_tip =
            |entry: &Entry| entry.index == tip.position.index && entry.position() == tip.position;
        match self.entries.iter().position(is_tip) {
            Some(at) => {
                self.entries = self.entries.split_off(at + 1);
                self.tip = tip;
                self.bytes = self.entries.iter().map(bytes_in_memory).sum();
            }
            None => *self = Self::after(tip),
        }
    }

    pub(super) fn tip(&self) -> Tip {
        self.tip
    }

    /// The newest index that is stored or in the buffer.
    pub(super) fn last_index(&self) -> u64 {
        self.entries.last().map_or(self.tip.position.index, |entry| entry.index)
    }

    /// Whether the buffer occupies at least `bytes`.
    pub(super) fn has_at_least(&self, bytes: u64) -> bool {
        self.bytes >= bytes
    }

    /// Whether any buffered entry contains data, unlike the empty entry of a new leader.
    pub(super) fn has_data(&self) -> bool {
        self.entries.iter().any(|entry| !entry.data.is_empty())
    }

    /// The time until which the stored log is complete, if the member has nothing to add.
    pub(super) fn complete_ms(&self) -> Option<i64> {
        (self.complete_ms > UNKNOWN_TIME && !self.has_data()).then_some(self.complete_ms)
    }

    /// Reads the entries that the member has applied so far, until the buffer reaches `bytes_max`.
    /// Returns how the member's log relates to the tip. If `now` is given, the first read is
    /// linearizable, and can prove that the buffer is complete until that time.
    pub(super) fn fill(
        &mut self,
        log: &dyn Log,
        bytes_max: u64,
        now: Option<Reading>,
    ) -> Result<Relation> {
        let mut goal: Option<ReadGoal> = None;
        while self.bytes < bytes_max {
            let consistency = if now.is_some() && goal.is_none() {
                Consistency::Linearizable
            } else {
                Consistency::Local
            };
            let (last_position, term_to_compare) = self.end();
            let following = read_after(log, last_position, term_to_compare, consistency)?;
            if following.relation != Relation::Continues {
                if self.entries.is_empty() {
                    return Ok(following.relation);
                }
                // The buffered entries were committed, so they are kept even if core has restarted
                // without them.
                if following.relation == Relation::Behind && self.has_data() {
                    break;
                }
                // The member's log does not continue the buffer, so start again from the tip.
                *self = Self::after(self.tip);
                goal = None;
                continue;
            }

            self.bytes += following.entries.iter().map(bytes_in_memory).sum::<u64>();
            self.entries.extend(following.entries);
            let ReadGoal { index: goal_index, is_linearized } = *goal.get_or_insert(ReadGoal {
                index: following.applied_index,
                is_linearized: following.is_linearized,
            });
            if self.last_index() >= goal_index {
                if is_linearized && let Some(now) = now {
                    self.mark_complete(goal_index, now);
                }
                break;
            }
        }
        Ok(Relation::Continues)
    }

    /// The position of the newest stored or buffered entry. A term is returned only for the tip, if
    /// its term is to be compared too.
    fn end(&self) -> (Position, Option<u64>) {
        match self.entries.last() {
            Some(last) => (last.position(), None),
            None => (self.tip.position, self.tip.term),
        }
    }

    /// Records that at the time `now`, the cluster had no entries beyond `index`.
    fn mark_complete(&mut self, index: u64, now: Reading) {
        self.complete_ms = now.earliest_ms();
        self.last_index_before_complete = if now.skew_ms == 0 { index } else { 0 };
    }

    /// Builds the next segment, or returns `None` if no buffered entry contains data. A segment
    /// must end with such an entry, because empty entries do not distinguish two histories. It
    /// stays within `bytes_max`, unless its first entry with data already exceeds that.
    pub(super) fn segment(&self, member: u64, bytes_max: u64) -> Option<Segment> {
        let mut stored_bytes = 0;
        let mut last_with_data = None;
        let mut until_ms = self.complete_ms;
        for (at, entry) in self.entries.iter().enumerate() {
            stored_bytes += entry.bytes();
            if entry.data.is_empty() {
                continue;
            }
            if stored_bytes > bytes_max && last_with_data.is_some() {
                // Data stays in the buffer, so this segment does not complete the log.
                until_ms = UNKNOWN_TIME;
                break;
            }
            // A restore assumes that a write without a time happened by `until_ms`. If that is not
            // certain, the segment must not state such a time.
            let may_be_later =
                entry.unix_ms == UNKNOWN_TIME && entry.index > self.last_index_before_complete;
            if may_be_later && entry.is_write() {
                until_ms = UNKNOWN_TIME;
            }
            last_with_data = Some(at);
        }
        let entries = self.entries.get(..=last_with_data?)?.to_vec();
        Some(Segment {
            timeline: self.tip.timeline,
            member: Id(member),
            number: self.tip.next_number,
            follows: self.tip.position,
            until_ms,
            entries,
        })
    }
}

fn bytes_in_memory(entry: &Entry) -> u64 {
    ENTRY_BYTES + entry.data.len() as u64
}

#[cfg(test)]
mod tests {
    use metastore_backups::SEGMENT_BYTES;
    use metastore_messages::admin::{LogEntry, ReadLogResponse};

    use super::super::relation::entry;
    use super::*;

    /// The payloads of the entries from index 10 on. A response has at most two.
    struct FakeLog(Vec<&'static str>);

    impl FakeLog {
        fn at(&self, index: u64) -> Option<LogEntry> {
            let payload = *self.0.get(usize::try_from(index.checked_sub(10)?).unwrap())?;
            Some(LogEntry { index, term: 3, payload: payload.into(), ..LogEntry::default() })
        }

        fn shipper(&self, index: u64) -> Shipper {
            let position = entry(self.at(index).unwrap()).position();
            Shipper::after(Tip { position, ..Tip::default() })
        }
    }

    impl Log for FakeLog {
        fn read_log(&self, from: u64, _: Consistency) -> Result<ReadLogResponse> {
            Ok(ReadLogResponse {
                entries: (from..from + 2).map_while(|index| self.at(index)).collect(),
                is_gone: from < 10,
                applied_index: 9 + self.0.len() as u64,
                previous_term: 3,
                ..ReadLogResponse::default()
            })
        }
    }

    fn indexes(shipper: &Shipper) -> Vec<u64> {
        shipper
            .segment(1, SEGMENT_BYTES)
            .iter()
            .flat_map(|it| &it.entries)
            .map(|it| it.index)
            .collect()
    }

    #[test]
    fn a_segment_has_the_entries_after_the_tip_and_ends_with_data() {
        let log = FakeLog(vec!["a", "b", "", "c", "d", ""]);
        let mut shipper = log.shipper(11);
        assert_eq!(shipper.fill(&log, SEGMENT_BYTES, None), Ok(Relation::Continues));
        assert_eq!((indexes(&shipper), shipper.complete_ms()), (vec![12, 13, 14], None));
    }

    #[test]
    fn elections_alone_make_no_segment() {
        let log = FakeLog(vec!["a", "", ""]);
        let mut shipper = log.shipper(10);
        shipper.fill(&log, SEGMENT_BYTES, None).unwrap();
        assert!(shipper.segment(1, SEGMENT_BYTES).is_none());
    }

    #[test]
    fn a_member_that_may_lag_does_not_call_the_log_complete() {
        let log = FakeLog(vec!["a"]);
        let mut shipper = log.shipper(10);
        shipper.fill(&log, SEGMENT_BYTES, Some(Reading::of(5, None))).unwrap();
        assert_eq!(shipper.complete_ms(), None);
    }

    #[test]
    fn a_small_segment_leaves_the_other_entries_in_the_buffer() {
        let log = FakeLog(vec!["a", "", "b", "c"]);
        let mut shipper = log.shipper(10);
        shipper.fill(&log, SEGMENT_BYTES, None).unwrap();
        let first = shipper.segment(1, 1).unwrap().entries;
        shipper.advance(Tip { position: first[1].position(), ..Tip::default() });
        assert_eq!((first.len(), indexes(&shipper)), (2, vec![13]));
    }

    #[test]
    fn another_entry_with_the_same_index_and_term_is_another_history() {
        let mut shipper = FakeLog(vec!["a", "b"]).shipper(11);
        assert_eq!(shipper.fill(&FakeLog(vec!["a"]), 1, None), Ok(Relation::Behind));
        assert_eq!(shipper.fill(&FakeLog(vec!["a", "x", "y"]), 1, None), Ok(Relation::Differs));
        assert!(indexes(&shipper).is_empty());
    }

    #[test]
    fn a_buffer_never_mixes_two_histories() {
        let log = FakeLog(vec!["a", "b", "c"]);
        let mut shipper = log.shipper(10);
        shipper.fill(&log, SEGMENT_BYTES, None).unwrap();
        shipper.fill(&FakeLog(vec!["a", "x", "y", "z"]), SEGMENT_BYTES, None).unwrap();
        let data: Vec<_> = shipper
            .segment(1, SEGMENT_BYTES)
            .unwrap()
            .entries
            .into_iter()
            .map(|it| it.data)
            .collect();
        assert_eq!(data, ["x", "y", "z"]);
    }

    #[test]
    fn a_backup_without_a_checksum_is_compared_by_its_term() {
        let fill = |index, checksum, term| {
            let position = Position { index, checksum: Id(checksum) };
            let tip = Tip { position, term: Some(term), ..Tip::default() };
            Shipper::after(tip).fill(&FakeLog(vec!["a"]), 1, None).unwrap()
        };
        assert_eq!(fill(9, 0, 3), Relation::Continues);
        assert_eq!(fill(9, 0, 2), Relation::Differs);
        assert_eq!(fill(8, 0, 3), Relation::Gone);
        assert_eq!(fill(9, 77, 3), Relation::Gone);
    }
}
