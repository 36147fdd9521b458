//! Which entries leave the log when the store has flushed their changes.

use metastore_domain::Fault;
use metastore_domain::cluster::membership::Roles;
use metastore_messages::failpoints::Failpoint;

use super::replica::Replica;
use super::stored_log;
use crate::replica::status::Operation;
use crate::replica::status::reservations::Level;

impl Replica {
    /// Truncates the log after a flush. If that has the changes of a job that is still out, the end
    /// of the job does it.
    pub(super) fn truncate_log(&mut self) -> Result<(), Fault> {
        let applied = self.applied.index;
        let Some(index) = self.flushed.take_if(|index| *index <= applied) else { return Ok(()) };
        Failpoint::BeforeTruncation.reach();
        self.status.enter(Operation::LogTruncate);
        let not_needed = self.not_needed(index);
        debug_assert!(not_needed <= index, "I4: the log is truncated beyond the store's flush");
        stored_log::truncate(
            &mut self.driver,
            not_needed,
            &self.config,
            &self.status,
            self.now_ms,
        )?;
        self.status.leave();
        Ok(())
    }

    /// Entries up to `index` are durable in the store. Returns the index up to which no member
    /// needs them any more. A member that was down gets the entries that it lacks from the log of
    /// the leader, and any member may lead next.
    fn not_needed(&self, index: u64) -> u64 {
        // Two voters are a quorum only together, so each keeps every entry that the other one may
        // lack.
        let Roles { voters, learners } = self.membership.roles();
        let is_pair = voters.len() == 2 && learners.is_empty();
        let is_too_long = self.driver.log_bytes() > self.config.log_bytes_max && !is_pair;
        if self.driver.is_alone() {
            return index;
        }
        // All members have the entries up to this index.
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
