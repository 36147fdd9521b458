//! Reads the rows for the next group of committed entries on another thread, while the current
//! group is applied. The task that applies one group is called a *job*.
//!
//! The running job may change some of the prefetched rows. Its events name the changed keys, and
//! the next job reads the rows of those keys again.

use std::sync::Arc;

use metastore_domain::Fault;

use super::backlog::{Backlog, GROUP_MAX};
use super::groups::plan_prefetch;
use crate::replica::outputs::EventBatch;
use crate::store::{Prefetched, Store};

/// A task that reads the rows of a group. It may run at any time, or never, because the group's job
/// reads any row that is still missing.
#[derive(Debug)]
pub struct Prefetch {
    store: Store,
    rows: Arc<Prefetched>,
}

impl Prefetch {
    pub fn run(self) {
        // The rows are read in parts, and a part that the job has begun to read is skipped.
        // An error can be ignored: the job repeats the failed read, and reports the fault.
        drop(self.rows.read_unclaimed_parts(self.store.engine().newest()));
    }
}

/// The group at the front of the backlog, with rows that are read early.
#[derive(Debug)]
pub(crate) struct NextGroup {
    /// The number of entries in the group.
    pub(crate) entries: usize,
    rows: Arc<Prefetched>,
    /// The changes of the job that was running when this group was formed.
    changes: Option<Arc<EventBatch>>,
}

impl NextGroup {
    /// Forms the next group without removing its entries from the backlog.
    pub(crate) fn peek(backlog: &mut Backlog) -> Result<Self, Fault> {
        let group = backlog.next_group(GROUP_MAX)?;
        let entries = group.len();
        let rows = Arc::new(plan_prefetch(&group));
        backlog.put_back(group.into_iter());
        Ok(Self { entries, rows, changes: None })
    }

    pub(crate) fn prefetch(&self, store: &Store) -> Prefetch {
        Prefetch { store: store.clone(), rows: Arc::clone(&self.rows) }
    }

    /// Records the changes of the job that has just finished. Returns `None` if the changes were
    /// too large to keep in memory (spilled), because it is then unknown which rows are stale.
    pub(crate) fn with_changes(self, changes: &Arc<EventBatch>) -> Option<Self> {
        if changes.is_spilled {
            return None;
        }
        Some(Self { changes: Some(Arc::clone(changes)), ..self })
    }

    /// Returns the prefetched rows, except those that the previous job has changed.
    pub(crate) fn into_rows(self) -> Arc<Prefetched> {
        if let Some(changes) = &self.changes {
            for event in &changes.events {
                self.rows.forget(&event.key);
            }
        }
        self.rows
    }
}
