//! The raft log on disk. The log is a sequence of files, called *segments*. Entries are appended to
//! the newest (*active*) segment in checksummed *records*, and are removed by whole segments.
//!
//! When the active segment is full, a *rollover* prepares the next one in the background. Writes
//! that arrive during a rollover are *deferred*: they wait in memory until it has finished.
//!
//! Entries are found through a sparse index, which contains a *point* (an entry's segment and
//! offset) for about every 64 KiB of the log.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use metastore_domain::Fault;
use metastore_messages::failpoints::Limit;

use super::compression::Compressor;
use super::directory::LogDirectory;
use super::record::{Header, Record};
use super::recovery::{Contents, Recovered, recover};
use super::retirer::Retirer;
use super::rollover::{Rollover, Stage};
use super::segment::Segment;
use super::sync_pacing::Pacing;
use super::syncer::{self, Synced, Syncer};
use crate::clock;
use crate::disk::ballast::Ballast;
use crate::disk::faults::{damaged, io_fault};
use crate::disk::sharing;
use crate::raft::log::interface::{HardState, LogEntry, LogStart, LogStore, LogWrite};
use crate::raft::log::terms::LogPosition;

/// A segment with this many bytes, counted without compression, is full.
const SEGMENT_BYTES: usize = 4 << 20;
/// A rollover delays writes by three syncs. So while a sync takes at least this long, the rollover
/// is postponed until the segment has [`SLOW_GROWTH_FACTOR`] times its usual size.
const SLOW_SYNC_US: u64 = 100_000;
const SLOW_GROWTH_FACTOR: u64 = 16;
/// The log is congested while this many bytes wait in memory for a rollover.
const DEFERRED_BYTES_MAX: u64 = 32 << 20;
/// A record is closed when it reaches this size, because reading one entry requires reading its
/// whole record.
const RECORD_BYTES: u64 = 64 << 10;
/// A new segment is extended with zeros in this many steps, so a step is 1 MiB.
const PREALLOCATION_STEPS: u64 = 4;
/// Only small writes cause a preallocation. The limit is a step divided by this number: 8 KiB.
const SMALL_WRITES_PER_STEP: u64 = 128;

/// The raft log in segments.
#[derive(Debug)]
pub struct FileLog {
    directory: LogDirectory,
    /// Segments that are full, oldest first.
    full: VecDeque<Segment>,
    /// The segment that records are appended to.
    active: Segment,
    /// The hard state, the terms and the sparse index of all segments.
    contents: Contents,
    compressor: Compressor,
    /// Files that only reserve disk space, and are deleted when the disk is full. The log triggers
    /// that, because it is the first to need space for any change.
    ballast: Arc<Ballast>,
    /// Runs syncs in the background.
    syncer: Syncer,
    /// Decides when the next sync should start.
    pacing: Pacing,
    rollover: Option<Rollover>,
    /// The number of rollover stages that have completed since the log was opened.
    rollover_stages: u64,
    /// Removes old segments in the background.
    retirer: Retirer,
    /// How long the last completed sync took.
    last_sync_us: u64,
}

impl FileLog {
    /// Creates a log in a new directory. Its first entry will follow `base`.
    pub fn create(path: &Path, base: LogPosition, ballast: Arc<Ballast>) -> Result<Self, Fault> {
        Self::create_with(path, base, ballast, usual_segment_bytes())
    }

    /// Opens an existing log, and reads all of it once.
    pub fn open(path: &Path, ballast: Arc<Ballast>) -> Result<Self, Fault> {
        Self::open_with(path, ballast, usual_segment_bytes())
    }

    /// Compresses large entries from now on, also after the log is opened again.
    pub fn compress(&mut self) -> Result<(), Fault> {
        // A second rollover would drop the writes that the first one has deferred.
        self.collect_syncs(Duration::MAX)?;
        if !self.active.header().is_compressed {
            let is_compressed = true;
            self.begin_rollover(is_compressed)?;
        }
        self.collect_syncs(Duration::MAX)
    }

    /// Turns compression off, and rewrites each compressed segment uncompressed. Durable on return.
    /// After a crash, the log contains the same entries, some of them still compressed.
    pub fn decompress(mut self) -> Result<Self, Fault> {
        self.sync()?;
        self.retirer.flush()?;
        let Self { directory, full, active, ballast, syncer, .. } = self;
        drop(syncer);
        for segment in full.into_iter().chain([active]).filter(|it| it.header().is_compressed) {
            directory.decompress(&segment)?;
        }
        Self::open_with(directory.path(), ballast, directory.segment_bytes)
    }

    /// Calls `wake` whenever a sync in the background has ended.
    pub fn wake_when_synced(&self, wake: impl Fn() + Send + 'static) {
        self.syncer.wake_when_done(Box::new(wake));
    }

    fn create_with(
        path: &Path,
        base: LogPosition,
        ballast: Arc<Ballast>,
        segment_bytes: u64,
    ) -> Result<Self, Fault> {
        std::fs::create_dir(path).map_err(|error| io_fault(path, "create", &error))?;
        let (directory, _no_segments) = LogDirectory::open(path, segment_bytes)?;
        let hard_state = HardState { term: base.term, vote: 0, commit: base.index };
        let active =
            directory.create(Header { resets: true, ..continuing_header(1, base, hard_state) })?;
        let contents = Contents::after(base, hard_state);
        Self::new(directory, Recovered { full: VecDeque::new(), active, contents }, ballast)
    }

    fn open_with(path: &Path, ballast: Arc<Ballast>, segment_bytes: u64) -> Result<Self, Fault> {
        let (directory, found) = LogDirectory::open(path, segment_bytes)?;
        let recovered = recover(&directory, found)?;
        Self::new(directory, recovered, ballast)
    }

    fn new(
        directory: LogDirectory,
        recovered: Recovered,
        ballast: Arc<Ballast>,
    ) -> Result<Self, Fault> {
        let Recovered { full, active, contents } = recovered;
        Ok(Self {
            syncer: Syncer::start(active.path(), syncer::sync)?,
            pacing: Pacing::default(),
            rollover: None,
            rollover_stages: 0,
            compressor: Compressor::default(),
            retirer: Retirer::start(directory.clone())?,
            last_sync_us: 0,
            directory,
            full,
            active,
            contents,
            ballast,
        })
    }

    /// Removes every entry, after the store has installed a snapshot that ends at `base`. The next
    /// entry follows `base`. The hard state is kept, unless the term of `base` is newer.
    pub fn reset(&mut self, base: LogPosition) -> Result<(), Fault> {
        self.sync()?;
        let hard_state = self.contents.hard_state.after_reset_to(base);
        let Header { number, is_compressed, .. } = *self.active.header();
        let next = Header {
            resets: true,
            is_compressed,
            ..continuing_header(number + 1, base, hard_state)
        };
        let next = self.directory.create(next)?;
        self.activate(next)?;
        self.contents = Contents::after(base, hard_state);
        self.remove_oldest(self.full.len())?;
        self.retirer.flush()
    }

    fn begin_rollover(&mut self, is_compressed: bool) -> Result<(), Fault> {
        let Contents { hard_state, terms, .. } = &self.contents;
        let number = self.active.header().number + 1;
        let next = Header { is_compressed, ..continuing_header(number, terms.last(), *hard_state) };
        self.rollover = Some(Rollover::begin(&self.directory, next)?);
        Ok(())
    }

    /// Makes `next` the active segment, and adds the previous one to the full segments.
    fn activate(&mut self, next: Segment) -> Result<(), Fault> {
        self.full.push_back(std::mem::replace(&mut self.active, next).closed());
        self.syncer.open(self.active.path())
    }

    /// Records the result of a sync of the active segment.
    fn record_sync(&mut self, done: Synced) -> Result<(), Fault> {
        self.pacing.record_duration(done.took_us);
        self.last_sync_us = done.took_us;
        self.active.record_sync(done)
    }

    /// Whether the sync under way belongs to a rollover, rather than to appended records.
    fn is_syncing_for_rollover(&self) -> bool {
        self.rollover.as_ref().is_some_and(|rollover| rollover.stage != Stage::Records)
    }

    /// Collects the results of the syncs under way, and advances a rollover as far as possible.
    /// When the rollover finishes, appends the deferred writes. Waits at most `timeout` for each
    /// sync.
    fn collect_syncs(&mut self, timeout: Duration) -> Result<(), Fault> {
        while !self.is_syncing_for_rollover() {
            let Some(done) = self.syncer.take(timeout)? else { break };
            self.record_sync(done)?;
        }
        while let Some(rollover) = &mut self.rollover {
            let has_advanced =
                rollover.advance(&self.directory, &mut self.active, &mut self.syncer, timeout)?;
            if !has_advanced {
                break;
            }
            self.rollover_stages += 1;
            self.finish_rollover_if_done()?;
        }
        Ok(())
    }

    /// If the rollover has passed all stages, activates its segment and appends the deferred
    /// writes. That append may begin another rollover.
    fn finish_rollover_if_done(&mut self) -> Result<(), Fault> {
        let finished = self.rollover.take_if(|rollover| rollover.stage == Stage::Done);
        let Some(rollover) = finished else { return Ok(()) };
        self.last_sync_us = rollover.last_sync_us;
        self.activate(rollover.next)?;
        if let Some(write) = &rollover.deferred {
            self.append(write)?;
        }
        Ok(())
    }

    /// The size at which the active segment is full. It is larger while syncs are slow, in order to
    /// postpone the rollover.
    fn full_segment_bytes(&self) -> u64 {
        let is_syncing = self.syncer.under_way() > 0;
        let running_sync_us =
            if is_syncing { self.pacing.since_start_us(clock::monotonic_us()) } else { 0 };
        let is_slow = self.last_sync_us.max(running_sync_us) >= SLOW_SYNC_US;
        self.directory.segment_bytes * if is_slow { SLOW_GROWTH_FACTOR } else { 1 }
    }

    fn append_record(&mut self, record: &Record<'_>) -> Result<(), Fault> {
        // The kernel does not write a page twice concurrently, so two syncs can overlap only if
        // they share no page. If a sync covers the previous record, this record therefore starts on
        // a new page.
        if self.pacing.is_slow() && self.syncer.requested_end() == Some(self.active.end()) {
            self.active.end_page();
        }
        let offset = self.active.append(record, &mut self.compressor)?;
        let added = self.contents.add(self.active.header().number, offset, record);
        added.map_err(|why| self.active.damaged(offset, &why))
    }

    /// Extends a new segment with zeros, because a sync of a small write is much faster if the
    /// file's blocks are already allocated. This is skipped after a large write: many clients then
    /// share a sync, and the zeros would cost more than they save.
    fn preallocate_after(&mut self, write: &LogWrite) {
        let step_bytes = self.directory.segment_bytes / PREALLOCATION_STEPS;
        let write_bytes: u64 = write.entries.iter().map(LogEntry::bytes).sum();
        if write_bytes < step_bytes / SMALL_WRITES_PER_STEP {
            self.active.preallocate(step_bytes, self.directory.segment_bytes);
        }
    }

    /// Returns how many of the oldest segments can be removed if the entries up to `index` are no
    /// longer needed.
    ///
    /// It looks for the newest segment that can become the first one. The base of that segment (the
    /// entry before its first entry) must be at most `index`. In addition, no record from that
    /// segment on may replace an entry at or before the base.
    fn count_removable(&self, index: u64) -> usize {
        let mut lowest_entry = u64::MAX;
        let newest_first = [&self.active].into_iter().chain(self.full.iter().rev());
        for (newer_count, segment) in newest_first.enumerate() {
            lowest_entry = lowest_entry.min(segment.lowest_entry());
            let base = segment.header().base.index;
            if base <= index && base < lowest_entry {
                return self.full.len() - newer_count;
            }
        }
        0
    }

    /// Removes the oldest `count` segments in the background. A crash meanwhile leaves a log that
    /// still has some of them.
    fn remove_oldest(&mut self, count: usize) -> Result<(), Fault> {
        self.retirer.retire(self.full.drain(..count).collect())
    }

    fn deferred_entries(&self) -> &[LogEntry] {
        match &self.rollover {
            Some(Rollover { deferred: Some(write), .. }) => &write.entries,
            _ => &[],
        }
    }

    /// Reads entries of the range `low..high`, but stops at the next point of the sparse index. The
    /// result is at least one entry, and about 64 KiB or one large entry.
    fn read_to_next_point(&self, low: u64, high: u64) -> Result<Vec<LogEntry>, Fault> {
        // Deferred entries are only in memory, and replace those on disk from their first index on.
        let deferred = self.deferred_entries();
        let first_deferred = deferred.first().map_or(u64::MAX, |entry| entry.index);
        let missing =
            || damaged(format!("{}: entry {low} of the raft log is missing", self.location()));
        if low >= first_deferred {
            let entry = deferred.get((low - first_deferred) as usize).ok_or_else(missing)?;
            return Ok(vec![entry.clone()]);
        }
        let (point, next_point_index) = self.contents.index.find(low).ok_or_else(missing)?;
        let mut segments = self.full.iter().chain([&self.active]);
        let segment = segments.find(|it| it.header().number == point.segment);
        let segment = segment.ok_or_else(missing)?;
        let wanted = low..next_point_index.min(high).min(first_deferred);
        let mut reader = segment.reader(point.offset)?;
        let mut entries = Vec::new();
        while low + (entries.len() as u64) < wanted.end {
            let Some(found) = segment.read_next(&mut reader)? else {
                return Err(segment.damaged(reader.offset(), "a record is damaged"));
            };
            let in_record = found.record.entries.into_owned();
            entries.extend(in_record.into_iter().filter(|entry| wanted.contains(&entry.index)));
        }
        Ok(entries)
    }
}

impl LogStore for FileLog {
    fn load(&mut self) -> Result<LogStart, Fault> {
        let Contents { hard_state, terms, .. } = &self.contents;
        Ok(LogStart { hard_state: *hard_state, terms: terms.clone() })
    }

    /// Appends records until the active segment is full, and defers the rest.
    fn append(&mut self, write: &LogWrite) -> Result<(), Fault> {
        self.ballast.before_write();
        let hard_state = write.hard_state;
        let mut left = write.entries.as_slice();
        loop {
            if self.rollover.is_none() && self.active.plain_end() >= self.full_segment_bytes() {
                self.begin_rollover(self.active.header().is_compressed)?;
            }
            if let Some(rollover) = &mut self.rollover {
                rollover.defer(LogWrite { entries: left.to_vec(), hard_state });
                return Ok(());
            }
            let (entries, later) = left.split_at(count_for_record(left));
            // Only a rollover writes the last record of a segment.
            self.append_record(&Record { is_last: false, hard_state, entries: entries.into() })?;
            if later.is_empty() {
                break;
            }
            left = later;
        }
        self.preallocate_after(write);
        Ok(())
    }

    fn is_congested(&self) -> bool {
        self.rollover.as_ref().is_some_and(|rollover| rollover.deferred_bytes >= DEFERRED_BYTES_MAX)
    }

    fn start_sync(&mut self) -> Result<(), Fault> {
        if self.pacing.is_slow() {
            sharing::note_slow_sync();
        }
        self.pacing.record_start(clock::monotonic_us());
        self.syncer.request(self.active.end())
    }

    fn syncs_under_way(&mut self) -> Result<usize, Fault> {
        self.collect_syncs(Duration::ZERO)?;
        // A rollover's own syncs are not counted, because the caller has not started them.
        Ok(if self.is_syncing_for_rollover() { 0 } else { self.syncer.under_way() })
    }

    fn sync_delay(&self) -> Option<Duration> {
        // During a rollover, new writes stay in memory, so there is nothing to sync.
        if self.rollover.is_some() {
            return None;
        }
        self.pacing.delay(self.syncer.under_way(), clock::monotonic_us())
    }

    fn is_slow(&self) -> bool {
        self.pacing.is_slow()
    }

    fn sync(&mut self) -> Result<(), Fault> {
        self.collect_syncs(Duration::MAX)?;
        // More may have been appended since the newest background sync began.
        if !self.active.is_durable() {
            let done = syncer::sync(&*self.active.file()?, self.active.end());
            self.record_sync(done)?;
        }
        Ok(())
    }

    fn location(&self) -> String {
        self.directory.path().display().to_string()
    }

    fn bytes(&self) -> u64 {
        self.full.iter().map(Segment::plain_end).sum::<u64>() + self.active.plain_end()
    }

    fn last_sync_us(&self) -> u64 {
        self.last_sync_us
    }

    fn rollover_stages(&self) -> u64 {
        self.rollover_stages
    }

    fn read(&self, low: u64, high: u64, bytes_max: u64) -> Result<Vec<LogEntry>, Fault> {
        let mut read = Vec::new();
        let mut bytes = 0;
        while low + (read.len() as u64) < high {
            for entry in self.read_to_next_point(low + read.len() as u64, high)? {
                bytes += entry.bytes();
                if bytes > bytes_max && !read.is_empty() {
                    return Ok(read);
                }
                read.push(entry);
            }
        }
        Ok(read)
    }

    fn truncate(&mut self, index: u64) -> Result<u64, Fault> {
        self.remove_oldest(self.count_removable(index))?;
        let first = self.full.front().unwrap_or(&self.active).header();
        self.contents.index.truncate(first.number);
        self.contents.terms.remove_up_to(first.base.index);
        Ok(self.contents.terms.base().index)
    }
}

/// Returns [`SEGMENT_BYTES`], unless a test has lowered that limit.
fn usual_segment_bytes() -> u64 {
    Limit::SegmentBytes.or(SEGMENT_BYTES) as u64
}

/// The header of a segment that continues the log, without compression.
fn continuing_header(number: u64, base: LogPosition, hard_state: HardState) -> Header {
    Header { number, salt: rand::random(), base, hard_state, resets: false, is_compressed: false }
}

/// The number of entries that the next record takes.
fn count_for_record(entries: &[LogEntry]) -> usize {
    let mut bytes = 0;
    for (at, entry) in entries.iter().enumerate() {
        bytes += entry.bytes();
        if bytes >= RECORD_BYTES {
            return at + 1;
        }
    }
    entries.len()
}

#[cfg(test)]
#[path = "file_log_tests.rs"]
mod tests;

#[cfg(test)]
#[path = "crash_tests.rs"]
mod crash_tests;
