//! A watch gets every event of its range once and in order, whatever happens to its stream, and the
//! revision in the headers of a stream never falls.

use metastore_domain::KeyRange;
use metastore_domain::watch::Spec;
use metastore_messages::{etcdserverpb as pb, mvccpb};
use mvccpb::event::EventType;

use super::finding::{Verdict, require, same};
use crate::model::Model;

/// A watch of all keys, with their previous versions.
pub fn everything() -> Spec {
    Spec { range: KeyRange::all(), skip_puts: false, skip_deletes: false, prev_kv: true }
}

/// A watch as its client sees it: after a crash the client creates it again, from the next revision
/// on.
#[derive(Debug, Clone)]
pub struct Stream {
    pub spec: Spec,
    /// The client has everything before this revision.
    pub next: i64,
    /// The client is known to lack no event before this revision.
    complete: i64,
}

impl Stream {
    pub fn new(spec: Spec, next: i64) -> Self {
        Self { spec, next, complete: next }
    }

    /// `events` arrived, and with them everything up to `revision`.
    pub fn deliver(&mut self, events: &[mvccpb::Event], revision: i64, model: &Model) -> Verdict {
        let wanted = wanted(model, &self.spec, (self.next, revision), events);
        same(
            format_args!("events of revisions {} to {revision} for {:?}", self.next, self.spec),
            &events,
            &wanted.as_slice(),
        )?;
        self.next = revision + 1;
        self.complete = self.complete.max(self.next);
        Ok(())
    }

    /// The member says that the stream lacks nothing up to `revision`.
    pub fn check_complete(&mut self, revision: i64, model: &Model) -> Verdict {
        if self.complete <= revision {
            let missing = wanted(model, &self.spec, (self.next, revision), &[]);
            same(
                format_args!("events that never came for {:?}", self.spec),
                &missing,
                &Vec::new(),
            )?;
            self.complete = revision + 1;
        }
        Ok(())
    }

    /// The member says that what comes next is compacted. The client goes on from there.
    pub fn compacted(&mut self, compacted: i64, model: &Model) -> Verdict {
        same("the compacted revision that a watch is told", &compacted, &model.compacted)?;
        let next = self.next;
        require(next < compacted, || format!("{next} is not compacted, {compacted} is"))?;
        self.next = compacted;
        self.complete = compacted;
        Ok(())
    }
}

/// The headers of one gRPC stream, whichever of its watches they belong to.
#[derive(Debug, Default)]
pub struct Headers {
    highest: i64,
}

impl Headers {
    /// Checks the next response. As in etcd, the notice of a compaction has no revision.
    pub fn check(&mut self, response: &pb::WatchResponse) -> Verdict {
        let revision = response.header.map_or(0, |header| header.revision);
        if response.compact_revision != 0 {
            return same("the revision in the notice of a compaction", &revision, &0);
        }
        let before = std::mem::replace(&mut self.highest, revision);
        require(before <= revision, || {
            format!("the header of a watch stream falls from {before} to {revision}")
        })?;
        let kvs = response.events.iter().filter_map(|event| event.kv.as_ref());
        let newest = kvs.map(|kv| kv.mod_revision).max().unwrap_or(0);
        require(newest <= revision, || format!("an event of {newest} has the header {revision}"))
    }
}

/// What a watch must have got instead of `got`. At the compacted revision, as in etcd, two things
/// may be there or not: a previous version, and a put that the same transaction undid.
pub fn wanted(
    model: &Model,
    spec: &Spec,
    (from, until): (i64, i64),
    got: &[mvccpb::Event],
) -> Vec<mvccpb::Event> {
    let mut wanted = model.watch(spec, from, until);
    let is_there = |event: &mvccpb::Event| got.iter().any(|it| it.kv == event.kv);
    wanted.retain(|event| !may_be_gone(event, model) || is_there(event));
    for (wanted, got) in wanted.iter_mut().zip(got) {
        let at = wanted.kv.as_ref().map_or(0, |kv| kv.mod_revision);
        if got.prev_kv.is_none() && at <= model.compacted {
            wanted.prev_kv = None;
        }
    }
    wanted
}

fn may_be_gone(event: &mvccpb::Event, model: &Model) -> bool {
    let is_put = event.r#type() == EventType::Put;
    event.kv.as_ref().is_some_and(|kv| {
        let at = kv.mod_revision;
        is_put && at <= model.compacted && model.at(at).get(&kv.key) != Some(kv)
    })
}
