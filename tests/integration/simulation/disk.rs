//! Disks that can lose power at every point where data becomes durable.
//!
//! [`Power`] counts down these points. At 0 the member gets a fault, and one at each later point,
//! until the world crashes it. The log's wrapper also keeps the ledger: every entry that was
//! appended, which the checkers replay.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use metastore_core::raft::log::memory::MemoryLog;
use metastore_core::raft::{HardState, LogEntry, LogStart, LogStore, LogWrite};
use metastore_core::store::batch::WriteRef;
use metastore_core::store::columns::META_CONFIGURATION;
use metastore_core::store::engine::memory::MemoryEngine;
use metastore_core::store::{Batch, Column, Engine, Reads, TableFile};
use metastore_domain::Fault;
use parking_lot::Mutex;

use crate::meter::Meter;
use crate::probe::Probe;
use crate::run::Plan;

/// A point between two steps that make data durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Point {
    BeforeLogAppend,
    LogAppended,
    /// The entries that an earlier group committed are applied meanwhile.
    LogSyncStarted,
    LogSynced,
    BeforeLogTruncate,
    LogTruncated,
    BeforeStoreWrite,
    StoreWritten,
    BeforeFlush,
    Flushed,
    /// Rows that a compaction made unreadable are deleted.
    Reclaimed,
}

impl Point {
    pub(crate) const ALL: [Self; 11] = [
        Self::BeforeLogAppend,
        Self::LogAppended,
        Self::LogSyncStarted,
        Self::LogSynced,
        Self::BeforeLogTruncate,
        Self::LogTruncated,
        Self::BeforeStoreWrite,
        Self::StoreWritten,
        Self::BeforeFlush,
        Self::Flushed,
        Self::Reclaimed,
    ];
}

/// The supply of one member's disks.
#[derive(Debug, Default)]
pub(crate) struct Power {
    supply: Mutex<Supply>,
}

#[derive(Debug, Default)]
struct Supply {
    /// Points until it fails.
    countdown: Option<usize>,
    failed_at: Option<Point>,
}

impl Power {
    pub(crate) fn fail_in(&self, points: usize) {
        self.supply.lock().countdown = Some(points);
    }

    /// Restores the power, and returns the point at which it failed.
    pub(crate) fn restore(&self) -> Option<Point> {
        std::mem::take(&mut *self.supply.lock()).failed_at
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.supply.lock().failed_at.is_some()
    }

    fn pass(&self, point: Point) -> Result<(), Fault> {
        let mut supply = self.supply.lock();
        match supply.countdown.as_mut() {
            Some(0) => _ = supply.failed_at.get_or_insert(point),
            Some(points) => *points -= 1,
            None => {}
        }
        if supply.failed_at.is_some() { Err(Fault::disk("no power")) } else { Ok(()) }
    }
}

/// Every entry that was appended and not lost, by index.
pub(crate) type Ledger = Arc<Mutex<BTreeMap<u64, LogEntry>>>;

/// How long the syncs of a log take.
#[derive(Debug, Default)]
pub(crate) struct Latency {
    pub(crate) sync_ms: i64,
    now_ms: i64,
    blocked_until_ms: i64,
}

impl Latency {
    /// Sets the time. Returns whether the consensus thread still waits for a sync.
    pub(crate) fn blocks_at(&mut self, now_ms: i64) -> bool {
        self.now_ms = now_ms;
        now_ms < self.blocked_until_ms
    }

    fn end_ms(&self) -> i64 {
        self.now_ms + self.sync_ms
    }
}

pub(crate) struct FragileLog {
    pub(crate) log: MemoryLog,
    pub(crate) latency: Arc<Mutex<Latency>>,
    /// When each sync under way ends, the oldest first.
    pub(crate) sync_ends_ms: VecDeque<i64>,
    pub(crate) power: Arc<Power>,
    pub(crate) ledger: Ledger,
    /// The entries that were appended since a checker took them.
    pub(crate) appended: Arc<Mutex<Vec<LogEntry>>>,
    pub(crate) plan: Plan,
    pub(crate) term: u64,
    /// For a planted bug: the next sync does nothing.
    pub(crate) is_announced_early: bool,
}

impl LogStore for FragileLog {
    fn load(&mut self) -> Result<LogStart, Fault> {
        self.log.load()
    }

    fn append(&mut self, write: &LogWrite) -> Result<(), Fault> {
        self.power.pass(Point::BeforeLogAppend)?;
        if let Some(first) = write.entries.first() {
            let mut ledger = self.ledger.lock();
            ledger.split_off(&first.index);
            ledger.extend(write.entries.iter().map(|entry| (entry.index, entry.clone())));
        }
        self.appended.lock().extend_from_slice(&write.entries);
        let known = self.log.load()?.hard_state;
        let hard_state = match self.plan {
            Plan::ForgetLastCommit if write.entries.is_empty() => {
                HardState { commit: known.commit, ..write.hard_state }
            }
            Plan::ForgetVotes => HardState { vote: 0, ..write.hard_state },
            Plan::ForgetCommits => HardState { commit: 0, ..write.hard_state },
            _ => write.hard_state,
        };
        let is_newer = hard_state.term > std::mem::replace(&mut self.term, hard_state.term);
        self.is_announced_early = self.plan == Plan::AnnounceTermsEarly
            && is_newer
            && write.entries.is_empty()
            && self.log.unsynced() == 0;
        self.log.append(&LogWrite { hard_state, entries: write.entries.clone() })?;
        self.power.pass(Point::LogAppended)
    }

    fn start_sync(&mut self) -> Result<(), Fault> {
        if !self.is_announced_early {
            self.log.start_sync()?;
            self.sync_ends_ms.push_back(self.latency.lock().end_ms());
        }
        self.power.pass(Point::LogSyncStarted)
    }

    fn syncs_under_way(&mut self) -> Result<usize, Fault> {
        if std::mem::take(&mut self.is_announced_early) {
            return Ok(0);
        }
        let ends_ms = &mut self.sync_ends_ms;
        if ends_ms.front().is_none_or(|end_ms| *end_ms <= self.latency.lock().now_ms) {
            ends_ms.drain(..ends_ms.len() - self.log.syncs_under_way()?);
        }
        Ok(ends_ms.len())
    }

    fn sync_delay(&self) -> Option<std::time::Duration> {
        self.log.sync_delay()
    }

    fn is_slow(&self) -> bool {
        self.log.is_slow()
    }

    fn sync(&mut self) -> Result<(), Fault> {
        let mut latency = self.latency.lock();
        latency.blocked_until_ms = latency.end_ms();
        self.sync_ends_ms.clear();
        self.log.sync()?;
        self.power.pass(Point::LogSynced)
    }

    fn bytes(&self) -> u64 {
        self.log.bytes()
    }

    fn read(&self, low: u64, high: u64, bytes_max: u64) -> Result<Vec<LogEntry>, Fault> {
        self.log.read(low, high, bytes_max)
    }

    fn truncate(&mut self, index: u64) -> Result<u64, Fault> {
        self.power.pass(Point::BeforeLogTruncate)?;
        let gone = self.log.truncate(index)?;
        self.power.pass(Point::LogTruncated)?;
        Ok(gone)
    }
}

pub(crate) struct FragileEngine {
    pub(crate) engine: Arc<MemoryEngine>,
    pub(crate) power: Arc<Power>,
    pub(crate) probe: Arc<Probe>,
    pub(crate) meter: Arc<Meter>,
    pub(crate) plan: Plan,
}

impl FragileEngine {
    /// The members that consensus knows after a restart stay as they are.
    fn write_without_members(&self, batch: &Batch) -> Result<(), Fault> {
        let members = self.engine.newest().get(Column::Meta, META_CONFIGURATION)?;
        self.engine.write(batch)?;
        let mut former = Batch::default();
        former.put(Column::Meta, &[META_CONFIGURATION], &[&members.unwrap_or_default()]);
        self.engine.write(&former)
    }

    /// Deletes a row that was just written.
    fn lose_row(&self, batch: &Batch) -> Result<(), Fault> {
        let put = batch.iter().find_map(|(column, write)| match write {
            WriteRef::Put { key, .. } if column == Column::Latest => Some(key),
            _ => None,
        });
        if let Some(key) = put {
            let key = Bytes::copy_from_slice(key);
            let file = TableFile { first: key.clone(), last: key.clone(), rows: 1, bytes: 1 };
            self.engine.drop_rows(Column::Latest, &file, vec![key])?;
        }
        Ok(())
    }
}

impl Engine for FragileEngine {
    fn write(&self, batch: &Batch) -> Result<(), Fault> {
        self.power.pass(Point::BeforeStoreWrite)?;
        self.meter.add(batch.iter().count());
        self.probe.look();
        match self.plan {
            Plan::ForgetMembers => self.write_without_members(batch)?,
            _ => self.engine.write(batch)?,
        }
        if self.plan == Plan::LoseRows {
            self.lose_row(batch)?;
        }
        self.probe.look();
        self.power.pass(Point::StoreWritten)
    }

    fn verify(&self) -> Result<(), Fault> {
        self.engine.verify()
    }

    fn flush(&self) -> Result<(), Fault> {
        self.power.pass(Point::BeforeFlush)?;
        self.engine.flush()?;
        self.power.pass(Point::Flushed)
    }

    fn get_durable(&self, column: Column, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        self.engine.get_durable(column, key)
    }

    fn newest(&self) -> &dyn Reads {
        &*self.meter
    }

    fn snapshot(&self) -> Box<dyn Reads + '_> {
        self.engine.snapshot()
    }

    fn hide_writes(&self) {
        self.engine.hide_writes();
    }

    fn show_writes(&self) {
        self.engine.show_writes();
        self.probe.look();
    }

    fn release_history(&self, revision: i64) {
        self.engine.release_history(revision);
        // This function returns no fault. The caller gets one at its next step.
        drop(self.power.pass(Point::Reclaimed));
    }

    fn drop_until(&self, column: Column, last: &[u8]) -> Result<(), Fault> {
        self.engine.drop_until(column, last)?;
        self.power.pass(Point::Reclaimed)
    }

    fn files(&self, column: Column) -> Result<Vec<TableFile>, Fault> {
        self.engine.files(column)
    }

    fn drop_rows(&self, column: Column, file: &TableFile, keys: Vec<Bytes>) -> Result<bool, Fault> {
        if self.plan == Plan::SweepTooMuch {
            self.engine.drop_rows(column, file, vec![file.first.clone()])?;
        }
        let are_gone = self.engine.drop_rows(column, file, keys)?;
        self.power.pass(Point::Reclaimed)?;
        Ok(are_gone)
    }

    fn drop_released_history(&self) -> Result<(), Fault> {
        self.engine.drop_released_history()
    }

    fn physical_bytes(&self) -> u64 {
        self.engine.physical_bytes()
    }
}
