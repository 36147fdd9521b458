//! Reads a source (a snapshot, a backup or a data directory) for the command `undo`, which puts
//! deleted keys back. It finds the keys as they were at a revision, and the deletions in the
//! source's history.

use bytes::Bytes;
use metastore_backups::{BackupName, Entry};
use metastore_domain::undo::{Bursts, Moment, Page, Scope};
use metastore_domain::{At, Fault, Revision};

use super::backup::{self, BackupSource, Mode, Observer, Until};
use super::copy::{SourceCopy, copy, explain_for_source};
use super::progress::{Progress, Stage};
use super::request::RestoreSource;
use super::scratch::{Scratch, Temporary};
use super::sources;
use crate::store::Rows;
use crate::store::read::undo;

/// A source as it was at a revision.
#[derive(Debug)]
pub struct PastCopy {
    pub copy: SourceCopy,
    pub revision: i64,
}

/// The part of a history whose deletions were read.
#[derive(Debug)]
pub struct Covered {
    /// The oldest state that an undo can return to.
    pub first: Moment,
    pub last: Moment,
    /// Sentences for the operator, about data that may be missing.
    pub warnings: Vec<String>,
}

impl PastCopy {
    /// Copies `source` into `temporary`. Backups are restored only up to the requested moment. Any
    /// other source is copied completely, and its history must contain the requested revision.
    pub fn of(
        source: &RestoreSource,
        temporary: Temporary,
        progress: &dyn Fn(Progress),
    ) -> Result<Self, Fault> {
        match source.until {
            Until::Revision(revision) if !sources::is_backups(source, progress)? => {
                Self::from_history(source, revision, temporary, progress)
            }
            _ => {
                let copy = copy(source, temporary, progress)?;
                Ok(Self { revision: copy.machine.revision, copy })
            }
        }
    }

    /// Copies the newest state of `source`, and checks that its history contains `revision`.
    fn from_history(
        source: &RestoreSource,
        revision: i64,
        temporary: Temporary,
        progress: &dyn Fn(Progress),
    ) -> Result<Self, Fault> {
        let whole_source = RestoreSource { until: Until::Newest, ..source.clone() };
        let copy = copy(&whole_source, temporary, progress)?;
        let oldest = oldest_revision(&copy);
        let newest = copy.machine.revision;
        if !(oldest..=newest).contains(&revision) {
            return Err(Fault::setting(format!(
                "{} contains the revisions from {oldest} to {newest}, and not {revision}",
                source.location
            )));
        }
        Ok(Self { copy, revision })
    }

    /// Returns the next page of the keys in `scope`, starting at the key `from`.
    pub fn page(&self, scope: &Scope, from: Bytes) -> Result<Page, Fault> {
        let page = undo::keys(&self.copy.store.newest(), scope, from, At::after(self.revision));
        page.map_err(|fault| self.copy.blame_source(fault))
    }
}

/// The oldest revision that can be read in `copy`. Revisions start at 1.
fn oldest_revision(copy: &SourceCopy) -> i64 {
    copy.machine.compacted.max(1)
}

/// Adds the deletions in the history of `source` to `bursts`, which groups them into series without
/// a long pause.
///
/// If the source is a set of backups, the log is read from the newest backup made up to `since_ms`,
/// or else from the oldest backup. This function writes only to `temporary`, and removes it.
pub fn list_deletions(
    source: &RestoreSource,
    since_ms: Option<i64>,
    scope: &Scope,
    bursts: &mut Bursts,
    temporary: Temporary,
    progress: &dyn Fn(Progress),
) -> Result<Covered, Fault> {
    if sources::is_backups(source, progress)? {
        let since_ms = since_ms.unwrap_or(i64::MIN);
        let mut log = LogDeletions { since_ms, scope, bursts, read_revision: 0 };
        return log.read(source, Scratch { path: &temporary.path, progress });
    }
    if since_ms.is_some() {
        let location = &source.location;
        return Err(Fault::setting(format!("{location} records no times; omit --since")));
    }
    let PastCopy { copy, revision } = PastCopy::of(source, temporary, progress)?;
    let oldest = oldest_revision(&copy);
    // Undoing a deletion needs the revision before it, so the scan starts after `oldest`.
    let mut next = Some(Revision::start_of(oldest + 1));
    let mut read_bytes = 0;
    while let Some(from) = next.filter(|from| from.main <= revision) {
        progress(Progress { stage: Stage::Scanning, done: read_bytes, total: 0 });
        let page = undo::deletions(&copy.store.newest(), scope, from);
        let page = page.map_err(|fault| copy.blame_source(fault))?;
        for deletion in page.deletions.iter().filter(|deletion| deletion.revision <= revision) {
            bursts.add(deletion, None);
        }
        read_bytes += page.read_bytes as u64;
        next = page.next;
    }
    let untimed = |revision| Moment { revision, time_ms: None };
    Ok(Covered { first: untimed(oldest), last: untimed(revision), warnings: copy.warnings })
}

/// Collects the deletions while the log of a backup is replayed, after each segment.
struct LogDeletions<'l> {
    since_ms: i64,
    scope: &'l Scope,
    bursts: &'l mut Bursts,
    /// The deletions up to this revision have been collected.
    read_revision: i64,
}

impl LogDeletions<'_> {
    fn read(&mut self, source: &RestoreSource, scratch: Scratch<'_>) -> Result<Covered, Fault> {
        let RestoreSource { location, until, identity_file, command, .. } = source;
        let backups =
            BackupSource { location: location.clone(), identity_file: identity_file.clone() };
        let observer: &mut dyn Observer = self;
        let mode = Mode::ReadOnly(Some(observer));
        let fetched =
            backup::fetch(&backups, *until, command, mode, &scratch.state(), scratch.progress)
                .map_err(|fault| explain_for_source(fault, scratch.path, location))?;
        Ok(Covered {
            first: Moment {
                revision: fetched.backup.revision,
                time_ms: Some(fetched.backup.unix_ms),
            },
            last: Moment { revision: fetched.revision, time_ms: Some(fetched.unix_ms) },
            warnings: fetched.warnings,
        })
    }
}

impl Observer for LogDeletions<'_> {
    fn since_ms(&self) -> i64 {
        self.since_ms
    }

    fn begin(&mut self, backup: &BackupName) {
        // The replay may start again from another backup, which invalidates earlier findings.
        self.bursts.clear();
        self.read_revision = backup.revision;
    }

    fn applied(&mut self, rows: &Rows<'_>, entries: &[Entry]) -> Result<(), Fault> {
        let mut remaining = entries;
        let mut next = Some(Revision::start_of(self.read_revision + 1));
        while let Some(from) = next {
            let page = undo::deletions(rows, self.scope, from)?;
            for deletion in &page.deletions {
                // The time of a deletion is the time of the first entry that reached its revision.
                // Later entries with that revision changed no key. A time of 0 is unknown.
                while let [first, later @ ..] = remaining
                    && first.revision < deletion.revision
                {
                    remaining = later;
                }
                let entry = remaining.first().filter(|entry| entry.revision == deletion.revision);
                let time_ms = entry.map(|entry| entry.unix_ms).filter(|unix_ms| *unix_ms != 0);
                self.bursts.add(deletion, time_ms);
            }
            next = page.next;
        }
        self.read_revision = rows.state()?.revision;
        Ok(())
    }
}
