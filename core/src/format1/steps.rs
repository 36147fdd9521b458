//! The steps of a migration from the old storage format 1. The commit point is the replacement of
//! the file `IDENTITY`, which records the format. Before that step the old files are the valid
//! data, and after it the new files are.
//!
//! | step | after a crash in it |
//! |---|---|
//! | the new `state/` and `log/` are written to `migration/`, then the marker `COMPLETE` | the next start deletes `migration/` and begins again; the earlier release ignores it |
//! | `IDENTITY` is replaced by one with the new format | either the old or the new `IDENTITY` exists |
//! | each old directory is deleted, and the new one takes its name | the next start continues |
//! | `COMPLETE` is deleted, and then `migration/` if it is empty | the next start continues, or an empty directory stays |
//!
//! An operator may have created a directory named `migration/` too, so core removes only what it
//! has written itself.

use std::path::Path;
use std::sync::Arc;

use metastore_domain::Fault;
use metastore_settings::Settings;

use super::databases;
use super::entries::OldLog;
use super::rows::{FORMAT as OLD_FORMAT, OldRows};
use super::space::{Sizes, Space, tree_bytes};
use crate::clock::monotonic_ms;
use crate::disk::ballast::Ballast;
use crate::raft::LogPosition;
use crate::raft::log::files::FileLog;
use crate::replica::{MemberStatus, Phase};
use crate::store::columns::FORMAT;
use crate::store::directory::{Directory, Identity, Name, Stage, identity_of_any_format};
use crate::store::engine::rocks::{OpenMode, RocksEngine};
use crate::store::{Applied, Engine, Store};

/// The block cache of the new store. It is small, because the migration reads few of the new rows.
const CACHE_BYTES: usize = 8 << 20;

/// Whether [`migrate`] must run: the data has format 1, or a crash has interrupted a migration
/// after its commit point. `format` is the format that `IDENTITY` records.
pub fn is_due(data_dir: &Path, format: u32) -> bool {
    let stage = Stage::of(data_dir, Name::Migration);
    format == OLD_FORMAT || (format == FORMAT && is_left_by_migration(&stage))
}

/// Whether a migration has written `stage` completely, and has not removed it yet. The directory
/// then contains the empty file `COMPLETE`, and in addition either the new store or, if that has
/// been moved into place, nothing else.
fn is_left_by_migration(stage: &Stage) -> bool {
    let marker = stage.record(Name::Complete).path().symlink_metadata();
    if !marker.is_ok_and(|it| it.is_file() && it.len() == 0) {
        return false;
    }
    // Every RocksDB database contains a file `CURRENT`.
    let has_new_store = stage.path().join(Name::State).join("CURRENT").is_file();
    has_new_store || stage.path().read_dir().is_ok_and(|entries| entries.count() == 1)
}

/// Migrates the data, or completes an interrupted migration. Call it only if [`is_due`] returns
/// true. It blocks while the data is copied.
pub fn migrate(
    settings: &Settings,
    directory: &Directory,
    status: &MemberStatus,
) -> Result<(), Fault> {
    let stage = directory.stage(Name::Migration);
    let old_identity =
        identity_of_any_format(directory.path())?.filter(|it| it.format == OLD_FORMAT);
    if let Some(identity) = old_identity {
        let began_ms = monotonic_ms();
        stage.refuse_foreign()?;
        // The files of an interrupted attempt are discarded, because the earlier release may have
        // changed the old data since then.
        stage.remove()?;
        if let Err(fault) = write_new(settings, directory, &stage, status) {
            // The partial files are removed, so that the earlier release has space to run. If the
            // removal fails, the next start repeats it.
            drop(stage.remove());
            return Err(fault);
        }
        directory.write_identity(&Identity { format: FORMAT, ..identity })?;
        let took_ms = monotonic_ms() - began_ms;
        tracing::info!(format = FORMAT, took_ms, "the data is migrated");
    }
    // `state/` is replaced last. No release opens the data while the old `state/` is in place, so
    // none can see a mixture of old and new directories.
    stage.swap_in([Name::Log, Name::State])?;
    stage.remove()
}

/// Writes all new files to `stage`. Durable on return.
fn write_new(
    settings: &Settings,
    directory: &Directory,
    stage: &Stage,
    status: &MemberStatus,
) -> Result<(), Fault> {
    let state = databases::state(&directory.state())?;
    let rows = OldRows::open(state.newest())?;
    let applied = Applied { index: rows.state.applied_index, term: rows.state.applied_term };
    let log = OldLog::open(&directory.log(), applied)?;
    let unapplied = log.measure()?;

    let sizes = Sizes {
        file_bytes: tree_bytes(&directory.state()),
        logical_bytes: rows.state.totals.logical_bytes().max(0).cast_unsigned(),
        entry_bytes: unapplied.bytes,
    };
    let ballast = Arc::new(Ballast::new(directory.path(), settings.store.ballast_bytes));
    let space =
        Space::reserve(directory.path(), sizes, settings.store.disk_capacity_bytes, &ballast)?;

    let total = rows.count()?;
    tracing::info!(
        rows = total,
        entries = unapplied.entries,
        needed_bytes = space.needed_bytes,
        free_bytes = space.free_bytes,
        "core migrates the data from storage format 1"
    );
    let mut progress = Progress::begin(status, total);
    // The steps are in a closure so that a full disk in any of them is reported in the same way.
    let write = || {
        stage.create()?;
        let base = LogPosition { index: applied.index, term: applied.term };
        let mut new_log = FileLog::create(&stage.path().join(Name::Log), base, ballast)?;
        log.copy_to(&mut new_log)?;
        // Both logs are closed, to free their memory before the rows are converted.
        drop(new_log);
        drop(log);
        write_store(
            &stage.path().join(Name::State),
            &rows,
            &space,
            unapplied.bytes,
            &mut progress,
        )?;
        // Asking for the directory's incarnation, a random number that identifies it, creates the
        // file `VOLUME`, which format 1 did not have.
        directory.ensure_incarnation()?;
        stage.record(Name::Complete).mark()
    };
    write()
        .map_err(|fault| if fault.is_disk_full() { space.report_full_disk(&fault) } else { fault })
}

/// Creates the new store at `path`, and converts `rows` into it. The new log already takes
/// `log_bytes` of `space`.
fn write_store(
    path: &Path,
    rows: &OldRows<'_>,
    space: &Space,
    log_bytes: u64,
    progress: &mut Progress<'_>,
) -> Result<(), Fault> {
    let engine = Arc::new(RocksEngine::open(path, OpenMode::Create, CACHE_BYTES)?);
    let store = Store::new(engine.clone());
    rows.convert(&store, &mut |converted_rows| {
        progress.report(converted_rows);
        let store_bytes = engine.physical_bytes().saturating_sub(engine.unflushed_bytes());
        space.check(store_bytes + log_bytes)
    })
}

const LOG_INTERVAL_MS: i64 = 5000;

/// Reports the progress of a migration: in the member's status for the sidecar, and in the log for
/// people. The process is in the phase `Migrating` while this value lives. The startup probe passes
/// when the number of rows rises, so a long migration is not restarted.
pub(super) struct Progress<'b> {
    status: &'b MemberStatus,
    total: u64,
    logged_at: i64,
}

impl<'b> Progress<'b> {
    fn begin(status: &'b MemberStatus, total: u64) -> Self {
        // The status has one counter of progress, which the replay of the log uses too.
        status.set_replay(0, total);
        status.update(|state| state.phase = Phase::Migrating);
        Self { status, total, logged_at: monotonic_ms() }
    }

    fn report(&mut self, converted_rows: u64) {
        self.status.set_replay(converted_rows, self.total);
        if monotonic_ms() - self.logged_at >= LOG_INTERVAL_MS {
            self.logged_at = monotonic_ms();
            tracing::info!(
                rows = converted_rows,
                total = self.total,
                "the migration of the data is in progress"
            );
        }
    }
}

impl Drop for Progress<'_> {
    fn drop(&mut self) {
        self.status.update(|state| state.phase = Phase::Starting);
        self.status.set_replay(0, 0);
    }
}
