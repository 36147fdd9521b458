//! A raft log in memory, for tests and for the simulator. A crash loses what was not synced.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use metastore_domain::Fault;
use parking_lot::Mutex;

use super::interface::{HardState, LogEntry, LogStart, LogStore, LogWrite, SYNCS_MAX};
use super::terms::{LogPosition, Terms};

/// [`LogStore::truncate`] removes groups of four entries, as the log on disk removes whole files.
const FILE_ENTRIES: u64 = 4;
/// On a slow disk, a sync ends at every third call of [`LogStore::syncs_under_way`].
const SLOW_POLLS: usize = 3;

/// A handle on the log. The simulator keeps one and gives the driver another.
#[derive(Debug, Clone, Default)]
pub struct MemoryLog {
    disk: Arc<Mutex<Disk>>,
}

#[derive(Debug, Default)]
struct Disk {
    /// The log with all writes, as reads see it.
    newest: Contents,
    /// The log with only the durable writes.
    synced: Contents,
    /// The writes since the last sync, in order. A crash keeps a prefix of this list.
    unsynced: Vec<Write>,
    /// Whether a sync does nothing.
    skips_syncs: bool,
    /// For each sync in the background, the oldest first: how many unsynced writes it covers.
    background_syncs: VecDeque<usize>,
    /// Whether background syncs are stalled.
    is_held: bool,
    /// Whether syncs overlap. Then each takes several calls of [`LogStore::syncs_under_way`].
    is_slow: bool,
    /// The number of calls of [`LogStore::syncs_under_way`] so far.
    polls: usize,
}

#[derive(Debug, Clone, Default)]
struct Contents {
    start: LogStart,
    entries: Vec<LogEntry>,
}

/// The smallest change that is lost or kept as a whole.
#[derive(Debug, Clone)]
enum Write {
    /// A hard state and the first entry of its write. They survive a crash together, because the
    /// commit index may refer to that entry.
    Head(HardState, Option<LogEntry>),
    Entry(LogEntry),
    Truncate {
        index: u64,
    },
}

impl MemoryLog {
    /// An empty log, whose first entry will follow entry `index` of `term`.
    pub fn starting_at(index: u64, term: u64) -> Self {
        let hard_state = HardState { term, vote: 0, commit: index };
        let start = LogStart { hard_state, terms: Terms::after(LogPosition { index, term }) };
        let contents = Contents { start, entries: Vec::new() };
        let disk = Disk { newest: contents.clone(), synced: contents, ..Disk::default() };
        Self { disk: Arc::new(Mutex::new(disk)) }
    }

    /// Returns an independent log that contains the durable part of this log.
    pub fn copy(&self) -> Self {
        let synced = self.disk.lock().synced.clone();
        let disk = Disk { newest: synced.clone(), synced, ..Disk::default() };
        Self { disk: Arc::new(Mutex::new(disk)) }
    }

    /// Removes every entry, durably. The next entry follows `base`.
    pub fn reset(&self, base: LogPosition) {
        let mut disk = self.disk.lock();
        let hard_state = disk.newest.start.hard_state.after_reset_to(base);
        let start = LogStart { hard_state, terms: Terms::after(base) };
        disk.newest = Contents { start, entries: Vec::new() };
        disk.synced = disk.newest.clone();
        disk.unsynced.clear();
        disk.background_syncs.clear();
    }

    /// Makes all later syncs do nothing. This is a deliberate bug, which the simulation must
    /// detect.
    #[cfg(debug_assertions)]
    pub fn skip_syncs(&self) {
        self.disk.lock().skips_syncs = true;
    }

    /// Stalls background syncs if `is_held` is set, and otherwise lets them finish.
    pub fn hold_syncs(&self, is_held: bool) {
        self.disk.lock().is_held = is_held;
    }

    /// Selects a slow disk, on which syncs overlap, or a fast disk.
    pub fn set_slow(&self, is_slow: bool) {
        self.disk.lock().is_slow = is_slow;
    }

    /// Whether a sync in the background has not ended.
    pub fn is_syncing(&self) -> bool {
        !self.disk.lock().background_syncs.is_empty()
    }

    /// A power cut. Of the writes that were not synced, the first `kept` survive.
    pub fn crash(&self, kept: usize) {
        let mut disk = self.disk.lock();
        disk.background_syncs.clear();
        let unsynced = std::mem::take(&mut disk.unsynced);
        let mut survived = disk.synced.clone();
        for write in unsynced.into_iter().take(kept) {
            survived.apply(write);
        }
        disk.newest = survived.clone();
        disk.synced = survived;
    }

    /// The number of writes that a crash may lose. A hard state and its first entry are one write.
    /// Each later entry is another write.
    pub fn unsynced(&self) -> usize {
        self.disk.lock().unsynced.len()
    }

    /// All entries of the log.
    pub fn entries(&self) -> Vec<LogEntry> {
        self.disk.lock().newest.entries.clone()
    }
}

impl Disk {
    fn write(&mut self, write: Write) {
        self.newest.apply(write.clone());
        self.unsynced.push(write);
    }

    /// Ends the oldest background sync, if there is one, and makes its writes durable.
    fn end_oldest_sync(&mut self) {
        let Some(write_count) = self.background_syncs.pop_front() else { return };
        if self.skips_syncs {
            return;
        }
        for write in self.unsynced.drain(..write_count) {
            self.synced.apply(write);
        }
        // The counts of the later syncs included these writes.
        for later_count in &mut self.background_syncs {
            *later_count -= write_count;
        }
    }
}

impl Contents {
    fn apply(&mut self, write: Write) {
        match write {
            Write::Head(state, first) => {
                self.start.hard_state = state;
                if let Some(entry) = first {
                    self.apply(Write::Entry(entry));
                }
            }
            Write::Entry(entry) => {
                self.start.terms.append(LogPosition { index: entry.index, term: entry.term });
                self.entries.retain(|kept| kept.index < entry.index);
                self.entries.push(entry);
            }
            Write::Truncate { index } => {
                self.start.terms.remove_up_to(index);
                self.entries.retain(|entry| entry.index > index);
            }
        }
    }
}

impl LogStore for MemoryLog {
    fn load(&mut self) -> Result<LogStart, Fault> {
        Ok(self.disk.lock().newest.start.clone())
    }

    fn append(&mut self, write: &LogWrite) -> Result<(), Fault> {
        let mut disk = self.disk.lock();
        let mut entries = write.entries.iter().cloned();
        disk.write(Write::Head(write.hard_state, entries.next()));
        for entry in entries {
            disk.write(Write::Entry(entry));
        }
        Ok(())
    }

    fn start_sync(&mut self) -> Result<(), Fault> {
        let mut disk = self.disk.lock();
        let unsynced = disk.unsynced.len();
        disk.background_syncs.push_back(unsynced);
        Ok(())
    }

    fn syncs_under_way(&mut self) -> Result<usize, Fault> {
        let mut disk = self.disk.lock();
        disk.polls += 1;
        let may_end = !disk.is_held && (!disk.is_slow || disk.polls.is_multiple_of(SLOW_POLLS));
        if may_end {
            disk.end_oldest_sync();
        }
        Ok(disk.background_syncs.len())
    }

    fn sync_delay(&self) -> Option<Duration> {
        let disk = self.disk.lock();
        let syncs_max = if disk.is_slow { SYNCS_MAX } else { 1 };
        let may_start_now = disk.background_syncs.len() < syncs_max;
        may_start_now.then_some(Duration::ZERO)
    }

    fn is_slow(&self) -> bool {
        self.disk.lock().is_slow
    }

    fn sync(&mut self) -> Result<(), Fault> {
        let mut disk = self.disk.lock();
        disk.background_syncs.clear();
        if !disk.skips_syncs {
            disk.synced = disk.newest.clone();
            disk.unsynced.clear();
        }
        Ok(())
    }

    fn bytes(&self) -> u64 {
        self.disk.lock().newest.entries.iter().map(LogEntry::bytes).sum()
    }

    fn read(&self, low: u64, high: u64, bytes_max: u64) -> Result<Vec<LogEntry>, Fault> {
        let disk = self.disk.lock();
        let wanted = disk.newest.entries.iter().filter(|entry| (low..high).contains(&entry.index));
        let mut bytes = 0;
        let mut entries = Vec::new();
        for entry in wanted {
            bytes += entry.bytes();
            if bytes > bytes_max && entry.index != low {
                break;
            }
            entries.push(entry.clone());
        }
        Ok(entries)
    }

    fn truncate(&mut self, index: u64) -> Result<u64, Fault> {
        let mut disk = self.disk.lock();
        let end_of_whole_files = index / FILE_ENTRIES * FILE_ENTRIES;
        disk.write(Write::Truncate { index: end_of_whole_files });
        Ok(disk.newest.start.terms.base().index)
    }
}
