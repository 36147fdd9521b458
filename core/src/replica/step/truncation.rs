//! Removes old entries from the Raft log after the store has flushed their changes to disk.

use metastore_domain::Fault;
use metastore_domain::cluster::membership::Roles;
use metastore_messages::failpoints::Failpoint;

use super::replica::Replica;
use super::stored_log;
use crate::replica::status::Operation;
use crate::replica::status::reservations::Level;

impl Replica {
    /// Truncates the log if the store has reported a flush.
    ///
    /// The flush may contain the changes of a job (a group of entries that is being applied) that
    /// has not finished yet. The truncation is then deferred until that job has finished.
    pub(super) fn truncate_log(&mut self) -> Result<(), Fault> {
        let applied = self.applied.index;
        let Some(index) = self.flushed.take_if(|index| *index <= applied) else { return Ok(()) };
        Failpoint::BeforeTruncation.reach();
        self.status.set_consensus_call(Operation::LogTruncate);
        let truncate_to = self.truncation_index(index);
        debug_assert!(truncate_to <= index, "I4: the log is truncated beyond the store's flush");
        stored_log::truncate(
            &mut self.driver,
            truncate_to,
            &self.config,
            &self.status,
            self.now_ms,
        )?;
        self.status.clear_consensus_call();
        Ok(())
    }

    /// Returns the index up to which the log may be truncated, given that the entries up to `index`
    /// are durable in the store.
    ///
    /// Every member keeps the entries that another member lacks, because any member may become the
    /// leader. If the log exceeds its size limit, those entries are removed too, and the lagging
    /// member will need a snapshot.
    fn truncation_index(&self, index: u64) -> u64 {
        // In a cluster of two voters and no learners, the size limit does not apply. The two form a
        // quorum only together, so each keeps every entry that the other may lack.
        let Roles { voters, learners } = self.membership.roles();
        let is_pair = voters.len() == 2 && learners.is_empty();
        let is_too_long = self.driver.log_bytes() > self.config.log_bytes_max && !is_pair;
        if self.driver.is_alone() {
            return index;
        }
        // All members have the entries up to this index.
        let replicated_to_all =
            self.keep_from.map_or(0, |first| index.min(first.saturating_sub(1)));
        if !is_too_long {
            return replicated_to_all;
        }
        // If disk space is short, everything that is durable in the store is removed. Otherwise the
        // log keeps the entries that the receiver of a snapshot will need next.
        if self.status.space.level() != Level::Ample {
            return index;
        }
        self.status.sent_snapshots.limit_truncation(index, self.now_ms).max(replicated_to_all)
    }
}
