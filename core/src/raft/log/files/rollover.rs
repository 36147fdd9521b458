//! The change from a full segment to the next one. It takes three syncs, which run in the
//! background: on a slow disk, the consensus thread would miss its heartbeats.
//!
//! The order matters. The full segment is marked as full only when the next one exists: then a
//! start notices when a segment is missing. The next one is used only when the full one is durable:
//! then only the newest segment can have a torn end.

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
    /// Those of earlier records. Their results belong to the log.
    Records,
    /// That of the next segment, which is still a spare file.
    Header,
    /// That of the directory, in which the next segment has got its name.
    Name,
    /// That of the full segment, with its last record.
    Mark,
    Done,
}

#[derive(Debug)]
pub(super) struct Rollover {
    pub(super) stage: Stage,
    pub(super) next: Segment,
    /// What was appended meanwhile, as one write. It is in no file yet.
    pub(super) deferred: Option<LogWrite>,
    pub(super) deferred_bytes: u64,
    /// How long the sync of [`Stage::Mark`] took.
    pub(super) mark_us: u64,
}

impl Rollover {
    pub(super) fn begin(directory: &LogDirectory, header: Header) -> Result<Self, Fault> {
        let next = directory.prepare(header)?;
        Ok(Self { stage: Stage::Records, next, deferred: None, deferred_bytes: 0, mark_us: 0 })
    }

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

    /// Enters the next stage if the sync of this one ends within `timeout`. Returns whether it has.
    pub(super) fn advance(
        &mut self,
        directory: &LogDirectory,
        full: &mut Segment,
        syncer: &mut Syncer,
        timeout: Duration,
    ) -> Result<bool, Fault> {
        let synced = if self.stage == Stage::Records { None } else { syncer.take(timeout)? };
        self.stage = match (self.stage, synced) {
            (Stage::Records, _) if syncer.under_way() == 0 => {
                syncer.request_whole(self.next.file()?)?;
                Stage::Header
            }
            (Stage::Header, Some(synced)) => {
                synced.result.map_err(|error| io_fault(self.next.path(), "write", &error))?;
                directory.name(&mut self.next)?;
                syncer.request_whole(directory.file()?.into())?;
                Stage::Name
            }
            (Stage::Name, Some(synced)) => {
                synced.result.map_err(|error| io_fault(directory.path(), "sync", &error))?;
                Failpoint::BetweenSegments.reach();
                let hard_state = self.next.header().hard_state;
                let last = Record { is_last: true, hard_state, entries: Cow::default() };
                full.append(&last, &mut Compressor::default())?;
                syncer.request(full.end())?;
                Stage::Mark
            }
            (Stage::Mark, Some(synced)) => {
                self.mark_us = synced.took_us;
                full.synced(synced)?;
                Stage::Done
            }
            _ => return Ok(false),
        };
        Ok(true)
    }
}
