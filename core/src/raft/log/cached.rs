//! The log as the raft library reads it: the newest entries from memory, older ones from the disk.
//!
//! The library panics when its storage returns an error. So a read that fails returns no entries,
//! and [`CachedLog::take_read_fault`] returns the fault to the driver.
//!
//! An *iteration* is the driver's handling of one `Ready`. The labels I4 and I7 in assertions name
//! invariants in ARCHITECTURE.md: "durable before visible" and "bounded".

use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, VecDeque};

use metastore_domain::Fault;
use metastore_messages::failpoints::Limit;
use raft::eraftpb::{self, ConfState, Entry, EntryType, Snapshot};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};

use super::interface::{ENTRY_OVERHEAD_BYTES, HardState, LogEntry, LogStart, LogStore, LogWrite};
use super::lineage::Lineage;
use super::terms::{LogPosition, NUMBER_MAX, Terms};
use crate::disk::faults::damaged;

/// Bytes of entries in memory. Older entries are read from the disk.
const CACHE_BYTES_MAX: usize = 8 << 20;
/// The number of committed entries that stay in memory, unless [`CachedLog::truncate`] is asked to
/// keep more. Followers are seldom further behind. A limit in bytes is not enough, because a small
/// entry takes several times its size in memory.
const COMMITTED_ENTRIES_KEPT_MIN: u64 = 5000;
/// The limit, in bytes, for a read for which the library gives no limit. The library makes such a
/// read before a campaign, when it looks for a membership change.
const DEFAULT_READ_BYTES_MAX: u64 = 16 << 20;
/// Bytes that one iteration reads from the disk for followers. Without this bound, a follower that
/// is far behind would delay the heartbeats. Its acknowledgement triggers the next read.
const ITERATION_READ_MAX: u64 = 4 << 20;
/// The values of `LogEntry::kind` for the two kinds of membership change.
const KIND_CONF_CHANGE: u8 = EntryType::EntryConfChange as u8;
const KIND_CONF_CHANGE_V2: u8 = EntryType::EntryConfChangeV2 as u8;

/// A [`LogStore`] with its newest entries in memory, along with the hard state, members and terms.
pub(crate) struct CachedLog {
    pub(crate) store: Box<dyn LogStore>,
    /// The newest hard state. Its commit index may be ahead of the written one.
    pub(crate) hard_state: HardState,
    /// The members of the cluster.
    pub(crate) configuration: ConfState,
    terms: Terms,
    /// Checksums of the newest terms, by which members detect that their histories differ.
    pub(crate) lineage: Lineage,
    /// The newest entries since the log was opened, without gaps, the newest one last.
    cache: VecDeque<Entry>,
    cache_bytes: usize,
    /// How many committed entries stay in the cache.
    committed_entries_kept: u64,
    /// Bytes that were read for other members since the iteration began.
    bytes_read_for_followers: Cell<u64>,
    /// The first read that failed since the last [`Self::take_read_fault`].
    read_fault: RefCell<Option<Fault>>,
    /// Members that need entries which are not in the log any more.
    behind: RefCell<BTreeSet<u64>>,
    /// While this is set, reads return no entries. This is the only way to stop the library from
    /// returning committed entries, which the driver does while too many wait to be applied.
    pub(crate) hides_entries: bool,
}

impl CachedLog {
    /// Loads the log's hard state and terms, and refuses a log that contradicts itself or the
    /// store. `applied` is the newest entry whose changes are in the store. `stored_lineage` is the
    /// encoded [`Lineage`] of the terms before the start of the log.
    pub(crate) fn open(
        mut store: Box<dyn LogStore>,
        configuration: ConfState,
        stored_lineage: &[u8],
        applied: u64,
    ) -> Result<Self, Fault> {
        let LogStart { hard_state, terms } = store.load()?;
        let refuse = |why: String| damaged(format!("{}: the raft log {why}", store.location()));
        let base = terms.base().index;
        let last = terms.last().index;
        if applied > last {
            return Err(refuse(format!(
                "ends at entry {last}, but entry {applied} is applied: the end of the log is lost"
            )));
        }
        if applied < base {
            // The log itself is intact, so a snapshot from another member can repair the store.
            return Err(refuse(format!(
                "begins behind entry {base}, but only entry {applied} is applied: the entries \
                 between them are lost"
            ))
            .into_damaged_rows());
        }
        check_terms(hard_state, &terms)
            .map_err(|why| refuse(format!("contradicts itself: {why}")))?;
        // A crash may have lost the newest commit index, but every applied entry was committed.
        let commit = hard_state.commit.max(applied).min(last);
        Ok(Self {
            lineage: Lineage::open(stored_lineage, &terms, &*store)?,
            store,
            hard_state: HardState { commit, ..hard_state },
            configuration,
            terms,
            cache: VecDeque::new(),
            cache_bytes: 0,
            committed_entries_kept: COMMITTED_ENTRIES_KEPT_MIN,
            bytes_read_for_followers: Cell::new(0),
            read_fault: RefCell::new(None),
            behind: RefCell::default(),
            hides_entries: false,
        })
    }

    /// Appends entries and the hard state, if that has changed. Durable after a sync of the store.
    pub(crate) fn append(
        &mut self,
        entries: Vec<Entry>,
        changed: Option<&eraftpb::HardState>,
    ) -> Result<(), Fault> {
        debug_assert!(
            entries.first().is_none_or(|first| first.index > self.hard_state.commit),
            "I4: a committed entry is replaced"
        );
        // Old entries are evicted according to the commit index before this write. The entries that
        // this write commits are about to be applied, so they must stay cached.
        self.evict_until(self.hard_state.commit.saturating_sub(self.committed_entries_kept));
        if let Some(state) = changed {
            self.assert_may_follow(state);
            let &eraftpb::HardState { term, vote, commit, .. } = state;
            self.hard_state = HardState { term, vote, commit };
        }
        let write = LogWrite {
            entries: entries.iter().map(from_raft).collect(),
            hard_state: self.hard_state,
        };
        self.store.append(&write)?;
        self.record_appended(entries);
        self.assert_consistent();
        Ok(())
    }

    /// Checks that `next` may replace the hard state.
    pub(crate) fn assert_may_follow(&self, next: &eraftpb::HardState) {
        let HardState { term, vote, commit } = self.hard_state;
        debug_assert!(next.term >= term, "I4: the term decreases");
        debug_assert!(next.commit >= commit, "I4: the commit index decreases");
        debug_assert!(
            next.term > term || vote == 0 || next.vote == vote,
            "I4: the vote changes within a term"
        );
    }

    /// Checks the state after an append.
    fn assert_consistent(&self) {
        let last = self.terms.last().index;
        let cached = self.cache.len() as u64;
        debug_assert!(self.hard_state.commit <= last, "I4: the log lacks a committed entry");
        debug_assert!(
            self.terms.first_term_decrease().is_none()
                && self.terms.last().term <= self.hard_state.term,
            "I4: the log contains terms that a restart would refuse"
        );
        debug_assert!(
            self.cache.front().is_none_or(|first| first.index + cached == last + 1),
            "I4: the cached entries are not the end of the log"
        );
        debug_assert!(
            self.cache_bytes <= CACHE_BYTES_MAX || cached == 1,
            "I7: the cache of the log exceeds its bound"
        );
    }

    /// Removes the entries up to `index`, except for the newest `keep` of them, as far as those are
    /// cached. From now on, the cache also keeps at least `keep` committed entries, if they fit.
    pub(crate) fn truncate(&mut self, index: u64, keep: u64) -> Result<(), Fault> {
        self.committed_entries_kept = keep.max(COMMITTED_ENTRIES_KEPT_MIN);
        let last_unwanted = index.saturating_sub(keep);
        let last_uncached = self.cache.front().map_or(index, |first| first.index.saturating_sub(1));
        // Unwanted and uncached entries are both removed, but never an entry after `index`.
        let remove_until = last_unwanted.max(last_uncached).min(index);
        self.evict_until(remove_until);
        let last_removed = self.store.truncate(remove_until)?;
        debug_assert!(
            last_removed <= remove_until.max(self.terms.base().index),
            "I4: the log has removed entries that are still needed"
        );
        self.terms.remove_up_to(last_removed);
        Ok(())
    }

    /// Resets the per-iteration budget of disk reads for followers.
    pub(crate) fn begin_iteration(&mut self) {
        self.bytes_read_for_followers.set(0);
    }

    /// The members that were found to be behind since the last call.
    pub(crate) fn take_behind(&mut self) -> BTreeSet<u64> {
        std::mem::take(self.behind.get_mut())
    }

    /// Returns the fault of a read that has failed since the last call.
    pub(crate) fn take_read_fault(&mut self) -> Result<(), Fault> {
        match self.read_fault.get_mut().take() {
            Some(fault) => Err(fault),
            None => Ok(()),
        }
    }

    /// Adds appended entries to the cache, the terms and the lineage. Then evicts the oldest
    /// entries while the cache is too large.
    fn record_appended(&mut self, entries: Vec<Entry>) {
        for entry in entries {
            while self.cache.back().is_some_and(|last| last.index >= entry.index) {
                if let Some(replaced) = self.cache.pop_back() {
                    self.cache_bytes -= replaced.data.len();
                }
            }
            let position = LogPosition { index: entry.index, term: entry.term };
            self.terms.append(position);
            self.lineage.append(position, &entry.data);
            self.cache_bytes += entry.data.len();
            self.cache.push_back(entry);
        }
        // The newest entry stays, even if it exceeds the limit by itself. Tests can lower the limit
        // through `Limit`.
        while self.cache_bytes > Limit::LogCacheBytes.or(CACHE_BYTES_MAX) && self.cache.len() > 1 {
            self.evict_oldest();
        }
    }

    fn evict_until(&mut self, index: u64) {
        while self.cache.front().is_some_and(|first| first.index <= index) {
            self.evict_oldest();
        }
    }

    fn evict_oldest(&mut self) {
        if let Some(dropped) = self.cache.pop_front() {
            self.cache_bytes -= dropped.data.len();
        }
    }

    fn cached(&self, index: u64) -> Option<&Entry> {
        let first = self.cache.front()?.index;
        self.cache.get(usize::try_from(index.checked_sub(first)?).ok()?)
    }

    /// Reads entries from the disk for a follower. If this iteration has used up
    /// [`ITERATION_READ_MAX`], the error tells the library to try again later.
    fn read_for_follower(&self, low: u64, high: u64, bytes_max: u64) -> raft::Result<Vec<Entry>> {
        let bytes_read = self.bytes_read_for_followers.get();
        if bytes_read >= ITERATION_READ_MAX {
            return Err(raft::Error::Store(StorageError::LogTemporarilyUnavailable));
        }
        let entries = self.read_from_disk(low, high, bytes_max);
        let bytes: u64 = entries.iter().map(message_bytes).sum();
        self.bytes_read_for_followers.set(bytes_read + bytes);
        Ok(entries)
    }

    /// Extends `entries`, which begin at `low`, with the cached entries before `high`. It stops at
    /// `bytes_max` in total, but always allows one entry.
    fn extend_from_cache(&self, entries: &mut Vec<Entry>, low: u64, high: u64, bytes_max: u64) {
        let mut bytes: u64 = entries.iter().map(message_bytes).sum();
        let next = low + entries.len() as u64;
        for index in next..high {
            // If a read from the disk has ended early, `next` is not cached, and nothing is added.
            let Some(entry) = self.cached(index) else { break };
            bytes += message_bytes(entry);
            if bytes > bytes_max && !entries.is_empty() {
                break;
            }
            entries.push(entry.clone());
        }
    }

    /// Reads entries from the disk. If that fails, returns no entries, and saves the fault for
    /// [`Self::take_read_fault`].
    fn read_from_disk(&self, low: u64, high: u64, bytes_max: u64) -> Vec<Entry> {
        match self.store.read(low, high, bytes_max) {
            Ok(entries) => entries.into_iter().map(to_raft).collect(),
            Err(fault) => {
                self.read_fault.borrow_mut().get_or_insert(fault);
                Vec::new()
            }
        }
    }
}

/// Refuses terms and indexes that the raft library assumes cannot occur: it would panic or
/// overflow.
fn check_terms(hard_state: HardState, terms: &Terms) -> Result<(), String> {
    if let Some(LogPosition { index, term }) = terms.first_term_decrease() {
        return Err(format!("entry {index} has term {term}, and the entry before it a later one"));
    }
    let LogPosition { index, term } = terms.last();
    if hard_state.term < term {
        let newest = hard_state.term;
        return Err(format!("it has an entry of term {term}, but the newest term is {newest}"));
    }
    if hard_state.term > NUMBER_MAX || index > NUMBER_MAX {
        return Err(format!("a term or an index is above {NUMBER_MAX}"));
    }
    Ok(())
}

impl Storage for CachedLog {
    fn initial_state(&self) -> raft::Result<RaftState> {
        let HardState { term, vote, commit } = self.hard_state;
        let hard_state = eraftpb::HardState { term, vote, commit, ..Default::default() };
        Ok(RaftState::new(hard_state, self.configuration.clone()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low <= self.terms.base().index {
            return Err(raft::Error::Store(StorageError::Compacted));
        }
        if self.hides_entries {
            return Ok(Vec::new());
        }
        let max_size = max_size.into().unwrap_or(DEFAULT_READ_BYTES_MAX);
        let cached_from = self.cache.front().map_or(high, |first| first.index);
        // Only reads for followers can be deferred to a later iteration.
        let is_for_follower = context.can_async();
        let mut entries = if low >= cached_from {
            Vec::new()
        } else if is_for_follower {
            self.read_for_follower(low, high.min(cached_from), max_size)?
        } else {
            self.read_from_disk(low, high.min(cached_from), max_size)
        };
        self.extend_from_cache(&mut entries, low, high, max_size);
        Ok(entries)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        let is_gone = index < self.terms.base().index;
        let missing = if is_gone { StorageError::Compacted } else { StorageError::Unavailable };
        self.terms.of(index).ok_or(raft::Error::Store(missing))
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.terms.base().index + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.terms.last().index)
    }

    /// Records that the member `to` needs a snapshot, and tells the library that none is available.
    /// That member fetches a snapshot itself, outside raft.
    fn snapshot(&self, _request_index: u64, to: u64) -> raft::Result<Snapshot> {
        self.behind.borrow_mut().insert(to);
        Err(raft::Error::Store(StorageError::SnapshotTemporarilyUnavailable))
    }
}

/// Approximately the bytes that an entry adds to a message.
fn message_bytes(entry: &Entry) -> u64 {
    entry.data.len() as u64 + ENTRY_OVERHEAD_BYTES
}

fn to_raft(entry: LogEntry) -> Entry {
    let mut raft = Entry::default();
    raft.set_index(entry.index);
    raft.set_term(entry.term);
    raft.set_entry_type(match entry.kind {
        KIND_CONF_CHANGE => EntryType::EntryConfChange,
        KIND_CONF_CHANGE_V2 => EntryType::EntryConfChangeV2,
        _ => EntryType::EntryNormal,
    });
    raft.set_data(entry.data);
    raft
}

fn from_raft(entry: &Entry) -> LogEntry {
    LogEntry {
        index: entry.index,
        term: entry.term,
        kind: entry.get_entry_type() as u8,
        data: entry.data.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::log::memory::MemoryLog;

    #[test]
    fn old_committed_entries_leave_the_memory_and_can_still_be_read() {
        let log = MemoryLog::starting_at(1, 1);
        let alone = ConfState::from((vec![1], vec![]));
        let mut log = CachedLog::open(Box::new(log), alone, &[], 1).unwrap();
        let append = |log: &mut CachedLog, count, commit| {
            let first = log.terms.last().index + 1;
            let entry = |index| LogEntry { index, term: 1, kind: 0, data: "put".into() };
            let state = eraftpb::HardState { term: 1, commit, ..Default::default() };
            let entries = (first..first + count).map(entry).map(to_raft).collect();
            log.append(entries, Some(&state)).unwrap();
            log.cache.len()
        };
        assert_eq!(append(&mut log, 20_000, 10_001), 20_000, "none is applied yet");
        assert_eq!(append(&mut log, 0, 20_001), 15_000);
        log.truncate(1, 8000).unwrap();
        assert_eq!(append(&mut log, 0, 20_001), 8000);
        let all = log.entries(2, 20_002, None, GetEntriesContext::empty(false)).unwrap();
        assert!(all.iter().map(|entry| entry.index).eq(2..20_002));
    }

    #[test]
    fn a_member_that_was_away_gets_a_bounded_part_of_the_log_in_an_iteration() {
        let mut log = MemoryLog::starting_at(1, 1);
        let data = bytes::Bytes::from(vec![0; 1 << 20]);
        let entry = |index| LogEntry { index, term: 1, kind: 0, data: data.clone() };
        let hard_state = HardState { term: 1, vote: 0, commit: 1 };
        log.append(&LogWrite { entries: (2..22).map(entry).collect(), hard_state }).unwrap();
        let alone = ConfState::from((vec![1], vec![]));
        let mut log = CachedLog::open(Box::new(log), alone, &[], 1).unwrap();
        let read = |log: &CachedLog, can_wait| {
            let get =
                |index| log.entries(index, index + 1, None, GetEntriesContext::empty(can_wait));
            (2..22).map_while(|index| get(index).ok()).count()
        };
        assert_eq!(read(&log, true), 4);
        assert_eq!(read(&log, true), 0);
        assert_eq!(read(&log, false), 20, "the member itself never waits");
        log.begin_iteration();
        assert_eq!(read(&log, false), 20);
        assert_eq!(read(&log, true), 4, "what the member reads for itself does not count");
    }
}
