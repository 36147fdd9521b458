//! Loads the state machine from the store at startup, and reports which state would survive a
//! crash. Also writes the rows that describe the format of a new store.

use bytes::Bytes;
use metastore_domain::alarm::Alarms;
use metastore_domain::cluster::membership::Membership;
use metastore_domain::lease::Leases;
use metastore_domain::machine::level::{LEVEL, LEVEL_FIRST};
use metastore_domain::machine::marks::Marks;
use metastore_domain::{Fault, Machine};

use super::batch::Batch;
use super::codec::{self, decode_number};
use super::columns::{
    Column, FORMAT, META_ALARMS, META_COMPRESS_LOG, META_CONFIGURATION, META_FORMAT, META_LEVEL,
    META_LINEAGE, META_STATE,
};
use super::engine::{Cursor, Reads};
use super::read::role::{hand_over, standby, take_over};
use super::read::users;
use super::state::{Applied, StateRow};
use super::store::Store;
use crate::disk::faults::{damaged, newer};

/// The state machine of a member, as it is stored.
#[derive(Debug)]
pub struct Recovered {
    pub machine: Machine,
    /// The newest applied entry. Later entries of the raft log must be applied again.
    pub applied: Applied,
    /// The list of members, as the raft library encodes it. Empty in a new directory.
    pub configuration: Bytes,
    /// The encoded checksums of the log's newest terms, which members compare to detect different
    /// histories. Empty if none are stored.
    pub lineage: Bytes,
}

/// The state that would survive a crash.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Durable {
    /// The newest entry that a restart would not apply again.
    pub applied: u64,
    /// The newest compaction whose record is durable.
    pub compacted: i64,
}

impl Store {
    /// Returns what is durable now. This may be more than at the last requested flush, because the
    /// engine also flushes by itself.
    pub fn durable(&self) -> Result<Durable, Fault> {
        let state = self.durable_state()?;
        Ok(Durable { applied: state.applied_index, compacted: state.compacted })
    }

    /// The state of the rows in files, without those that are only in memory.
    pub(super) fn durable_state(&self) -> Result<StateRow, Fault> {
        let Some(row) = self.engine().get_durable(Column::Meta, META_STATE)? else {
            return Ok(StateRow::default());
        };
        StateRow::decode(&row).ok_or_else(|| codec::damaged_row(Column::Meta, META_STATE))
    }

    /// Loads the state machine. The cost grows with the number of leases, members and key counters
    /// (one for about 128 keys); the keys themselves are not read. The key counters are loaded into
    /// the store, and are not returned.
    pub fn recover(&self) -> Result<Recovered, Fault> {
        self.restore_live_rows()?;
        let reads = self.engine().newest();
        let level = check_version(reads)?;
        let state = StateRow::read(reads)?;
        let machine = Machine {
            revision: state.revision,
            compacted: state.compacted,
            totals: state.totals,
            leases: leases(reads)?,
            alarms: alarms(reads)?,
            membership: membership(reads)?,
            marks: Marks::restore(read_all(reads, Column::Marks, two_numbers)?),
            auth: users::recover(reads, level)?,
            standby: standby(reads)?,
            take_over: take_over(reads)?,
            hand_over: hand_over(reads)?,
        };

        if machine.level() != level || !is_role_consistent(&machine) {
            return Err(damaged("the data in column meta does not match its feature level")
                .into_damaged_rows());
        }

        self.counts().load(reads)?;
        let applied = Applied { index: state.applied_index, term: state.applied_term };
        let configuration = reads.get(Column::Meta, META_CONFIGURATION)?.unwrap_or_default();
        let lineage = reads.get(Column::Meta, META_LINEAGE)?.unwrap_or_default();
        Ok(Recovered { machine, applied, configuration, lineage })
    }

    /// Whether the raft log may be compressed. This is the case if the release that created the
    /// cluster can read a compressed log.
    pub fn may_compress_log(&self) -> Result<bool, Fault> {
        Ok(self.engine().newest().get(Column::Meta, META_COMPRESS_LOG)?.is_some())
    }

    /// Adds the rows that describe the format to `batch`, which contains the other first rows of a
    /// new data directory. Then writes the batch durably.
    pub fn initialise(&self, batch: &mut Batch) -> Result<(), Fault> {
        batch.put(Column::Meta, &[META_FORMAT], &[&FORMAT.to_be_bytes()]);
        batch.put(Column::Meta, &[META_LEVEL], &[&LEVEL_FIRST.to_be_bytes()]);
        batch.put(Column::Meta, &[META_COMPRESS_LOG], &[]);
        self.engine().write(batch)?;
        self.engine().flush()
    }
}

/// Whether the rows of the cluster's role agree with each other. This detects a standby that has
/// lost its row, and would therefore accept writes.
///
/// A *standby* is a read-only copy of another cluster, until a *take-over* makes it writable. A
/// *hand-over* is the other cluster's part in a take-over.
fn is_role_consistent(machine: &Machine) -> bool {
    let has_taken_over = machine.take_over.is_some_and(|it| it.has_succeeded());
    if machine.standby.is_some() {
        // A cluster that has taken over becomes a standby again only by a hand-over.
        !has_taken_over || machine.hand_over.is_some()
    } else {
        // A cluster with either record was a standby, and only a take-over ends that role.
        let was_standby = machine.take_over.is_some() || machine.hand_over.is_some();
        !was_standby || has_taken_over
    }
}

/// Reads a row of the column `meta` that contains one number.
fn read_meta_number(reads: &dyn Reads, name: &[u8]) -> Result<Option<u32>, Fault> {
    let Some(row) = reads.get(Column::Meta, name)? else { return Ok(None) };
    let bytes =
        row.as_ref().try_into().map_err(|_length| codec::damaged_row(Column::Meta, name))?;
    Ok(Some(u32::from_be_bytes(bytes)))
}

/// Checks that this release supports the data's format and the cluster's feature level, and returns
/// the feature level.
fn check_version(reads: &dyn Reads) -> Result<u32, Fault> {
    let Some(format) = read_meta_number(reads, META_FORMAT)? else {
        return Err(
            damaged("the data in column meta: the row format is missing").into_damaged_rows()
        );
    };
    if format != FORMAT {
        return Err(newer(format!(
            "the data has format {format}, and this version reads {FORMAT}"
        )));
    }
    let level = read_meta_number(reads, META_LEVEL)?.unwrap_or(LEVEL_FIRST);
    if level > LEVEL {
        return Err(newer(format!(
            "the cluster works at level {level}, and this version knows {LEVEL}"
        )));
    }
    Ok(level)
}

/// Reads the current and the removed members. A removed member has an empty row.
fn membership(reads: &dyn Reads) -> Result<Membership, Fault> {
    let decode = |key: &[u8], row: &[u8]| {
        let id = u64::from_be_bytes(key.try_into().ok()?);
        let member = if row.is_empty() { None } else { Some(codec::decode_member(key, row)?) };
        Some((id, member))
    };
    let mut found = Membership::default();
    for (id, member) in read_all(reads, Column::Members, decode)? {
        if let Some(member) = member {
            found.members.insert(id, member);
        } else {
            found.removed.insert(id);
        }
    }
    Ok(found)
}

/// Reads the leases row by row, because a list of all rows would double their memory.
fn leases(reads: &dyn Reads) -> Result<Leases, Fault> {
    let mut leases = Leases::default();
    visit_all(reads, Column::Lease, codec::decode_lease, |(id, ttl, left)| {
        leases.restore_one(id, ttl, left);
    })?;
    Ok(leases)
}

fn alarms(reads: &dyn Reads) -> Result<Alarms, Fault> {
    match reads.get(Column::Meta, META_ALARMS)? {
        Some(row) => {
            codec::decode_alarms(&row).ok_or_else(|| codec::damaged_row(Column::Meta, META_ALARMS))
        }
        None => Ok(Alarms::default()),
    }
}

/// Decodes a row whose key and value are both numbers.
fn two_numbers(key: &[u8], row: &[u8]) -> Option<(i64, i64)> {
    Some((decode_number(key)?, decode_number(row)?))
}

/// Decodes every row of a column.
fn read_all<T>(
    reads: &dyn Reads,
    column: Column,
    decode: impl Fn(&[u8], &[u8]) -> Option<T>,
) -> Result<Vec<T>, Fault> {
    let mut found = Vec::new();
    visit_all(reads, column, decode, |row| found.push(row))?;
    Ok(found)
}

/// Decodes every row of a column, and passes it to `visit`.
fn visit_all<T>(
    reads: &dyn Reads,
    column: Column,
    decode: impl Fn(&[u8], &[u8]) -> Option<T>,
    mut visit: impl FnMut(T),
) -> Result<(), Fault> {
    let mut cursor: Box<dyn Cursor + '_> = reads.cursor(column, &[], None)?;
    while let Some((key, row)) = cursor.row() {
        visit(decode(key, row).ok_or_else(|| codec::damaged_row(column, key))?);
        cursor.advance()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::store::engine::memory::MemoryEngine;

    #[test]
    fn data_of_a_newer_version_is_refused() {
        for (row, text) in [(META_FORMAT, "has format 9"), (META_LEVEL, "works at level 9")] {
            let store = Store::new(Arc::new(MemoryEngine::default()));
            let mut batch = Batch::default();
            batch.set_state(&Machine::default(), Applied::default());
            store.initialise(&mut batch).unwrap();
            assert!(store.recover().is_ok());
            let mut batch = Batch::default();
            batch.put(Column::Meta, &[row], &[&9u32.to_be_bytes()]);
            store.engine().write(&batch).unwrap();
            let refused = store.recover().unwrap_err().to_string();
            assert!(refused.contains(text), "{refused}");
        }
    }
}
