//! Reads the rows of the next group on another thread, while the group before it is applied.
//!
//! The job that is out may change some of these rows. Its events name their keys, and the next job
//! reads those again.

use std::sync::Arc;

use metastore_domain::Fault;

use super::groups::{Backlog, GROUP_MAX, rows_of};
use crate::replica::outputs::EventBatch;
use crate::store::{Prefetched, Store};

/// The read of a group's rows. It may run at any time, or never: the job reads what is missing.
#[derive(Debug)]
pub struct Prefetch {
    store: Store,
    rows: Arc<Prefetched>,
}

impl Prefetch {
    pub fn run(self) {
        // The job reads a part that has failed again, and reports the fault.
        drop(self.rows.help(self.store.engine().newest()));
    }
}

/// The group at the front of the backlog, with rows that are read early.
#[derive(Debug)]
pub(crate) struct NextGroup {
    pub(crate) entries: usize,
    rows: Arc<Prefetched>,
    /// The changes of the job that was out when it was formed.
    changes: Option<Arc<EventBatch>>,
}

impl NextGroup {
    /// The entries stay in the backlog.
    pub(crate) fn of(backlog: &mut Backlog) -> Result<Self, Fault> {
        let group = backlog.next_group(GROUP_MAX)?;
        let entries = group.len();
        let rows = Arc::new(rows_of(&group));
        backlog.put_back(group.into_iter());
        Ok(Self { entries, rows, changes: None })
    }

    pub(crate) fn prefetch(&self, store: &Store) -> Prefetch {
        Prefetch { store: store.clone(), rows: Arc::clone(&self.rows) }
    }

    /// The same after a job with these changes. `None`: their keys are not known.
    pub(crate) fn after(self, changes: &Arc<EventBatch>) -> Option<Self> {
        if changes.is_spilled {
            return None;
        }
        Some(Self { changes: Some(Arc::clone(changes)), ..self })
    }

    /// The rows, without those that have changed.
    pub(crate) fn into_rows(self) -> Arc<Prefetched> {
        if let Some(changes) = &self.changes {
            for event in &changes.events {
                self.rows.forget(&event.key);
            }
        }
        self.rows
    }
}
