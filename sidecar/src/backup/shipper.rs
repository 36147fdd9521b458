//! Collects the entries of the next log segment.
//!
//! They are read as they are applied. So the size of a segment is known, and what core has applied
//! just before it stops can still be stored. The buffer holds 8 MiB, and one response more.

use metastore_proto::backup::{Entry, Id, Result, SEGMENT_BYTES, Segment, now_ms};

use super::head::{Relation, Tip, read_after};
use super::member::Log;

/// What an entry takes in memory besides its data.
const ENTRY_BYTES: u64 = size_of::<Entry>() as u64;

#[derive(Debug, Default)]
pub(super) struct Shipper {
    tip: Tip,
    entries: Vec<Entry>,
    bytes: u64,
    /// When the member last had no further entry; 0: it has more.
    complete_ms: i64,
}

impl Shipper {
    /// An empty buffer for the entries after `tip`.
    pub(super) fn after(tip: Tip) -> Self {
        Self { tip, ..Self::default() }
    }

    pub(super) fn tip(&self) -> Tip {
        self.tip
    }

    /// The newest index that is stored or in the buffer.
    pub(super) fn last_index(&self) -> u64 {
        self.entries.last().map_or(self.tip.position.index, |entry| entry.index)
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= SEGMENT_BYTES
    }

    /// Whether a segment would change anything. The empty entry of a new leader does not.
    pub(super) fn has_data(&self) -> bool {
        self.entries.iter().any(|entry| !entry.data.is_empty())
    }

    /// The time until which the stored log is complete, if the member has nothing to add.
    pub(super) fn complete_ms(&self) -> Option<i64> {
        (self.complete_ms > 0 && !self.has_data()).then_some(self.complete_ms)
    }

    /// Reads the entries that are applied now, until the buffer has `bytes_max`.
    pub(super) fn fill(&mut self, log: &impl Log, bytes_max: u64) -> Result<Relation> {
        let (started_ms, mut applied_index) = (now_ms(), None);
        while self.bytes < bytes_max {
            let following = match self.entries.last() {
                Some(last) => read_after(log, last.position(), None)?,
                None => read_after(log, self.tip.position, self.tip.term)?,
            };
            if following.relation != Relation::Continues {
                if self.entries.is_empty() {
                    return Ok(following.relation);
                }
                // These entries were committed, also if core has restarted without them.
                if following.relation == Relation::Behind && self.has_data() {
                    break;
                }
                *self = Self::after(self.tip);
                continue;
            }
            let sizes = following.entries.iter().map(|it| ENTRY_BYTES + it.data.len() as u64);
            self.bytes += sizes.sum::<u64>();
            self.entries.extend(following.entries);
            let is_complete =
                self.last_index() >= *applied_index.get_or_insert(following.applied_index);
            self.complete_ms = if is_complete { started_ms } else { 0 };
            if is_complete {
                break;
            }
        }
        Ok(Relation::Continues)
    }

    /// The entries up to the last one with data. Only such an entry tells one history from another,
    /// so a segment must end with it.
    pub(super) fn segment(&self, member: u64) -> Option<Segment> {
        let last = self.entries.iter().rposition(|entry| !entry.data.is_empty())?;
        Some(Segment {
            timeline: self.tip.timeline,
            member: Id(member),
            number: self.tip.next_number,
            follows: self.tip.position,
            until_ms: self.complete_ms,
            entries: self.entries.get(..=last)?.to_vec(),
        })
    }
}

#[cfg(test)]
mod tests {
    use metastore_proto::admin::{LogEntry, ReadLogResponse};
    use metastore_proto::backup::Position;

    use super::super::head::entry;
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
        fn read_log(&self, from: u64) -> Result<ReadLogResponse> {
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
        shipper.segment(1).iter().flat_map(|it| &it.entries).map(|it| it.index).collect()
    }

    #[test]
    fn a_segment_has_the_entries_after_the_tip_and_ends_with_data() {
        let log = FakeLog(vec!["a", "b", "", "c", "d", ""]);
        let mut shipper = log.shipper(11);
        assert_eq!(shipper.fill(&log, SEGMENT_BYTES), Ok(Relation::Continues));
        assert_eq!((indexes(&shipper), shipper.complete_ms()), (vec![12, 13, 14], None));
    }

    #[test]
    fn elections_alone_make_no_segment() {
        let log = FakeLog(vec!["a", "", ""]);
        let mut shipper = log.shipper(10);
        shipper.fill(&log, SEGMENT_BYTES).unwrap();
        assert!(shipper.segment(1).is_none() && shipper.complete_ms().is_some());
    }

    #[test]
    fn another_entry_with_the_same_index_and_term_is_another_history() {
        let mut shipper = FakeLog(vec!["a", "b"]).shipper(11);
        assert_eq!(shipper.fill(&FakeLog(vec!["a"]), 1), Ok(Relation::Behind));
        assert_eq!(shipper.fill(&FakeLog(vec!["a", "x", "y"]), 1), Ok(Relation::Differs));
        assert!(indexes(&shipper).is_empty());
    }

    #[test]
    fn a_buffer_never_mixes_two_histories() {
        let log = FakeLog(vec!["a", "b", "c"]);
        let mut shipper = log.shipper(10);
        shipper.fill(&log, SEGMENT_BYTES).unwrap();
        shipper.fill(&FakeLog(vec!["a", "x", "y", "z"]), SEGMENT_BYTES).unwrap();
        let data: Vec<_> =
            shipper.segment(1).unwrap().entries.into_iter().map(|it| it.data).collect();
        assert_eq!(data, ["x", "y", "z"]);
    }

    #[test]
    fn a_backup_without_a_checksum_is_compared_by_its_term() {
        let fill = |index, checksum, term| {
            let position = Position { index, checksum: Id(checksum) };
            let tip = Tip { position, term: Some(term), ..Tip::default() };
            Shipper::after(tip).fill(&FakeLog(vec!["a"]), 1).unwrap()
        };
        assert_eq!(fill(9, 0, 3), Relation::Continues);
        assert_eq!(fill(9, 0, 2), Relation::Differs);
        assert_eq!(fill(8, 0, 3), Relation::Gone);
        assert_eq!(fill(9, 77, 3), Relation::Gone);
    }
}
