//! The row `meta/state`, which records the newest log entry and revision that the store includes.
//!
//! Every batch that completes log entries contains this row. After a crash, the row therefore shows
//! which entries must be applied again.
//!
//! This file also writes the two rows that describe the raft log: its lineage and its members.

use bytes::Buf;
use metastore_domain::mvcc::{DeadTotals, Totals};
use metastore_domain::{Fault, Machine, Revision};

use super::batch::Batch;
use super::codec::{self, encode_number};
use super::columns::{Column, META_CONFIGURATION, META_LINEAGE, META_STATE};
use super::engine::Reads;

/// The number of the layout, in the first byte.
const LAYOUT: u8 = 1;

/// The newest log entry whose changes are in the rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Applied {
    pub index: u64,
    pub term: u64,
}

/// The decoded row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StateRow {
    pub applied_index: u64,
    pub applied_term: u64,
    /// The newest visible revision. Readers must stop at it, because a large change writes some
    /// rows of the next revision before it completes.
    pub revision: i64,
    /// The compacted revision; −1 before the first compaction.
    pub compacted: i64,
    pub totals: Totals,
}

impl Default for StateRow {
    /// An empty store.
    fn default() -> Self {
        Self {
            applied_index: 0,
            applied_term: 0,
            revision: Revision::FIRST,
            compacted: -1,
            totals: Totals::default(),
        }
    }
}

impl StateRow {
    /// Reads the row. If it is missing, returns the state of an empty store.
    pub fn read(reads: &dyn Reads) -> Result<Self, Fault> {
        match reads.get(Column::Meta, META_STATE)? {
            Some(row) => {
                Self::decode(&row).ok_or_else(|| codec::damaged_row(Column::Meta, META_STATE))
            }
            None => Ok(Self::default()),
        }
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![LAYOUT];
        out.extend_from_slice(&self.applied_index.to_be_bytes());
        out.extend_from_slice(&self.applied_term.to_be_bytes());
        let Totals { live_rows, live_bytes, end_bytes, dead, forgotten } = self.totals;
        let numbers = [
            self.revision,
            self.compacted,
            live_rows,
            live_bytes,
            end_bytes,
            dead.rows,
            dead.bytes,
            forgotten.rows,
            forgotten.bytes,
        ];
        for number in numbers {
            out.extend_from_slice(&encode_number(number));
        }
        out
    }

    /// Returns `None` if the bytes are malformed, or if their revisions are impossible.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (&LAYOUT, mut rest) = bytes.split_first()? else { return None };
        let applied_index = rest.try_get_u64().ok()?;
        let applied_term = rest.try_get_u64().ok()?;
        let revision = rest.try_get_i64().ok()?;
        let compacted = rest.try_get_i64().ok()?;
        let totals = decode_totals(rest)?;
        let is_possible =
            (Revision::FIRST..i64::MAX).contains(&revision) && (-1..=revision).contains(&compacted);
        is_possible.then_some(Self { applied_index, applied_term, revision, compacted, totals })
    }
}

/// Decodes the end of the row. Returns `None` unless `bytes` contains exactly the totals.
fn decode_totals(bytes: &[u8]) -> Option<Totals> {
    let (numbers, []) = bytes.as_chunks::<8>() else { return None };
    let numbers: [[u8; 8]; 7] = numbers.try_into().ok()?;
    let [live_rows, live_bytes, end_bytes, dead_rows, dead_bytes, forgotten_rows, forgotten_bytes] =
        numbers.map(i64::from_be_bytes);
    Some(Totals {
        live_rows,
        live_bytes,
        end_bytes,
        dead: DeadTotals { rows: dead_rows, bytes: dead_bytes },
        forgotten: DeadTotals { rows: forgotten_rows, bytes: forgotten_bytes },
    })
}

impl Batch {
    /// Adds the row `meta/state`.
    pub fn set_state(&mut self, machine: &Machine, applied: Applied) {
        // I6 is the invariant "Stable formats" in ARCHITECTURE.md.
        debug_assert!(
            machine.compacted <= machine.revision,
            "I6: the compacted revision exceeds the revision, which a restart would refuse"
        );
        let row = StateRow {
            applied_index: applied.index,
            applied_term: applied.term,
            revision: machine.revision,
            compacted: machine.compacted,
            totals: machine.totals,
        };
        self.put(Column::Meta, &[META_STATE], &[&row.encode()]);
    }

    /// Adds the row `meta/lineage`: the checksums of the log's newest terms, which members compare
    /// to detect different histories.
    pub fn set_lineage(&mut self, encoded: &[u8]) {
        self.put(Column::Meta, &[META_LINEAGE], &[encoded]);
    }

    /// Adds the list of members, as the raft library encodes it.
    pub fn set_configuration(&mut self, encoded: &[u8]) {
        self.put(Column::Meta, &[META_CONFIGURATION], &[encoded]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_impossible_state_is_refused() {
        let good = StateRow { revision: 5, compacted: 3, ..StateRow::default() };
        assert_eq!(StateRow::decode(&good.encode()), Some(good));
        for bad in [
            StateRow { revision: 0, ..good },
            StateRow { revision: i64::MAX, ..good },
            StateRow { compacted: -2, ..good },
            StateRow { compacted: 6, ..good },
        ] {
            assert_eq!(StateRow::decode(&bad.encode()), None, "{bad:?}");
        }
    }

    #[test]
    fn the_state_row_survives_the_round_trip() {
        let row = StateRow {
            applied_index: 9,
            applied_term: 2,
            revision: 5,
            compacted: -1,
            totals: Totals { live_rows: 1, live_bytes: 2, ..Totals::default() },
        };
        assert_eq!(StateRow::decode(&row.encode()), Some(row));
    }
}
