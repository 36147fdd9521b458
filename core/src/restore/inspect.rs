//! Reads a source for `inspect`, through a copy in a temporary directory.

use metastore_domain::usage::{Query, names};
use metastore_domain::{Fault, Machine, View};

use super::copy::copy;
use super::progress::{Progress, Stage};
use super::request::RestoreSource;
use super::sources::Origin;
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

/// Writes only to `temporary`, and removes it. Blocks.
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
