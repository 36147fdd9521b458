//! The syncs of the log: when one starts, and what is durable when it has ended.

use std::time::Duration;

use metastore_domain::Fault;
use metastore_messages::failpoints::Failpoint;

use super::driver::Driver;
use super::log::interface::SYNCS_MAX;

impl Driver {
    /// Starts to sync in the background what no sync covers yet, if the log takes another sync now.
    pub fn start_sync(&mut self) -> Result<(), Fault> {
        if self.unsynced.needs_sync() && self.sync_delay() == Some(Duration::ZERO) {
            self.unsynced.cover_all();
            self.node.mut_store().store.start_sync()?;
        }
        Ok(())
    }

    /// The time until the log takes another sync. `None`: not before one has ended.
    pub fn sync_delay(&self) -> Option<Duration> {
        self.node.store().store.sync_delay()
    }

    /// Whether something was appended that is not known to be durable.
    pub fn is_syncing(&self) -> bool {
        !self.unsynced.is_empty()
    }

    /// The term of the newest durable entry. No later entry has been acknowledged.
    pub fn synced_term(&self) -> u64 {
        self.node.raft.raft_log.term(self.durable()).unwrap_or_default()
    }

    /// Whether [`Self::sync_commit`] needs another iteration.
    pub fn owes_commit(&self) -> bool {
        self.unsynced.owes_commit()
    }

    /// See [`LogStore::rollover_stages`](super::LogStore::rollover_stages).
    pub fn rollover_stages(&self) -> u64 {
        self.node.store().store.rollover_stages()
    }

    /// Whether something was appended that no sync covers.
    pub fn needs_sync(&self) -> bool {
        self.unsynced.needs_sync()
    }

    /// Whether a blocking sync would return soon, as far as the last syncs tell.
    pub fn syncs_quickly(&self) -> bool {
        self.unsynced.under_way() == 0 && !self.node.store().store.is_slow()
    }

    /// The second half of an iteration: takes the results of syncs. `None`: nothing has become
    /// durable. Otherwise the microseconds that the newest sync took; the next iteration returns
    /// what is committed by it.
    ///
    /// With `wait` it returns when all is durable. Then it calls `syncing(true)` before the sync
    /// and `syncing(false)` after it, so that the caller can publish what the thread waits for.
    pub fn finish(
        &mut self,
        wait: bool,
        syncing: &mut dyn FnMut(bool),
    ) -> Result<Option<u64>, Fault> {
        if self.unsynced.is_empty() {
            return Ok(None);
        }
        let store = &mut self.node.mut_store().store;
        let under_way = if wait {
            self.unsynced.cover_all();
            syncing(true);
            store.sync()?;
            syncing(false);
            0
        } else {
            store.syncs_under_way()?
        };
        debug_assert!(under_way <= SYNCS_MAX, "I7: too many syncs are under way");
        let took_us = store.last_sync_us();
        let Some(number) = self.unsynced.synced(under_way) else { return Ok(None) };
        Failpoint::AfterSync.reach();
        self.node.on_persist_ready(number);
        Ok(Some(took_us))
    }
}
