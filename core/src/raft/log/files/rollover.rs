//! A rollover switches the raft log from a full segment (log file) to the next one. It takes three
//! syncs. They run in the background, because on a slow disk the consensus thread would otherwise
//! miss its heartbeats.
//!
//! The order of the steps gives two guarantees. The old segment is marked as full only after the
//! next segment exists, so recovery can detect a missing segment. The next segment is used only
//! after the old segment is durable, so only the newest segment can end in a torn record.

use std::borrow::Cow;
use std::time::Duration;

use metastore_domain::Fault;
use metastore_messages::failpoints::Failpoint;

use super::compression::Compressor;
use super::directory::LogDirectory;
use super::record::{Header, Record};
use super::segment::Segment;
use super::syncer::Syncer;
use crate::disk::faults::io_fault;
use crate::raft::log::interface::{LogEntry, LogWrite};

/// The sync for which a rollover waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// The syncs of records that were started before the rollover. `FileLog` collects their
    /// results.
    Records,
    /// The sync of the next segment's header. The file still has the name of a spare file.
    Header,
    /// The sync of the directory, after the next segment was given its final name.
    Name,
    /// The sync of the old segment, after the record that marks it as full was appended.
    Mark,
    Done,
}

#[derive(Debug)]
pub(super) struct Rollover {
    pub(super) stage: Stage,
    pub(super) next: Segment,
    /// The writes that arrived during the rollover, merged into one. They are only in memory.
    pub(super) deferred: Option<LogWrite>,
    pub(super) deferred_bytes: u64,
    /// How long the sync of [`Stage::Mark`] took.
    pub(super) last_sync_us: u64,
}

impl Rollover {
    pub(super) fn begin(directory: &LogDirectory, header: Header) -> Result<Self, Fault> {
        let next = directory.prepare(header)?;
        Ok(Self { stage: Stage::Records, next, deferred: None, deferred_bytes: 0, last_sync_us: 0 })
    }

    /// Merges `write` into the deferred write. As in the log, its entries replace all entries from
    /// the same index on.
    pub(super) fn defer(&mut self, write: LogWrite) {
        let deferred = self.deferred.get_or_insert_default();
        if let Some(first) = write.entries.first() {
            let kept = deferred.entries.partition_point(|entry| entry.index < first.index);
            deferred.entries.truncate(kept);
        }
        self.deferred_bytes += write.entries.iter().map(LogEntry::bytes).sum::<u64>();
        deferred.entries.extend(write.entries);
        deferred.hard_state = write.hard_state;
    }

    /// Enters the next stage if the sync of the current stage ends within `timeout`. Returns
    /// whether the stage has changed.
    pub(super) fn advance(
        &mut self,
        directory: &LogDirectory,
        old_segment: &mut Segment,
        syncer: &mut Syncer,
        timeout: Duration,
    ) -> Result<bool, Fault> {
        // In the first stage, the results belong to `FileLog`, and must not be taken here.
        let synced = if self.stage == Stage::Records { None } else { syncer.take(timeout)? };
        self.stage = match (self.stage, synced) {
            (Stage::Records, _) if syncer.under_way() == 0 => {
                syncer.request_other_file(self.next.file()?)?;
                Stage::Header
            }
            (Stage::Header, Some(synced)) => {
                synced.result.map_err(|error| io_fault(self.next.path(), "write", &error))?;
                directory.install(&mut self.next)?;
                syncer.request_other_file(directory.file()?.into())?;
                Stage::Name
            }
            (Stage::Name, Some(synced)) => {
                synced.result.map_err(|error| io_fault(directory.path(), "sync", &error))?;
                Failpoint::BetweenSegments.reach();
                let hard_state = self.next.header().hard_state;
                let last = Record { is_last: true, hard_state, entries: Cow::default() };
                old_segment.append(&last, &mut Compressor::default())?;
                syncer.request(old_segment.end())?;
                Stage::Mark
            }
            (Stage::Mark, Some(synced)) => {
                self.last_sync_us = synced.took_us;
                old_segment.record_sync(synced)?;
                Stage::Done
            }
            _ => return Ok(false),
        };
        Ok(true)
    }
}
