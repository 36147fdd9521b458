//! Reads a source for `inspect`, through a copy in a temporary directory.

use std::path::Path;

use metastore_domain::usage::names;
use metastore_domain::{Fault, FaultKind, Machine, View};

use super::progress::{Progress, Stage};
use super::request::Source;
use super::scratch::Scratch;
use super::sources::{self, Loaded, Origin, Purpose};
use super::temporary::Temporary;
use crate::store::Rows;
use crate::store::read::key_history::{KeyChange, key_history};
use crate::store::read::usage::{Scanned, UsageScan};

/// The values of a key's history that are in memory together.
const VALUE_BYTES_MAX: usize = 64 << 20;

/// What to read beside the summary.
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
    /// Newest first. `has_more`: there are older changes that are not compacted.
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

/// Creates the directory for the copy of `source` in `parent`.
pub fn temporary_for(source: &Source, parent: &Path) -> Result<Temporary, Fault> {
    let refusal = |why: &str| {
        Fault::setting(format!("{} {why}; name another directory with --scratch", parent.display()))
    };
    let absolute = parent.canonicalize().map_err(|_missing| refusal("does not exist"))?;
    let source = sources::local(source)?.and_then(|it| it.canonicalize().ok());
    if source.is_some_and(|it| absolute.starts_with(it)) {
        return Err(refusal("is inside the source"));
    }
    Temporary::new(parent, "metastore-inspect-")
}

/// Writes only to `temporary`, and removes it. Blocks.
pub fn inspect(
    source: &Source,
    question: &Question,
    temporary: Temporary,
    progress: &dyn Fn(Progress),
) -> Result<Inspected, Fault> {
    let inspected = read(source, question, Scratch { path: &temporary.path, progress });
    inspected.map_err(|mut fault| {
        match fault.kind {
            FaultKind::Corrupt if fault.detail.ends_with("has no backup") => {
                fault.detail += ", and is not a data directory of etcd or metastore";
            }
            // The damaged file is the source's.
            FaultKind::Corrupt | FaultKind::DamagedRows => {
                fault.detail =
                    fault.detail.replace(&*temporary.path.to_string_lossy(), &source.location);
            }
            FaultKind::Taken if fault.detail.contains("core is running") => {
                fault.detail += "; `metastore-sidecar usage` shows the prefixes of a running core";
            }
            _ => {}
        }
        fault
    })
}

fn read(source: &Source, question: &Question, scratch: Scratch<'_>) -> Result<Inspected, Fault> {
    let Loaded { store, origin, warnings } = sources::load(source, Purpose::Inspection, scratch)?;
    let rows = store.newest();
    let answer = match question {
        Question::Usage => Answer::Usage(usage(&rows, scratch)?),
        Question::History { key, limit, with_values } => history(&rows, key, *limit, *with_values)?,
    };
    Ok(Inspected { origin, machine: store.recover()?.machine, answer, warnings })
}

fn usage(rows: &Rows<'_>, scratch: Scratch<'_>) -> Result<Scanned, Fault> {
    let mut scan = UsageScan::new(rows)?;
    loop {
        let (done, total) = scan.progress();
        scratch.report(Stage::Scanning, done, total);
        if scan.advance(rows)? {
            return Ok(scan.finish());
        }
    }
}

fn history(rows: &Rows<'_>, key: &[u8], limit: usize, with_values: bool) -> Result<Answer, Fault> {
    let mut changes = key_history(rows, key, limit + 1)?;
    let has_more = changes.len() > limit;
    changes.truncate(limit);
    let mut bytes = 0;
    for (number, change) in changes.iter_mut().enumerate().filter(|_| with_values) {
        let KeyChange::Put(version) = change else { continue };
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
