//! Reads what watchers need next, only to bring it into the page cache. Errors are left to the read
//! that needs the rows.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use metastore_domain::watch::StreamId;
use metastore_domain::{Revision, Version};

use super::event_log::{Pass, Wanted};
use super::reader::Reader;
use crate::replica::outputs::Hold;

/// What one pass for lagging watchers reads.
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
    /// The first events of the pass, as many as it may read.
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

    /// Reads the events of the pass that are in `wanted`.
    pub fn load_events(&self, plan: &PassPlan, wanted: &BTreeMap<Revision, Wanted>) {
        drop(self.events(plan.from, plan.until, &plan.pass, plan.hold.as_ref(), &mut |event| {
            wanted.get(&event.at).copied().unwrap_or(Wanted::No)
        }));
    }

    /// Reads the values that these versions lack.
    pub fn load_values(&self, versions: &[Version]) {
        self.store.newest().load_values(versions);
    }
}
