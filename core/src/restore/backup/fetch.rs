//! Builds a store for a requested time or revision: downloads a backup from before that moment, and
//! replays the *stored log* up to it. The stored log is the copy of the Raft log that the sidecar
//! uploads to the object store.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::sync::Arc;

use metastore_backups::{
    Archive, BackupName, Entry, ErrorKind, Id, Identities, Manifest, Restore, Retry, StoredFile,
    Target, Until,
};
use metastore_domain::{Fault, FaultKind};

use super::source::{BackupSource, Command, fault, retrying};
use crate::disk::directories::remove_if_exists;
use crate::disk::faults::io_fault;
use crate::disk::volume::check_space;
use crate::raft::Committed;
use crate::replica::Replay;
use crate::restore::progress::{Progress, Stage};
use crate::store::columns::FORMAT;
use crate::store::directory::sync;
use crate::store::engine::budget::Budget;
use crate::store::engine::rocks::{OpenMode, RocksEngine};
use crate::store::snapshot::Summary;
use crate::store::{Rows, Store, Thoroughness};

const CACHE_BYTES: u64 = 64 << 20;
/// The size of the cache, and of the memtables, if there is an [`Observer`]. Such a restore may
/// read a long log beside a running core, so its memory must be small and must not grow with the
/// log.
const OBSERVER_MEMORY_BYTES: u64 = 12 << 20;
/// The cache also holds the Bloom filters of all keys. Otherwise each entry of the log would read
/// a whole filter from the disk.
const CACHE_BYTES_PER_KEY: u64 = 2;

/// Describes the state that [`fetch`] has restored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fetched {
    /// The id of the cluster that made the backup.
    pub cluster_id: u64,
    pub backup: BackupName,
    /// The last applied entry.
    pub index: u64,
    pub revision: i64,
    /// The time of that entry, or of the backup if no entry follows it; at most the time asked for.
    pub unix_ms: i64,
    /// Warnings about damaged objects for which other objects were used, and about other histories
    /// in the object store.
    pub warnings: Vec<String>,
}

/// Whether a fetch may write to the object store.
pub enum Mode<'o> {
    /// The fetch writes a lock, which keeps retention from deleting backups meanwhile.
    Locked,
    /// Nothing is written to the object store.
    ReadOnly(Option<&'o mut dyn Observer>),
}

/// Restores the moment `until` into the new directory `state`, and closes the store. The store
/// still contains the member list of its old cluster. `command` is used to suggest a command line
/// if `until` is ambiguous.
pub fn fetch(
    source: &BackupSource,
    until: Until,
    command: &Command,
    mode: Mode<'_>,
    state: &Path,
    progress: &dyn Fn(Progress),
) -> Result<Fetched, Fault> {
    let (repository, identities) = source.open()?;
    let (writes_lock, observer) = match mode {
        Mode::Locked => (true, None),
        Mode::ReadOnly(observer) => (false, observer),
    };
    progress(Stage::Listing.into());
    retrying(&repository, progress, |retry| {
        let archive = retry.run(|| repository.only_archive()).map_err(fault)?;
        let fetch = Fetch {
            archive: &archive,
            identities: &identities,
            retry,
            writes_lock,
            state,
            progress,
        };
        fetch.run(until, Goal::Restore(command), observer)
    })
}

/// Why a [`Fetch`] runs, which determines what it does about a damaged object.
#[derive(Clone, Copy)]
pub(super) enum Goal<'c> {
    /// Other objects are used in place of a damaged one. The command is suggested to the operator
    /// if the requested moment is ambiguous.
    Restore(&'c Command),
    /// A damaged object fails the fetch.
    Verification,
}

/// A fetch from `archive`, the backups of one cluster, into the new directory `state`.
pub(super) struct Fetch<'f> {
    pub archive: &'f Archive,
    pub identities: &'f Identities,
    pub retry: &'f Retry<'f>,
    pub writes_lock: bool,
    pub state: &'f Path,
    pub progress: &'f dyn Fn(Progress),
}

impl Fetch<'_> {
    /// Restores the moment `until`, and closes the store.
    pub(super) fn run(
        &self,
        until: Until,
        goal: Goal<'_>,
        observer: Option<&mut dyn Observer>,
    ) -> Result<Fetched, Fault> {
        let Self { archive, identities, retry, writes_lock, state, progress } = *self;
        let since_ms = observer.as_ref().map_or(Restore::SHORTEST_LOG, |it| it.since_ms());
        let mut target = NewStore {
            state,
            progress,
            observer,
            done_bytes: 0,
            total_bytes: 0,
            file: None,
            log: None,
            local_fault: None,
        };

        let holder = writes_lock.then(|| Id(rand::random()));
        let may_replace_damaged = matches!(goal, Goal::Restore(_));
        let command = &|source: &str, revision| match goal {
            Goal::Restore(command) => command.of(source, revision),
            Goal::Verification => String::new(),
        };
        let restore = Restore {
            archive,
            identities,
            until,
            since_ms,
            may_replace_damaged,
            holder,
            retry,
            command,
        };
        let outcome = match restore.run(&mut target) {
            Ok(outcome) => outcome,
            Err(error) => return Err(target.local_fault.unwrap_or_else(|| fault(error))),
        };

        let log = target.log.ok_or_else(|| Fault::system("the restore has opened no store"))?;
        let LogEnd { index, revision, last_ms } = log.finish()?;
        // The data for the requested time may come from a later backup, so the reported time is
        // capped.
        let asked_ms = if let Until::Time(unix_ms) = until { unix_ms } else { i64::MAX };
        Ok(Fetched {
            cluster_id: archive.cluster_id(),
            backup: outcome.backup,
            index,
            revision,
            unix_ms: last_ms.unwrap_or(outcome.backup.unix_ms).min(asked_ms),
            warnings: outcome.warnings,
        })
    }
}

/// Receives the files of a backup and then the stored log, and builds a store from them.
struct NewStore<'f, 'o> {
    state: &'f Path,
    progress: &'f dyn Fn(Progress),
    observer: Option<&'o mut dyn Observer>,
    /// The progress of the current stage.
    done_bytes: u64,
    total_bytes: u64,
    file: Option<PartialFile>,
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

impl NewStore<'_, '_> {
    fn report(&self, stage: Stage) {
        (self.progress)(Progress { stage, done: self.done_bytes, total: self.total_bytes });
    }

    /// Converts a fault into an error of `metastore_backups`, and updates `local_fault`.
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
        self.log = Some(LogReplay::open(store, self.state)?);
        Ok(())
    }

    /// Applies entries up to `last_revision`, and shows them to the observer. Returns the revision
    /// that they lead to, or 0 if no store is open.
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
        // The check was reported with the size of the backup. The next stage applies the log,
        // whose size is not known here.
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

pub(super) fn is_damage(fault: &Fault) -> bool {
    matches!(fault.kind, FaultKind::Corrupt | FaultKind::DamagedRows)
}

/// The space of compacted history is freed after this many bytes of entries, as a running member
/// would do. Otherwise a long log would need more disk than its cluster had.
const RECLAIM_BYTES: u64 = 256 << 20;
/// The disk space that is needed for each byte of the log. A value is written when it is put, and
/// again when it is replaced.
const DISK_BYTES_PER_BYTE: u64 = 2;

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

/// Replays the stored log on the store of a backup, which is in the directory `state`.
pub(super) struct LogReplay<'s> {
    store: Store,
    state: &'s Path,
    replay: Replay,
    /// The last time that the applied entries record.
    last_ms: Option<i64>,
    /// The bytes of the entries that were applied since space was last reclaimed.
    unreclaimed_bytes: u64,
}

impl<'s> LogReplay<'s> {
    pub(super) fn open(store: Store, state: &'s Path) -> Result<Self, Fault> {
        Ok(Self {
            replay: Replay::open(&store)?,
            store,
            state,
            last_ms: None,
            unreclaimed_bytes: 0,
        })
    }

    /// Applies entries up to `last_revision`. Returns the revision that they lead to.
    fn apply(&mut self, entries: &[Entry], last_revision: i64) -> Result<i64, Fault> {
        // Space is freed before the entries are applied, so that an observer can read their
        // history afterwards.
        if self.unreclaimed_bytes > RECLAIM_BYTES {
            self.store.engine().flush()?;
            self.store.reclaim(self.replay.machine().compacted, Thoroughness::Thrifty)?;
            self.unreclaimed_bytes = 0;
        }
        let bytes: u64 = entries.iter().map(|entry| entry.data.len() as u64).sum();
        check_space(self.state, DISK_BYTES_PER_BYTE * bytes)?;
        let segment_last_ms = apply_segment(entries, last_revision, &mut self.replay)?;
        self.last_ms = segment_last_ms.or(self.last_ms);
        self.unreclaimed_bytes += bytes;
        Ok(self.replay.machine().revision)
    }

    fn rows(&self) -> Rows<'_> {
        self.store.newest()
    }

    /// Closes the store.
    fn finish(self) -> Result<LogEnd, Fault> {
        self.store.engine().flush()?;
        Ok(LogEnd {
            index: self.replay.applied().index,
            revision: self.replay.machine().revision,
            last_ms: self.last_ms,
        })
    }
}

/// The state after the last applied entry.
struct LogEnd {
    index: u64,
    revision: i64,
    /// The last time that the entries record.
    last_ms: Option<i64>,
}

/// Applies `entries` until the store reaches `last_revision`. Returns the last time that the
/// applied entries record.
fn apply_segment(
    mut entries: &[Entry],
    last_revision: i64,
    replay: &mut Replay,
) -> Result<Option<i64>, Fault> {
    let mut last_ms = None;
    loop {
        // An entry raises the revision by at most one, so `missing` entries cannot pass the target.
        let missing = usize::try_from(last_revision - replay.machine().revision).unwrap_or(0);
        let (part, rest) = entries.split_at(missing.min(entries.len()));
        let Some(last) = part.last() else { return Ok(last_ms) };
        let committed =
            |it: &Entry| Committed { index: it.index, term: it.term, payload: it.data.clone() };
        replay.apply(part.iter().map(committed).collect())?;
        let reached = replay.machine().revision;
        let Entry { index, revision, .. } = last;
        // A revision of 0 is unknown: the entry was applied before its member began to store the
        // log.
        if *revision != 0 && *revision != reached {
            return Err(Fault::corrupt(format!(
                "entry {index} leads to revision {reached}, but the cluster had {revision} then"
            )));
        }
        // A time of 0 is unknown too.
        last_ms = part.iter().map(|it| it.unix_ms).rfind(|it| *it != 0).or(last_ms);
        entries = rest;
    }
}
