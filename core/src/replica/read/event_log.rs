//! Reads rows of the event log, and makes events of them again.

use std::ops::ControlFlow;

use bytes::Bytes;
use metastore_domain::effects::Event;
use metastore_domain::watch::Spec;
use metastore_domain::{Fault, Revision, Version};

use crate::store::Rows;
use crate::store::codec::EventRow;

/// Skipping an event that no watcher wants takes about as long as reading 256 bytes.
const UNWANTED_WEIGHT: usize = 256;

/// How much is read for lagging watchers at once.
#[derive(Debug, Clone, Copy)]
pub struct Pass {
    /// The approximate number of events: a revision is never divided.
    pub events: usize,
    /// The approximate size of the events, in bytes.
    pub bytes: usize,
    /// The same if many streams lag. A live watcher that needs more bytes of previous values for
    /// one revision lags.
    pub bytes_max: usize,
    /// A revision that takes more bytes than this is read in slices
    /// ([`LongEvents`](crate::replica::LongEvents)).
    pub revision_bytes: usize,
}

/// What is needed of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wanted {
    No,
    Yes,
    WithPrevious,
}

impl Wanted {
    /// Whether any of these watches wants an event, and its previous version too. The caller has
    /// checked that the key is in their ranges.
    pub fn by<'s>(specs: impl IntoIterator<Item = &'s Spec>, is_delete: bool) -> Self {
        let mut wanted = Self::No;
        for spec in specs.into_iter().filter(|spec| spec.wants(is_delete)) {
            if spec.prev_kv {
                return Self::WithPrevious;
            }
            wanted = Self::Yes;
        }
        wanted
    }
}

/// A row of the event log. It does not have the version that was written.
pub(super) struct Logged {
    pub(crate) at: Revision,
    key: Bytes,
    is_delete: bool,
    /// The version that was replaced or deleted, if it is needed.
    ended: Option<Version>,
}

impl Logged {
    fn of(event: &EventRow<'_>, ended: Option<Version>) -> Self {
        let at = event.at;
        let is_delete = event.is_delete;
        Self { at, key: Bytes::copy_from_slice(event.key), is_delete, ended }
    }

    /// About the bytes that the event will take. The written version does not count: all versions
    /// that a transaction writes came in one request.
    pub(crate) fn weight(&self) -> usize {
        self.key.len() + self.ended.as_ref().map_or(0, Version::whole_len) + size_of::<Event>()
    }

    /// The event with its versions, which lack their large values. `None` if the written version is
    /// gone. There are two reasons for that: it was compacted meanwhile, which the caller checks;
    /// or it was written at the compacted revision and replaced in the same transaction, and then
    /// etcd does not have the event either.
    pub(super) fn complete(self, rows: &Rows<'_>, compacted: i64) -> Result<Option<Event>, Fault> {
        let Self { at, key, is_delete, ended } = self;
        let version = if is_delete { None } else { rows.written_at(&key, at)? };
        if version.is_none() && !is_delete {
            return Ok(None);
        }
        // As in etcd: the revision before the compacted one cannot be read.
        let mut previous = if at.main > compacted { ended } else { None };
        // An earlier write of the same transaction was never visible: the version before the
        // transaction counts.
        if previous.as_ref().is_some_and(|version| version.modified.main == at.main) {
            previous = rows.version_before(&key, Revision::new(at.main, 0))?;
        }
        Ok(Some(Event { at, key, version, previous }))
    }
}

/// The needed events of whole revisions, and the revision up to which nothing is missing.
pub(super) fn whole_revisions(
    rows: &Rows<'_>,
    from: i64,
    until: i64,
    pass: &Pass,
    wanted: &mut dyn FnMut(&EventRow<'_>) -> Wanted,
) -> Result<(Vec<Logged>, i64), Fault> {
    let mut found = Vec::new();
    let mut found_bytes = 0;
    let mut seen = 0;
    let mut reached = until;
    // The revision that is being read, and its bytes so far.
    let mut current = from;
    let mut bytes = 0;
    visit_logged(rows, Revision::start_of(from), wanted, &mut |at, event| {
        if at.main > until {
            return ControlFlow::Break(());
        }
        if at.main > current {
            if seen >= pass.events || found_bytes >= pass.bytes {
                reached = current;
                return ControlFlow::Break(());
            }
            current = at.main;
            bytes = 0;
        }
        seen += 1;
        bytes += event.as_ref().map_or(UNWANTED_WEIGHT, Logged::weight);
        if bytes > pass.revision_bytes {
            reached = current - 1;
            return ControlFlow::Break(());
        }
        if let Some(event) = event {
            found_bytes += event.weight();
            found.push(event);
        }
        ControlFlow::Continue(())
    })?;
    found.retain(|event| event.at.main <= reached);
    Ok((found, reached))
}

/// Visits the event log from a position on. `None` stands for an event that is not needed.
pub(super) fn visit_logged(
    rows: &Rows<'_>,
    from: Revision,
    wanted: &mut dyn FnMut(&EventRow<'_>) -> Wanted,
    visit: &mut dyn FnMut(Revision, Option<Logged>) -> ControlFlow<()>,
) -> Result<(), Fault> {
    let mut damage = None;
    rows.events(from, &mut |event| {
        let logged = match wanted(&event) {
            Wanted::No => Ok(None),
            Wanted::Yes => Ok(Some(Logged::of(&event, None))),
            Wanted::WithPrevious => event.ended().map(|ended| Some(Logged::of(&event, ended))),
        };
        match logged {
            Ok(logged) => visit(event.at, logged),
            Err(fault) => {
                damage = Some(fault);
                ControlFlow::Break(())
            }
        }
    })?;
    damage.map_or(Ok(()), Err)
}
