//! Copies a source (a snapshot, a backup or a data directory) into a temporary store, which the
//! commands `inspect` and `undo` read. This file also answers the questions of `inspect`.

use std::path::Path;

use metastore_domain::usage::{Query, names};
use metastore_domain::{Fault, FaultKind, Machine, View};

use super::progress::{Progress, Stage};
use super::request::RestoreSource;
use super::scratch::{Scratch, Temporary};
use super::sources::{self, Loaded, Origin, Purpose};
use crate::store::read::key_history::{KeyChange, key_history};
use crate::store::read::usage::{Scanned, UsageScan};
use crate::store::{Rows, Store};

#[derive(Debug)]
pub struct SourceCopy {
    pub origin: Origin,
    pub machine: Machine,
    /// Sentences for the operator, about data that may be missing.
    pub warnings: Vec<String>,
    pub(super) store: Store,
    location: String,
    /// Declared after `store`, so that the store is closed before its directory is removed.
    temporary: Temporary,
}

/// Creates the directory for the copy of `source` in `parent`.
pub fn temporary_for(source: &RestoreSource, parent: &Path) -> Result<Temporary, Fault> {
    let refusal = |why: &str| {
        Fault::setting(format!("{} {why}; name another directory with --scratch", parent.display()))
    };
    let absolute = parent.canonicalize().map_err(|_missing| refusal("does not exist"))?;
    let source_path = sources::local_path(source)?.and_then(|it| it.canonicalize().ok());
    if source_path.is_some_and(|it| absolute.starts_with(it)) {
        return Err(refusal("is inside the source"));
    }
    Temporary::new(parent, "metastore-inspect-")
}

/// Loads `source` into a store in `temporary`, and writes nowhere else. The directory is removed
/// when the copy is dropped. This function blocks.
pub(super) fn copy(
    source: &RestoreSource,
    temporary: Temporary,
    progress: &dyn Fn(Progress),
) -> Result<SourceCopy, Fault> {
    let path = temporary.path.as_path();
    let location = source.location.clone();
    let explain = |fault| explain_for_source(fault, path, &location);
    let Loaded { store, origin, warnings } =
        sources::load(source, Purpose::Inspection, Scratch { path, progress }).map_err(explain)?;
    let machine = store.recover().map_err(explain)?.machine;
    Ok(SourceCopy { origin, machine, warnings, store, location, temporary })
}

impl SourceCopy {
    /// Rewords a fault from reading the copy so that it refers to the source.
    pub(super) fn blame_source(&self, fault: Fault) -> Fault {
        explain_for_source(fault, &self.temporary.path, &self.location)
    }
}

/// Rewords a fault for an operator who knows only `source`, and not the temporary path `copy`.
pub(super) fn explain_for_source(mut fault: Fault, copy: &Path, source: &str) -> Fault {
    match fault.kind {
        FaultKind::NoBackup => fault.detail += ", and is not a data directory of etcd or metastore",
        // The damage comes from the source, so the message names the source instead of the copy.
        FaultKind::Corrupt | FaultKind::DamagedRows => {
            fault.detail = fault.detail.replace(&*copy.to_string_lossy(), source);
        }
        FaultKind::CoreIsRunning => {
            return fault
                .with_remedy("`metastore-sidecar usage` shows the prefixes of a running core");
        }
        _ => {}
    }
    fault
}

/// A request for a key's history is refused if its values need more memory than this.
const VALUE_BYTES_MAX: usize = 64 << 20;

/// What `inspect` reads in addition to the summary of the store.
#[derive(Debug, Clone)]
pub enum Question {
    Usage,
    /// The newest `limit` changes of a key.
    History {
        key: Vec<u8>,
        limit: usize,
        with_values: bool,
    },
}

#[derive(Debug)]
pub enum Answer {
    Usage(Scanned),
    /// The changes of a key, newest first. `has_more` is set if older changes exist and are not
    /// compacted.
    History {
        key: Vec<u8>,
        changes: Vec<KeyChange>,
        has_more: bool,
    },
}

#[derive(Debug)]
pub struct Inspected {
    pub origin: Origin,
    pub machine: Machine,
    pub answer: Answer,
    pub warnings: Vec<String>,
}

/// Reads a source for `inspect`, through a copy in a temporary directory. Writes only to
/// `temporary`, and removes it. Blocks.
pub fn inspect(
    source: &RestoreSource,
    question: &Question,
    temporary: Temporary,
    progress: &dyn Fn(Progress),
) -> Result<Inspected, Fault> {
    let copy = copy(source, temporary, progress)?;
    let rows = copy.store.newest();
    let answer = match question {
        Question::Usage => usage(&rows, progress).map(Answer::Usage),
        Question::History { key, limit, with_values } => history(&rows, key, *limit, *with_values),
    };
    let answer = answer.map_err(|fault| copy.blame_source(fault))?;
    Ok(Inspected { origin: copy.origin, machine: copy.machine, answer, warnings: copy.warnings })
}

fn usage(rows: &Rows<'_>, progress: &dyn Fn(Progress)) -> Result<Scanned, Fault> {
    let mut scan = UsageScan::new(rows, Query::default())?;
    loop {
        let (done, total) = scan.progress();
        progress(Progress { stage: Stage::Scanning, done, total });
        if scan.advance(rows)? {
            return Ok(scan.finish());
        }
    }
}

fn history(rows: &Rows<'_>, key: &[u8], limit: usize, with_values: bool) -> Result<Answer, Fault> {
    let mut changes = key_history(rows, key, limit + 1)?;
    let has_more = changes.len() > limit;
    changes.truncate(limit);
    if !with_values {
        return Ok(Answer::History { key: key.to_vec(), changes, has_more });
    }

    let mut bytes = 0;
    for (number, change) in changes.iter_mut().enumerate() {
        let KeyChange::Put(version) = change else { continue };
        // Only the values before this one count, so that the first value is returned whatever its
        // size, and the suggested limit succeeds.
        if bytes > VALUE_BYTES_MAX {
            return Err(Fault::setting(format!(
                "the values of {} exceed {} MiB; use --limit {number}",
                names::shown(key),
                VALUE_BYTES_MAX >> 20
            )));
        }
        bytes += version.whole_len();
        *version = rows.whole(version.clone())?;
    }
    Ok(Answer::History { key: key.to_vec(), changes, has_more })
}
