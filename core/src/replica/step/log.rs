//! Which entries leave the log when the store has flushed their changes, and how the entries that
//! stay for backups are read.

use metastore_domain::Fault;
use metastore_messages::failpoints::Failpoint;

use super::replica::Replica;
use crate::raft::Driver;
use crate::replica::config::ReplicaConfig;
use crate::replica::read::log_reads::LogBatch;
use crate::replica::status::reservations::Level;
use crate::replica::status::{MemberStatus, Operation};

/// The bounds of a batch. It costs the consensus thread as much as one message to a follower.
const ENTRIES_MAX: u64 = 4096;
const BYTES_MAX: u64 = 1 << 20;

/// Truncates the log up to `index`. Entries that backups need stay, unless the log is too long with
/// them or the disk is low on space. Those after a backup that is under way stay while space is
/// ample.
pub(super) fn truncate(
    driver: &mut Driver,
    index: u64,
    (config, status): (&ReplicaConfig, &MemberStatus),
    now_ms: i64,
) -> Result<(), Fault> {
    let keep = config.snapshot_catchup_entries;
    if status.stored_log.is_enabled(now_ms) && status.space.level() != Level::Low {
        let is_ample = status.space.level() == Level::Ample;
        let may_be_long = [false, is_ample && status.stored_log.follows_backup(now_ms)];
        for (not_needed, may_be_long) in status.stored_log.not_needed().into_iter().zip(may_be_long)
        {
            driver.truncate(index.min(not_needed), keep)?;
            if index <= not_needed || may_be_long || driver.log_bytes() <= config.log_bytes_max {
                status.stored_log.set_holding(index > not_needed);
                return Ok(());
            }
        }
    }
    status.stored_log.set_holding(false);
    driver.truncate(index, keep)
}

/// Reads entries from `from_index` on. The store is at `applied_index` and `revision`.
pub(super) fn read(
    driver: &mut Driver,
    from_index: u64,
    (applied_index, revision): (u64, i64),
) -> Result<LogBatch, Fault> {
    let first_index = driver.first_index();
    let (previous_term, entries) = if (first_index..=applied_index).contains(&from_index) {
        driver.read(from_index..(applied_index + 1).min(from_index + ENTRIES_MAX), BYTES_MAX)?
    } else {
        (0, Vec::new())
    };
    Ok(LogBatch { entries, previous_term, first_index, applied_index, revision })
}

impl Replica {
    /// Truncates the log after a flush. If that has the changes of a job that is still out, the end
    /// of the job does it.
    pub(super) fn truncate_log(&mut self) -> Result<(), Fault> {
        let applied = self.applied.index;
        let Some(index) = self.flushed.take_if(|index| *index <= applied) else { return Ok(()) };
        Failpoint::BeforeTruncation.reach();
        self.status.enter(Operation::LogTruncate);
        let not_needed = self.not_needed(index);
        let member = (&self.config, &*self.status);
        debug_assert!(not_needed <= index, "I4: the log is truncated beyond the store's flush");
        truncate(&mut self.driver, not_needed, member, self.now_ms)?;
        self.status.leave();
        Ok(())
    }

    /// Entries up to `index` are durable in the store. Returns the index up to which no member
    /// needs them any more. A member that was down gets the entries that it lacks from the log of
    /// the leader, and any member may lead next.
    fn not_needed(&self, index: u64) -> u64 {
        // Two voters are a quorum only together, so each keeps every entry that the other one may
        // lack.
        let (voters, learners) = self.membership.roles();
        let is_pair = voters.len() == 2 && learners.is_empty();
        let is_too_long = self.driver.log_bytes() > self.config.log_bytes_max && !is_pair;
        if self.driver.is_alone() {
            return index;
        }
        let everywhere = self.keep_from.map_or(0, |first| index.min(first.saturating_sub(1)));
        if !is_too_long {
            return everywhere;
        }
        if self.status.space.level() != Level::Ample {
            return index;
        }
        self.status.sent_snapshots.not_needed(index, self.now_ms).max(everywhere)
    }
}
