//! Computes the checksums of what this member writes, which the leader compares with those of the
//! other members (`consistency_check.rs`).
//!
//! Each member adds up the checksums of the key changes that it applies. At the end of each
//! *section* (a fixed number of log entries) it sends the sum to the leader.
//!
//! The members keep their newest sums, and send them again to a new leader: the previous leader may
//! have failed before it had the sums of a majority.
//!
//! The checksum of a key change includes the version that it replaces. So a corrupt row is detected
//! when its key is next written.

use crc32c::crc32c_append;
use metastore_domain::{Mutation, Revision, Version};
use metastore_messages::peer::SectionSum;

use super::consistency_check::SECTIONS_MAX;
use crate::raft::LeaderInTerm;

/// This member's running checksum of the current section.
#[derive(Debug, Default)]
pub(crate) struct Checksums {
    /// Whether there is another member to compare with. Otherwise no checksums are computed.
    pub(crate) has_other_members: bool,
    /// The number of entries in a section.
    section_entries: u64,
    sum: u64,
    /// Whether `sum` covers all entries of the section so far. It does not if core started within
    /// the section, or if `has_other_members` was false for a change.
    is_complete: bool,
    /// The sections that have ended since the last [`OwnSums::take_from`].
    finished: Vec<SectionSum>,
}

impl Checksums {
    /// Starts with the entry after `applied`.
    pub(crate) fn new(section_entries: u64, applied: u64) -> Self {
        Self {
            section_entries,
            is_complete: applied.is_multiple_of(section_entries),
            ..Self::default()
        }
    }

    /// Adds the checksum of a mutation. The sum does not depend on the order, because members may
    /// divide a large change in different ways.
    pub(crate) fn add(&mut self, mutation: &Mutation) {
        if self.has_other_members {
            self.sum = self.sum.wrapping_add(u64::from(checksum(mutation)));
        } else {
            self.is_complete = false;
        }
    }

    /// Records that all changes of the entry `index` were added. If the entry ends a section,
    /// queues the section's sum, unless the sum is incomplete.
    pub(crate) fn end_entry(&mut self, index: u64) {
        if index.is_multiple_of(self.section_entries) {
            let sum = std::mem::take(&mut self.sum);
            if self.is_complete {
                self.finished.push(SectionSum { index, sum });
            }
            // The next section is summed from its first entry on.
            self.is_complete = true;
        }
    }
}

/// This member's sums of the newest sections, and which of them the leader has.
#[derive(Debug, Default)]
pub(crate) struct OwnSums {
    /// The sums, from the oldest to the newest.
    sums: Vec<SectionSum>,
    /// The number of sums at the end of `sums` that were not sent to the leader yet.
    unsent: usize,
    /// The leader to which sums were sent last.
    sent_to: Option<LeaderInTerm>,
}

impl OwnSums {
    /// Moves the sums of the finished sections out of `checksums`, and keeps the newest
    /// [`SECTIONS_MAX`].
    pub(crate) fn take_from(&mut self, checksums: &mut Checksums) {
        self.unsent = SECTIONS_MAX.min(self.unsent + checksums.finished.len());
        self.sums.append(&mut checksums.finished);
        self.sums.drain(..self.sums.len().saturating_sub(SECTIONS_MAX));
    }

    /// Returns the sums that were not yet sent to this leader in this term, and marks them as sent.
    pub(crate) fn take_unsent(&mut self, term: u64, leader: u64) -> Vec<SectionSum> {
        let to = LeaderInTerm { leader, term };
        let is_new_receiver = self.sent_to != Some(to);
        self.sent_to = Some(to);
        if is_new_receiver {
            self.unsent = self.sums.len();
        }
        let already_sent = self.sums.len() - self.unsent;
        self.unsent = 0;
        self.sums.iter().skip(already_sent).copied().collect()
    }

    /// Handles a reconnect to `peer`. If `peer` is the leader, all sums are sent again, because the
    /// last ones may be lost.
    pub(crate) fn handle_reconnect(&mut self, peer: u64) {
        if self.sent_to.is_some_and(|to| to.leader == peer) {
            self.sent_to = None;
        }
    }
}

/// The checksum of a new version, an event, a user, a role or a token. Every other mutation gives
/// 0, so leases, alarms and members are not compared.
fn checksum(mutation: &Mutation) -> u32 {
    // The first byte that is summed. All releases must use the same numbers.
    const VERSION: u8 = 0;
    const PUT_EVENT: u8 = 1;
    const DELETE_EVENT: u8 = 2;
    match mutation {
        Mutation::SetLive { key, version: Version { modified, fields } } => {
            crc32c_append(key_checksum(VERSION, *modified, key), fields)
        }
        Mutation::LogEvent(event) => {
            let kind = if event.is_delete { DELETE_EVENT } else { PUT_EVENT };
            let sum = key_checksum(kind, event.at, &event.key);
            // An event contains running totals of the rows that were overwritten or deleted.
            let totals = [event.dead_rows, event.dead_bytes].map(i64::to_be_bytes).concat();
            let replaced_fields = event.ended.as_ref().map_or(&[][..], |version| &version.fields);
            crc32c_append(crc32c_append(sum, &totals), replaced_fields)
        }
        Mutation::Auth(row) => {
            let mut sum = 0;
            row.feed(&mut |field| sum = crc32c_append(sum, field));
            sum
        }
        _ => 0,
    }
}

/// The checksum of the fields with which both a version and an event begin.
fn key_checksum(kind: u8, revision: Revision, key: &[u8]) -> u32 {
    let mut sum = crc32c::crc32c(&[kind]);
    sum = crc32c_append(sum, &revision.main.to_be_bytes());
    sum = crc32c_append(sum, &revision.sub.to_be_bytes());
    crc32c_append(sum, key)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use metastore_domain::cluster::member::Member;

    use super::*;
    use crate::replica::cluster::consistency_check::{ConsistencyCheck, Finding};

    #[test]
    fn a_section_that_began_before_the_start_is_not_compared() {
        let mut sums = Checksums::new(4, 6);
        (7..=12).for_each(|index| sums.end_entry(index));
        assert_eq!(sums.finished, [SectionSum { index: 12, sum: 0 }]);
        let mut sums = Checksums::new(4, 8);
        (9..=12).for_each(|index| sums.end_entry(index));
        assert_eq!(sums.finished, [SectionSum { index: 12, sum: 0 }]);
    }

    #[test]
    fn a_difference_before_a_change_of_the_leader_is_found_after_it() {
        // A section of four entries has ended at three members.
        let mut checksums = [7, 7, 8].map(|sum| {
            let mut sums = Checksums { sum, ..Checksums::new(4, 4) };
            (5..=8).for_each(|index| sums.end_entry(index));
            let mut own = OwnSums::default();
            own.take_from(&mut sums);
            own
        });
        // The leader of the term 1 has got all sums, and is lost.
        for sums in &mut checksums {
            assert_eq!(sums.take_unsent(1, 1).len(), 1);
            assert!(sums.take_unsent(1, 1).is_empty(), "it has got them");
        }
        let mut check = ConsistencyCheck::default();
        let members = BTreeMap::from([1, 2, 3].map(|id| (id, Member { id, ..Member::default() })));
        let mut found = Vec::new();
        for (member, sums) in (1..).zip(&mut checksums) {
            for section in sums.take_unsent(2, 2) {
                found.extend(check.add(member, 0, section, &members));
            }
        }
        assert_eq!(found, [Finding::Differ(vec![3])]);
    }
}
