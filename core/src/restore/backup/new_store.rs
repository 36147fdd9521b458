//! Builds a store in a new directory from what a restore downloads: first the files of a backup,
//! which are verified, and then the entries of the Raft log that was uploaded after that backup.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::sync::Arc;

use metastore_backups::{BackupName, Entry, ErrorKind, Manifest, StoredFile, Target};
use metastore_domain::{Fault, FaultKind};

use super::log_replay::{LogEnd, LogReplay};
use crate::disk::directories::remove_if_exists;
use crate::disk::faults::io_fault;
use crate::disk::volume::check_space;
use crate::restore::memory::StateSize;
use crate::restore::progress::{Progress, Stage};
use crate::store::columns::FORMAT;
use crate::store::directory::sync;
use crate::store::engine::budget::Budget;
use crate::store::engine::rocks::{OpenMode, RocksEngine};
use crate::store::snapshot::Summary;
use crate::store::{Rows, Store};

/// The size of RocksDB's cache during the replay of the log.
const CACHE_BYTES: u64 = 64 << 20;
/// The size of the cache, and of the memtables, if there is an [`Observer`]. Such a restore may
/// read a long log beside a running core, so its memory must be small and must not grow with the
/// log.
const OBSERVER_MEMORY_BYTES: u64 = 12 << 20;
/// The cache also holds the Bloom filters of all keys. Otherwise each entry of the log would read
/// a whole filter from the disk.
const CACHE_BYTES_PER_KEY: u64 = 2;

/// Reads the history of keys while the stored log is replayed, before a compaction in that log
/// removes the history.
pub trait Observer {
    /// The replay starts from the newest backup made up to this time, or else from the oldest
    /// backup.
    fn since_ms(&self) -> i64;
    /// Called when the replay starts from `backup`. Anything that was observed earlier must be
    /// discarded.
    fn begin(&mut self, backup: &BackupName);
    /// Called after each batch of entries. `rows` contain the changes of `entries`, except those
    /// after the requested moment.
    fn applied(&mut self, rows: &Rows<'_>, entries: &[Entry]) -> Result<(), Fault>;
}

/// Receives the files of a backup and then the stored log, and builds a store from them.
pub(super) struct NewStore<'f, 'o> {
    state: &'f Path,
    progress: &'f dyn Fn(Progress),
    observer: Option<&'o mut dyn Observer>,
    /// The progress of the current stage.
    done_bytes: u64,
    total_bytes: u64,
    file: Option<PartialFile>,
    /// `None` until the backup is downloaded and verified.
    log: Option<LogReplay<'f>>,
    /// The original fault if a step has failed locally, rather than because of a damaged backup. It
    /// is reported instead of the converted error, because its kind determines the exit code.
    local_fault: Option<Fault>,
}

/// The file that is being written.
struct PartialFile {
    file: File,
    missing_bytes: u64,
}

impl<'f, 'o> NewStore<'f, 'o> {
    pub(super) fn new(
        state: &'f Path,
        progress: &'f dyn Fn(Progress),
        observer: Option<&'o mut dyn Observer>,
    ) -> Self {
        Self {
            state,
            progress,
            observer,
            done_bytes: 0,
            total_bytes: 0,
            file: None,
            log: None,
            local_fault: None,
        }
    }

    /// Closes the store after a successful restore.
    pub(super) fn finish(self) -> Result<LogEnd, Fault> {
        let log = self.log.ok_or_else(|| Fault::system("the restore has opened no store"))?;
        log.finish()
    }

    /// After a failed restore, returns the original fault if the cause was on this host.
    pub(super) fn into_local_fault(self) -> Option<Fault> {
        self.local_fault
    }

    fn report(&self, stage: Stage) {
        (self.progress)(Progress { stage, done: self.done_bytes, total: self.total_bytes });
    }

    /// Converts a fault into an error of `metastore_backups`. The fault is kept in `local_fault`,
    /// unless it is damage, after which the restore may continue with other objects.
    fn record_failure(&mut self, fault: Fault) -> metastore_backups::Error {
        let kind = if is_damage(&fault) { ErrorKind::Damaged } else { ErrorKind::Local };
        let error = metastore_backups::Error::new(kind, fault.cause());
        self.local_fault = if kind == ErrorKind::Local { Some(fault) } else { None };
        error
    }

    /// Creates an empty directory for the backup, if this version can read it and it fits.
    fn prepare_directory(&self, manifest: &Manifest) -> Result<(), Fault> {
        if manifest.storage_format > FORMAT {
            return Err(Fault::corrupt(format!(
                "it has storage format {}, and this version reads {FORMAT}; restore it with \
                 metastore {}",
                manifest.storage_format, manifest.version
            )));
        }
        let state = self.state;
        remove_if_exists(state)?;
        check_space(state.parent().unwrap_or(state), manifest.bytes())?;
        fs::create_dir_all(state).map_err(|error| io_fault(state, "create", &error))
    }

    /// Appends `piece` to the file at `path`, whose final size is `file_bytes`. The first piece
    /// creates the file, and the last piece syncs and closes it.
    fn append_piece(&mut self, path: &Path, file_bytes: u64, piece: &[u8]) -> std::io::Result<()> {
        let mut partial = match self.file.take() {
            Some(partial) => partial,
            None => PartialFile { file: File::create(path)?, missing_bytes: file_bytes },
        };
        partial.file.write_all(piece)?;
        partial.missing_bytes = partial.missing_bytes.saturating_sub(piece.len() as u64);
        if partial.missing_bytes == 0 {
            return partial.file.sync_all();
        }
        self.file = Some(partial);
        Ok(())
    }

    /// Opens and verifies the downloaded store, and prepares the replay of the log on it.
    fn open_downloaded(&mut self, manifest: &Manifest) -> Result<(), Fault> {
        sync(self.state)?;
        // The manifest is not verified yet, so its number of keys is capped: each key takes at
        // least one byte of the backup's files.
        let keys = manifest.keys.unsigned_abs().min(manifest.bytes());
        let filter_bytes = CACHE_BYTES_PER_KEY * keys;
        let budget = if self.observer.is_some() {
            Budget::fixed(OBSERVER_MEMORY_BYTES + filter_bytes)
                .with_memtables(OBSERVER_MEMORY_BYTES)
        } else {
            Budget::fixed(CACHE_BYTES + filter_bytes)
        };
        let engine = RocksEngine::open_with_budget(self.state, OpenMode::Existing, budget)?;
        let store = Store::new(Arc::new(engine));
        verify_against_manifest(&store, manifest)?;
        StateSize::of_store(&store)?.check_fits_here()?;
        self.log = Some(LogReplay::open(store, self.state)?);
        Ok(())
    }

    /// Applies entries up to `last_revision`, and shows them to the observer. Returns the revision
    /// that they lead to. Before [`Target::open`] has succeeded, it does nothing and returns 0.
    fn replay_entries(&mut self, entries: &[Entry], last_revision: i64) -> Result<i64, Fault> {
        let Some(log) = &mut self.log else { return Ok(0) };
        let revision = log.apply(entries, last_revision)?;
        if let Some(observer) = &mut self.observer {
            observer.applied(&log.rows(), entries)?;
        }
        Ok(revision)
    }
}

/// A restore calls these methods in the order in which they appear. It begins again with another
/// backup if it finds damage.
impl Target for NewStore<'_, '_> {
    fn begin(&mut self, manifest: &Manifest) -> metastore_backups::Result<()> {
        self.done_bytes = 0;
        self.total_bytes = manifest.bytes();
        self.file = None;
        self.log = None;
        self.prepare_directory(manifest).map_err(|fault| self.record_failure(fault))
    }

    fn write(&mut self, stored: &StoredFile, piece: &[u8]) -> metastore_backups::Result<()> {
        let path = self.state.join(&stored.name);
        if let Err(error) = self.append_piece(&path, stored.bytes, piece) {
            return Err(self.record_failure(io_fault(&path, "write", &error)));
        }
        self.done_bytes += piece.len() as u64;
        self.report(Stage::Downloading);
        Ok(())
    }

    fn open(&mut self, manifest: &Manifest) -> metastore_backups::Result<()> {
        self.done_bytes = 0;
        self.report(Stage::Checking);
        // The next report is about the log, whose total size is unknown.
        self.total_bytes = 0;
        if let Some(observer) = &mut self.observer {
            observer.begin(&manifest.name);
        }
        self.open_downloaded(manifest).map_err(|fault| self.record_failure(fault))
    }

    fn apply(&mut self, entries: &[Entry], last_revision: i64) -> metastore_backups::Result<i64> {
        self.done_bytes += entries.iter().map(Entry::bytes).sum::<u64>();
        self.report(Stage::Applying);
        self.replay_entries(entries, last_revision).map_err(|fault| self.record_failure(fault))
    }
}

/// Verifies the store's files, and compares its rows with the figures that the member computed when
/// it made the backup.
fn verify_against_manifest(store: &Store, manifest: &Manifest) -> Result<(), Fault> {
    // The hash does not read large values, and a table may have been damaged before it was
    // uploaded. So every block is verified first.
    store.engine().verify()?;
    let Summary { state, keys, users } = Summary::of(store.engine().newest(), None)?;
    let numbers: [(&str, i128, i128); 8] = [
        ("index", state.applied_index.into(), manifest.name.index.into()),
        ("term", state.applied_term.into(), manifest.term.into()),
        ("revision", state.revision.into(), manifest.name.revision.into()),
        ("HashKV", keys.hash.into(), manifest.hash_kv.into()),
        ("compacted revision", state.compacted.into(), manifest.compacted_revision.into()),
        ("number of keys", state.totals.live_rows.into(), manifest.keys.into()),
        ("number of changes of users", users.changes.into(), manifest.auth_changes.into()),
        ("checksum of users", users.sum.into(), manifest.auth_checksum.into()),
    ];
    match numbers.into_iter().find(|(_, found, expected)| found != expected) {
        Some((name, found, expected)) => {
            Err(Fault::corrupt(format!("its {name} is {found}, and its manifest says {expected}")))
        }
        None => Ok(()),
    }
}

/// Whether `fault` means that the data is damaged, rather than that this host has a problem.
pub(super) fn is_damage(fault: &Fault) -> bool {
    matches!(fault.kind, FaultKind::Corrupt | FaultKind::DamagedRows)
}
