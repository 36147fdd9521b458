//! Copies the unapplied entries from a raft log of the old storage format 1 to a new log. The old
//! log is a RocksDB database with these rows:
//!
//! | key | value |
//! |---|---|
//! | `b` | index and term of the entry before the first one |
//! | `e`, index | term, kind (1 byte), data |
//! | `v` | term, vote, commit |
//!
//! The data of an entry has the same encoding and meaning as in the current format. So the entries
//! are copied unchanged, and the usual replay at startup applies them. Format 1 supported only one
//! member, so every entry of its log will be committed.

use std::path::Path;

use bytes::Bytes;
use metastore_domain::Fault;
use rocksdb::DB;

use super::databases;
use crate::disk::faults::damaged;
use crate::raft::{HardState, LogEntry, LogStore, LogWrite, payload};
use crate::store::Applied;
use crate::store::engine::rocks_errors::fault;

const BASE: &[u8] = b"b";
const HARD_STATE: &[u8] = b"v";
const ENTRY: u8 = b'e';
/// The only kind of entry that format 1 wrote: its members never changed.
const PROPOSAL: u8 = 0;

/// The old log, from the newest applied entry on.
pub(super) struct OldLog {
    db: DB,
    applied: Applied,
    hard_state: HardState,
}

/// How much of the log is not applied.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Unapplied {
    pub entries: u64,
    pub bytes: u64,
}

impl OldLog {
    /// Opens the log. `applied` is the newest entry that the old store has applied. Returns an
    /// error unless the log contains that entry or begins directly after it.
    pub(super) fn open(path: &Path, applied: Applied) -> Result<Self, Fault> {
        let db = databases::log(path)?;
        let get = |key: &[u8]| db.get(key).map_err(|error| fault(path, &error));
        let base = get(BASE)?.and_then(|row| decode_numbers(&row));
        let [base_index, base_term] = base.ok_or_else(|| damaged_log(path, "has no beginning"))?;
        let begins_directly_after_applied =
            applied == Applied { index: base_index, term: base_term };
        let key = entry_key(applied.index);
        let entry = get(&key)?.and_then(|row| decode_entry(&key, &row));
        let contains_applied = entry.is_some_and(|entry| entry.term == applied.term);
        if !contains_applied && !begins_directly_after_applied {
            let why = format!("lacks entry {}, with which the rows end", applied.index);
            return Err(damaged_log(path, &why));
        }
        let hard_state = get(HARD_STATE)?.and_then(|row| decode_numbers(&row));
        let [term, vote, commit] = hard_state.ok_or_else(|| damaged_log(path, "has no term"))?;
        Ok(Self { db, applied, hard_state: HardState { term, vote, commit } })
    }

    /// Counts the unapplied entries and their bytes, and verifies that each entry decodes.
    /// Otherwise the replay would find a bad entry only after the old files are deleted.
    pub(super) fn measure(&self) -> Result<Unapplied, Fault> {
        let mut found = Unapplied::default();
        self.visit_unapplied(&mut |entry| {
            found.entries += 1;
            found.bytes += entry.bytes();
            // The first entry of each term is empty, and contains no proposal.
            if !entry.data.is_empty() {
                payload::decode(entry.data)?;
            }
            Ok(())
        })?;
        Ok(found)
    }

    /// Appends the entries to `new_log`, which ends with the applied entry. Durable on return.
    pub(super) fn copy_to(&self, new_log: &mut dyn LogStore) -> Result<(), Fault> {
        // The hard state for a log that ends at `last`. Its commit index must lie between the
        // applied entry and the end of the log.
        let state_until = |last: u64| {
            let commit = self.hard_state.commit.min(last).max(self.applied.index);
            HardState { commit, ..self.hard_state }
        };
        // The hard state is written first, because there may be no entry to copy.
        new_log.append(&LogWrite {
            entries: Vec::new(),
            hard_state: state_until(self.applied.index),
        })?;
        self.visit_unapplied(&mut |entry| {
            new_log.append(&LogWrite { hard_state: state_until(entry.index), entries: vec![entry] })
        })?;
        new_log.sync()
    }

    /// Calls `visit` for each unapplied entry, in order. Returns an error if an entry is missing,
    /// or if the entries contradict the hard state.
    fn visit_unapplied(
        &self,
        visit: &mut dyn FnMut(LogEntry) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        let path = self.db.path();
        let mut last = self.applied;
        let mut rows = self.db.raw_iterator();
        rows.seek(entry_key(last.index.saturating_add(1)));
        while let Some((key, row)) = rows.item().filter(|(key, _)| key.first() == Some(&ENTRY)) {
            let index = last.index.saturating_add(1);
            let entry = decode_entry(key, row).filter(|entry| entry.index == index);
            let entry = entry.ok_or_else(|| damaged_log(path, &format!("lacks entry {index}")))?;
            if !(last.term..=self.hard_state.term).contains(&entry.term) {
                return Err(damaged_log(path, &format!("has an impossible term in entry {index}")));
            }
            last = Applied { index, term: entry.term };
            visit(entry)?;
            rows.next();
        }
        rows.status().map_err(|error| fault(path, &error))?;
        let HardState { term, commit, .. } = self.hard_state;
        if commit > last.index || term < last.term {
            let why =
                format!("ends with entry {}, which contradicts its term or its commit", last.index);
            return Err(damaged_log(path, &why));
        }
        Ok(())
    }
}

fn damaged_log(path: &Path, why: &str) -> Fault {
    damaged(format!("{}: the raft log {why}", path.display()))
}

fn entry_key(index: u64) -> Vec<u8> {
    [&[ENTRY][..], &index.to_be_bytes()].concat()
}

/// Decodes the row of an entry, whose key begins with `e`.
pub fn decode_entry(key: &[u8], row: &[u8]) -> Option<LogEntry> {
    let [index] = decode_numbers(key.strip_prefix(&[ENTRY])?)?;
    let (term, rest) = row.split_first_chunk()?;
    let data = Bytes::copy_from_slice(rest.strip_prefix(&[PROPOSAL])?);
    Some(LogEntry { index, term: u64::from_be_bytes(*term), kind: PROPOSAL, data })
}

/// Decodes exactly `N` numbers of 8 bytes.
pub(super) fn decode_numbers<const N: usize>(row: &[u8]) -> Option<[u64; N]> {
    let (numbers, []) = row.as_chunks() else { return None };
    <[[u8; 8]; N]>::try_from(numbers).ok().map(|numbers| numbers.map(u64::from_be_bytes))
}
