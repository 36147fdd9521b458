//! Converts the rows of the old storage format 1 to the current format, column by column, in
//! batches of a bounded size.
//!
//! An event (a put or a delete) *ends* the previous version of its key. `end_bytes` is the space
//! that would be needed to delete all keys.
//!
//! | column | format 1 | what changes |
//! |---|---|---|
//! | `latest` | each value is in its row | a large value moves to `values` |
//! | `history` | contains the ended versions | each version moves into the event that ended it |
//! | `events` | flags (1 delete, 2 created), dead rows, dead bytes, user key | the ended version is added |
//! | `meta/state` | lacks `end_bytes` | `end_bytes` is computed from `latest` |
//!
//! All other rows are copied unchanged. A row of `history` is copied only if an event refers to it.
//! The other rows of `history` are compacted, or belong to a large change whose log entry is not
//! applied yet.

use bytes::Bytes;
use metastore_domain::effects::LoggedEvent;
use metastore_domain::kv::version::APART_BYTES;
use metastore_domain::mvcc::{DeadTotals, Totals, end_bytes};
use metastore_domain::{Fault, Mutation, Revision, Version};

use super::entries::decode_numbers;
use crate::disk::faults::damaged;
use crate::raft::members;
use crate::store::codec::{self, damaged_row, decode_number, encode_position};
use crate::store::columns::{META_ALARMS, META_CONFIGURATION, META_FORMAT, META_STATE};
use crate::store::state::StateRow;
use crate::store::{Batch, Column, Reads, Store};

pub(super) const FORMAT: u32 = 1;
const STATE_LAYOUT: u8 = 1;
const DELETE_FLAG: u8 = 1;
const CREATED_FLAG: u8 = 2;
const BATCH_BYTES: usize = 1 << 20;
/// The columns whose rows keep their bytes.
const UNCHANGED: [Column; 6] = [
    Column::Births,
    Column::Marks,
    Column::Lease,
    Column::LeaseKeys,
    Column::Members,
    Column::Counts,
];

/// The rows of a directory of format 1.
pub struct OldRows<'r> {
    reads: &'r dyn Reads,
    /// The row `meta/state`. Its `end_bytes` is 0, because format 1 did not store that total.
    pub(super) state: StateRow,
}

/// A callback that is called after each batch, with the number of old rows converted so far. An
/// error ends the conversion.
pub type AfterBatch<'w> = &'w mut dyn FnMut(u64) -> Result<(), Fault>;

type Visit<'v> = &'v mut dyn FnMut(&[u8], &[u8]) -> Result<(), Fault>;

impl<'r> OldRows<'r> {
    pub fn open(reads: &'r dyn Reads) -> Result<Self, Fault> {
        let format = reads.get(Column::Meta, META_FORMAT)?;
        if format.as_deref() != Some(&FORMAT.to_be_bytes()) {
            return Err(damaged("IDENTITY names format 1, but the data in column meta does not"));
        }
        let state = reads.get(Column::Meta, META_STATE)?.and_then(|row| decode_state(&row));
        Ok(Self { reads, state: state.ok_or_else(|| damaged_row(Column::Meta, META_STATE))? })
    }

    /// Returns the number of rows that [`Self::convert`] will process. The count of the large
    /// column `latest` is taken from the stored totals, so that column is not read.
    pub fn count(&self) -> Result<u64, Fault> {
        let mut count = self.state.totals.live_rows.cast_unsigned();
        for column in UNCHANGED.into_iter().chain([Column::Events]) {
            self.visit_column(column, &mut |_key, _row| {
                count += 1;
                Ok(())
            })?;
        }
        Ok(count)
    }

    /// Writes all rows to the empty store `new`, and checks that it opens. Durable on return.
    pub fn convert(&self, new: &Store, after_batch: AfterBatch<'_>) -> Result<(), Fault> {
        let mut output = Output { store: new, batch: Batch::default(), rows: 0, after_batch };
        let end_bytes = self.convert_latest(&mut output)?;
        self.convert_events(&mut output)?;
        for column in UNCHANGED {
            self.visit_column(column, &mut |key, row| {
                output.batch.put(column, &[key], &[row]);
                output.end_row()
            })?;
        }
        let mut batch = output.batch;
        for name in [META_CONFIGURATION, META_ALARMS] {
            if let Some(row) = self.reads.get(Column::Meta, name)? {
                batch.put(Column::Meta, &[name], &[&row]);
            }
        }
        let state = StateRow { totals: Totals { end_bytes, ..self.state.totals }, ..self.state };
        batch.put(Column::Meta, &[META_STATE], &[&state.encode()]);
        new.initialise(&mut batch)?;
        let recovered = new.recover()?;
        members::decode(&recovered.configuration)?;
        Ok(())
    }

    /// Returns the bytes that deleting all keys would take.
    fn convert_latest(&self, output: &mut Output<'_>) -> Result<i64, Fault> {
        let mut keys = 0;
        let mut total_end_bytes = 0;
        self.visit_column(Column::Latest, &mut |key, row| {
            let old_version = decode_version(Bytes::copy_from_slice(row))
                .filter(|version| version.modified.main <= self.state.revision)
                .ok_or_else(|| damaged_row(Column::Latest, key))?;
            let version = output.split_off_value(&old_version);
            keys += 1;
            total_end_bytes += end_bytes(key, &version.fields).cast_signed();
            output.batch.add(&Mutation::SetLive { key: Bytes::copy_from_slice(key), version });
            output.end_row()
        })?;
        let counted = self.state.totals.live_rows;
        if keys != counted {
            return Err(damaged(format!("the column latest has {keys} keys, and not {counted}")));
        }
        Ok(total_end_bytes)
    }

    /// Converts the events, and verifies that they form a sequence without gaps up to the store's
    /// revision.
    fn convert_events(&self, output: &mut Output<'_>) -> Result<(), Fault> {
        let StateRow { revision, compacted, .. } = self.state;
        let gap_after = |after: Revision| {
            let Revision { main, sub } = after;
            damaged(format!("the column events has a gap after change {sub} of revision {main}"))
        };
        // The first event is expected at the compacted revision, whose events are kept because a
        // watch may start there. If nothing is compacted, it is expected at revision 2, because
        // revision 1 has no event. So `last` begins in the revision before the expected one.
        let mut last = Revision::start_of((compacted - 1).max(Revision::FIRST));
        self.visit_column(Column::Events, &mut |position, row| {
            let event = decode_event(position, row).filter(|(event, _)| event.at.main <= revision);
            let (mut event, is_created) =
                event.ok_or_else(|| damaged_row(Column::Events, position))?;
            let possible_next =
                [Revision::new(last.main, last.sub + 1), Revision::start_of(last.main + 1)];
            if !possible_next.contains(&event.at) {
                return Err(gap_after(last));
            }
            last = event.at;
            if !is_created && let Some(ended) = self.version_ended_by(&event)? {
                event.ended = Some(output.split_off_value(&ended));
            }
            output.batch.add(&Mutation::LogEvent(event));
            output.end_row()
        })?;
        if last.main == revision { Ok(()) } else { Err(gap_after(last)) }
    }

    /// Looks up the version that `event` has replaced or deleted. Returns `None` if a compaction
    /// has removed that version.
    fn version_ended_by(&self, event: &LoggedEvent) -> Result<Option<Version>, Fault> {
        let key = [&codec::escape_key(&event.key)[..], &encode_position(event.at)].concat();
        let revision = event.at.main;
        match self.reads.get(Column::History, &key)? {
            Some(row) => {
                let version = decode_version(row).filter(|version| version.modified < event.at);
                version.map(Some).ok_or_else(|| damaged_row(Column::History, &key))
            }
            None if revision <= self.state.compacted => Ok(None),
            None => Err(damaged(format!(
                "the column history lacks a version that revision {revision} has ended"
            ))),
        }
    }

    /// Visits the rows of a column. In `events` and `births`, which are sorted by revision, it
    /// skips the rows before the compacted revision.
    fn visit_column(&self, column: Column, visit: Visit<'_>) -> Result<(), Fault> {
        let compacted = encode_position(Revision::start_of(self.state.compacted.max(0)));
        let is_by_position = matches!(column, Column::Events | Column::Births);
        let from = if is_by_position { &compacted[..] } else { &[] };
        let mut cursor = self.reads.cursor(column, from, None)?;
        while let Some((key, row)) = cursor.row() {
            visit(key, row)?;
            cursor.advance()?;
        }
        Ok(())
    }
}

/// The new rows that wait to be written.
struct Output<'o> {
    store: &'o Store,
    batch: Batch,
    /// The number of old rows converted so far.
    rows: u64,
    after_batch: AfterBatch<'o>,
}

impl Output<'_> {
    /// Returns the version in the form in which its new row stores it. A large value, as defined
    /// by `APART_BYTES`, is removed from the version, and added to the batch as a row of `values`.
    fn split_off_value(&mut self, version: &Version) -> Version {
        let (stored, value) = version.stored(APART_BYTES);
        if let Some(value) = value {
            self.batch.add(&Mutation::SetValue { at: version.modified, value });
        }
        stored
    }

    /// Counts one converted row, and writes the batch if it is full.
    fn end_row(&mut self) -> Result<(), Fault> {
        self.rows += 1;
        if self.batch.encoded_bytes() < BATCH_BYTES {
            return Ok(());
        }
        self.batch.sort();
        self.store.engine().write(&self.batch)?;
        self.batch.clear();
        (self.after_batch)(self.rows)
    }
}

/// Decodes a row of `latest` or `history`. A reference to a value in another row is invalid,
/// because format 1 stored every value inline.
fn decode_version(row: Bytes) -> Option<Version> {
    codec::decode_version(row).filter(|version| version.fields().apart.is_none())
}

/// Decodes a row of `events`. Returns the event without its ended version, and whether the event
/// created its key.
fn decode_event(position: &[u8], row: &[u8]) -> Option<(LoggedEvent, bool)> {
    let (&flags, rest) = row.split_first()?;
    // An event cannot both delete and create its key.
    if !matches!(flags, 0 | DELETE_FLAG | CREATED_FLAG) {
        return None;
    }
    let (dead_rows, rest) = rest.split_at_checked(8)?;
    let (dead_bytes, key) = rest.split_at_checked(8)?;
    let event = LoggedEvent {
        at: codec::decode_position(position)?,
        key: Bytes::copy_from_slice(key),
        is_delete: flags == DELETE_FLAG,
        dead_rows: decode_number(dead_rows)?,
        dead_bytes: decode_number(dead_bytes)?,
        ended: None,
    };
    Some((event, flags == CREATED_FLAG))
}

/// Decodes `meta/state`: a layout byte, followed by the ten numbers that are named below.
fn decode_state(row: &[u8]) -> Option<StateRow> {
    let [applied_index, applied_term, signed @ ..] =
        decode_numbers::<10>(row.strip_prefix(&[STATE_LAYOUT])?)?;
    let [revision, compacted, totals @ ..] = signed.map(u64::cast_signed);
    // The bound is far above the totals of any real store, and low enough that their sums do not
    // overflow.
    let is_possible = |number: &i64| (0..1 << 60).contains(number);
    let [live_rows, live_bytes, dead_rows, dead_bytes, forgotten_rows, forgotten_bytes] = totals;
    // `compacted` is -1 before the first compaction.
    let is_valid = (Revision::FIRST..i64::MAX).contains(&revision)
        && (-1..=revision).contains(&compacted)
        && totals.iter().all(is_possible);
    let totals = Totals {
        live_rows,
        live_bytes,
        end_bytes: 0,
        dead: DeadTotals { rows: dead_rows, bytes: dead_bytes },
        forgotten: DeadTotals { rows: forgotten_rows, bytes: forgotten_bytes },
    };
    is_valid.then_some(StateRow { applied_index, applied_term, revision, compacted, totals })
}
