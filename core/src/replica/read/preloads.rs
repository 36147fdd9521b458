//! A *preload* reads the rows that watchers need next and discards the result. It runs on a pool
//! thread, so that the serving thread later finds these rows in the page cache. Errors are ignored
//! here, because the real read will meet and report them.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use metastore_domain::watch::StreamId;
use metastore_domain::{Revision, Version};

use super::event_log::{Pass, Wanted};
use super::reader::Reader;
use crate::replica::outputs::Hold;

/// The parameters of one *pass*, which is one read of the event log for lagging watchers.
#[derive(Debug)]
pub struct PassPlan {
    /// The streams that take part, sorted.
    pub(super) streams: Vec<StreamId>,
    pub(super) from: i64,
    pub(super) until: i64,
    pub(super) pass: Pass,
    pub(super) hold: Option<Hold>,
}

/// An event without its versions.
#[derive(Debug)]
pub struct EventKey {
    pub(super) at: Revision,
    pub(super) key: Bytes,
    pub(super) is_delete: bool,
}

impl Reader {
    /// Lists the events that the pass will read, up to its limits. Returns `None` if the read
    /// fails.
    pub fn keys_of(&self, plan: &PassPlan) -> Option<Vec<EventKey>> {
        let mut keys = Vec::new();
        let mut bytes = 0;
        let read = self.store.newest().events(Revision::start_of(plan.from), &mut |event| {
            let is_full = keys.len() >= plan.pass.events || bytes >= plan.pass.bytes;
            if is_full || event.at.main > plan.until {
                return ControlFlow::Break(());
            }
            bytes += event.key.len();
            let key = Bytes::copy_from_slice(event.key);
            keys.push(EventKey { at: event.at, key, is_delete: event.is_delete });
            ControlFlow::Continue(())
        });
        read.is_ok().then_some(keys)
    }

    /// Preloads the events of the pass that are listed in `wanted`.
    pub fn load_events(&self, plan: &PassPlan, wanted: &BTreeMap<Revision, Wanted>) {
        drop(self.events(plan.from, plan.until, &plan.pass, plan.hold.as_ref(), &mut |event| {
            wanted.get(&event.at).copied().unwrap_or(Wanted::No)
        }));
    }

    /// Preloads the large values that are stored apart from these versions.
    pub fn load_values(&self, versions: &[Version]) {
        self.store.newest().load_values(versions);
    }
}
