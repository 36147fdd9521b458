//! The part of [`Driver`] that starts syncs of the log, and tells the raft library what has become
//! durable. An *iteration* is the handling of one `Ready` of the library.

use std::time::Duration;

use metastore_domain::Fault;
use metastore_messages::failpoints::Failpoint;

use super::driver::Driver;
use super::log::interface::SYNCS_MAX;

impl Driver {
    /// Starts a background sync, if some appended data is not covered by a sync yet and the log
    /// allows another sync now.
    pub fn start_sync(&mut self) -> Result<(), Fault> {
        if self.unsynced.needs_sync() && self.sync_delay() == Some(Duration::ZERO) {
            self.unsynced.record_started_sync();
            self.node.mut_store().store.start_sync()?;
        }
        Ok(())
    }

    /// Returns the time until the log allows another sync, or `None` if a running sync must end
    /// first.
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

    /// Whether the commit index that [`Self::sync_commit`] has requested still has to be appended,
    /// which requires another iteration.
    pub fn must_append_commit_index(&self) -> bool {
        self.unsynced.must_append_commit_index()
    }

    /// The number of completed steps in switching to a new log file. See
    /// [`LogStore::rollover_stages`](super::LogStore::rollover_stages).
    pub fn rollover_stages(&self) -> u64 {
        self.node.store().store.rollover_stages()
    }

    /// Whether something was appended that no sync covers.
    pub fn needs_sync(&self) -> bool {
        self.unsynced.needs_sync()
    }

    /// Whether a blocking sync would return soon, as far as the last syncs tell.
    pub fn syncs_quickly(&self) -> bool {
        self.unsynced.running_sync_count() == 0 && !self.node.store().store.is_slow()
    }

    /// The second half of an iteration: collects the results of syncs. Returns the duration of the
    /// newest sync in microseconds, or `None` if nothing has become durable. The next iteration
    /// returns the entries that are committed as a result.
    ///
    /// If `wait` is set, the call blocks until everything is durable. In that case it calls
    /// `syncing(true)` before the sync and `syncing(false)` after it, so that the caller can report
    /// what the thread is waiting for.
    pub fn finish(
        &mut self,
        wait: bool,
        syncing: &mut dyn FnMut(bool),
    ) -> Result<Option<u64>, Fault> {
        if self.unsynced.is_empty() {
            return Ok(None);
        }
        let store = &mut self.node.mut_store().store;
        let running_syncs = if wait {
            self.unsynced.record_started_sync();
            syncing(true);
            store.sync()?;
            syncing(false);
            0
        } else {
            store.syncs_under_way()?
        };
        // I7 is the invariant "Bounded" in ARCHITECTURE.md.
        debug_assert!(running_syncs <= SYNCS_MAX, "I7: too many syncs are under way");
        let took_us = store.last_sync_us();
        let Some(ready_number) = self.unsynced.record_ended_syncs(running_syncs) else {
            return Ok(None);
        };
        Failpoint::AfterSync.reach();
        self.node.on_persist_ready(ready_number);
        Ok(Some(took_us))
    }
}
