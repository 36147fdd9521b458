//! Rebuilds watch events from the rows of the event log, which is the store's record of all changes
//! of keys in revision order.

use std::ops::ControlFlow;

use bytes::Bytes;
use metastore_domain::effects::Event;
use metastore_domain::watch::Spec;
use metastore_domain::{Fault, Revision, Version};

use crate::store::Rows;
use crate::store::codec::{EventRow, decode_row};

/// Skipping an event that no watcher wants takes about as long as reading 256 bytes.
const UNWANTED_WEIGHT: usize = 256;

/// The limits of one *pass*, which is one read of the event log for the watchers that lag behind.
#[derive(Debug, Clone, Copy)]
pub struct Pass {
    /// A pass ends after this many events, as soon as it has completed the current revision.
    pub events: usize,
    /// A pass ends in the same way after this many bytes of events.
    pub bytes: usize,
    /// The size up to which `bytes` is raised if many streams lag. It also limits live watchers: if
    /// the previous values that a watcher needs for one revision exceed it, the watcher is made to
    /// lag.
    pub bytes_max: usize,
    /// A revision that takes more bytes than this is read in slices
    /// ([`LongEvents`](crate::replica::LongEvents)).
    pub revision_bytes: usize,
}

/// Whether watchers need an event, and whether they also need the previous version of its key.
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

/// A row of the event log. It lacks the version that was written, which [`Self::complete`] looks
/// up.
pub(super) struct Logged {
    pub(crate) at: Revision,
    key: Bytes,
    is_delete: bool,
    /// The version that was replaced or deleted, if it is needed.
    ended: Option<Version>,
    /// For a put, the length of the replaced version with its value.
    replaced_bytes: usize,
}

impl Logged {
    fn of(event: &EventRow<'_>, ended: Option<Version>) -> Self {
        let at = event.at;
        let is_delete = event.is_delete;
        let replaced = if is_delete { None } else { decode_row(event.key, event.ended) };
        let replaced_bytes = replaced.map_or(0, |row| row.whole_len());
        Self { at, key: Bytes::copy_from_slice(event.key), is_delete, ended, replaced_bytes }
    }

    /// Estimates the size of the event in bytes. The written version counts as large as the one
    /// that it has replaced, because a put may keep the value. All other values that a transaction
    /// writes came in one request, which limits their size.
    pub(crate) fn weight(&self) -> usize {
        let ended_bytes = self.ended.as_ref().map_or(0, Version::whole_len);
        self.key.len() + ended_bytes + self.replaced_bytes + size_of::<Event>()
    }

    /// Builds the event by looking up its versions, without their large values.
    ///
    /// Returns `None` if the written version is gone, which has two possible causes. Either the
    /// version was compacted meanwhile, which the caller checks. Or it was written at the compacted
    /// revision and replaced in the same transaction, and then etcd does not have the event either.
    pub(super) fn complete(self, rows: &Rows<'_>, compacted: i64) -> Result<Option<Event>, Fault> {
        let Self { at, key, is_delete, ended, .. } = self;
        let version = if is_delete { None } else { rows.written_at(&key, at)? };
        if version.is_none() && !is_delete {
            return Ok(None);
        }
        // As in etcd, an event at the compacted revision has no previous version, because earlier
        // revisions can no longer be read.
        let mut previous = if at.main > compacted { ended } else { None };
        // If the same transaction has written the key before, that version was never visible. The
        // version from before the transaction is reported instead.
        if previous.as_ref().is_some_and(|version| version.modified.main == at.main) {
            previous = rows.version_before(&key, Revision::new(at.main, 0))?;
        }
        Ok(Some(Event { at, key, version, previous }))
    }
}

/// Reads the wanted events of the revisions `from..=until`, as far as `pass` allows, and never
/// returns a part of a revision. Also returns the last revision that was read completely, which is
/// `from - 1` if the revision `from` alone is too large.
pub(super) fn whole_revisions(
    rows: &Rows<'_>,
    from: i64,
    until: i64,
    pass: &Pass,
    wanted: &mut dyn FnMut(&EventRow<'_>) -> Wanted,
) -> Result<(Vec<Logged>, i64), Fault> {
    let mut found = Vec::new();
    let mut found_bytes = 0;
    // Unwanted rows count too, because skipping them takes time.
    let mut visited_rows = 0;
    let mut last_complete = until;
    // The revision that is being read, and its bytes so far.
    let mut current = from;
    let mut current_bytes = 0;
    visit_logged(rows, Revision::start_of(from), wanted, &mut |at, event| {
        if at.main > until {
            return ControlFlow::Break(());
        }
        if at.main > current {
            // A new revision begins, so the pass may end here.
            if visited_rows >= pass.events || found_bytes >= pass.bytes {
                last_complete = current;
                return ControlFlow::Break(());
            }
            current = at.main;
            current_bytes = 0;
        }
        visited_rows += 1;
        current_bytes += event.as_ref().map_or(UNWANTED_WEIGHT, Logged::weight);
        if current_bytes > pass.revision_bytes {
            last_complete = current - 1;
            return ControlFlow::Break(());
        }
        if let Some(event) = event {
            found_bytes += event.weight();
            found.push(event);
        }
        ControlFlow::Continue(())
    })?;
    // Drops the part that was read of a revision that is too large.
    found.retain(|event| event.at.main <= last_complete);
    Ok((found, last_complete))
}

/// Calls `visit` for each row of the event log, starting at `from`. If `wanted` rejects a row,
/// `visit` gets only its position and `None`.
pub(super) fn visit_logged(
    rows: &Rows<'_>,
    from: Revision,
    wanted: &mut dyn FnMut(&EventRow<'_>) -> Wanted,
    visit: &mut dyn FnMut(Revision, Option<Logged>) -> ControlFlow<()>,
) -> Result<(), Fault> {
    // The callback of `Rows::events` cannot return an error, so it stores the error here.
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
