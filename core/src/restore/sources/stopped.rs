//! Loads the data directory of a stopped metastore as the source of a restore.
//!
//! Opening a store or a log repairs and rewrites files. So both are copied first, and the entries
//! that the store lacks are applied to the copy.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use metastore_domain::{Fault, FaultKind};
use metastore_messages::data_dir::etcd_members;

use super::loaded::{Loaded, Origin, OriginKind};
use crate::disk::ballast::Ballast;
use crate::disk::faults::{damaged, io_fault};
use crate::disk::volume::check_space;
use crate::raft::log::files::FileLog;
use crate::raft::{Committed, LogEntry, LogStart, LogStore, members};
use crate::replica::Replay;
use crate::restore::memory::StateSize;
use crate::restore::progress::Stage;
use crate::restore::scratch::{Scratch, open_stopped, unreadable};
use crate::store::columns::{FORMAT, FORMAT_COMPRESSED_LOG};
use crate::store::directory::{self, Identity, Name};
use crate::store::snapshot::{Incoming, origin};
use crate::store::{Provenance, Store};

/// The log is read and applied in batches of this many bytes.
const READ_BYTES: u64 = 16 << 20;

/// A file that could not be hard-linked.
struct FileToCopy {
    from: PathBuf,
    to: PathBuf,
    bytes: u64,
}

/// Whether `path` is a data directory of metastore.
pub(super) fn is_at(path: &Path) -> bool {
    path.join(Name::Identity).exists()
}

/// Copies the store and the log into `scratch`, and replays the log there. The result contains a
/// warning if entries were applied that are not known to be committed.
pub(super) fn load(path: &Path, scratch: Scratch<'_>) -> Result<Loaded, Fault> {
    // The lock keeps core from starting until this function returns.
    let _lock = lock_directory(path)?;
    let Identity { cluster_id, member_id, .. } = read_identity(path)?;

    let log_copy = scratch.path.join(Name::Log);
    copy_directory(&path.join(Name::State), &scratch.state(), scratch)?;
    copy_directory(&path.join(Name::Log), &log_copy, scratch)?;
    // The origin names the member whose snapshot the data came from. It matters only when the
    // members of the old cluster compare their checksums.
    origin::remove(&scratch.state());
    let store = scratch.open_store()?;
    store.engine().verify()?;
    StateSize::of_store(&store)?.check_fits_here()?;
    // A log requires a ballast, which reserves disk space. This temporary log reserves none.
    let empty_ballast = Arc::new(Ballast::new(scratch.path, 0));
    let mut log = FileLog::open(&log_copy, empty_ballast)?;
    let uncertain = replay_log(&store, &mut log, member_id)?;
    // A directory does not show whether its own cluster's backups were encrypted.
    if Provenance::read(store.engine().newest())? == Provenance::Plain {
        store.engine().write(&Provenance::Unknown.to_batch())?;
    }

    let mut warnings = Vec::new();
    if uncertain > 0 {
        warnings.push(format!(
            "the last {uncertain} entries of the log were not known to be committed, and are \
             applied too; if other members ran longer, use the one that stopped last"
        ));
    }
    let origin = Origin {
        cluster_id: Some(cluster_id),
        member_id: Some(member_id),
        etcd_members: etcd_members(path),
        ..OriginKind::Directory.into()
    };
    Ok(Loaded { store, origin, warnings })
}

/// Locks the data directory, if it has a lock file. Fails if core is running.
fn lock_directory(path: &Path) -> Result<Option<fs::File>, Fault> {
    let lock = path.join(Name::Lock);
    if !lock.exists() {
        return Ok(None);
    }
    match open_stopped(&lock, "core") {
        Ok(file) => Ok(Some(file)),
        Err(fault) if fault.kind == FaultKind::InUse => {
            Err(Fault { kind: FaultKind::CoreIsRunning, ..fault })
        }
        Err(fault) => Err(fault),
    }
}

/// Reads the identity of the directory. Fails if the data has another format, or if the member was
/// about to replace its data with a snapshot.
fn read_identity(path: &Path) -> Result<Identity, Fault> {
    let name = path.display();
    let identity = directory::identity_of_any_format(path).ok().flatten();
    let identity = identity.ok_or_else(|| damaged(format!("{name}: IDENTITY cannot be read")))?;
    // These two formats have the same rows, and differ only in whether the log may be compressed.
    if ![FORMAT, FORMAT_COMPRESSED_LOG].contains(&identity.format) {
        return Err(Fault::corrupt(format!(
            "{name}: the data has format {}, and this version reads {FORMAT}; start and stop the \
             newer of the two versions on it, and use that version",
            identity.format
        )));
    }
    // Any of these files in the staging directory shows that the data was to be replaced.
    let markers = [Name::Differs, Name::Diverged, Name::Damaged, Name::Complete];
    if markers.into_iter().any(|marker| Incoming::of(path).stage.has(marker)) {
        return Err(Fault::corrupt(format!(
            "{name}: this member was replacing its data with a snapshot; use another member"
        )));
    }
    Ok(identity)
}

/// Copies the files of a directory, except spare log segments. RocksDB's tables never change, so
/// they are hard-linked where the file system allows that.
fn copy_directory(from: &Path, to: &Path, scratch: Scratch<'_>) -> Result<(), Fault> {
    fs::create_dir(to).map_err(|error| io_fault(to, "create", &error))?;
    let files = link_tables_and_list_rest(from, to)?;
    let total = files.iter().map(|file| file.bytes).sum();
    check_space(scratch.path, total)?;
    let mut done = 0;
    for file in files {
        copy_synced(&file.from, &file.to)?;
        done += file.bytes;
        scratch.report(Stage::Copying, done, total);
    }
    Ok(())
}

/// Hard-links RocksDB's tables into `to`, and returns the files that remain to be copied.
fn link_tables_and_list_rest(from: &Path, to: &Path) -> Result<Vec<FileToCopy>, Fault> {
    let mut files = Vec::new();
    for entry in fs::read_dir(from).map_err(|error| unreadable(from, &error))? {
        let entry = entry.map_err(|error| unreadable(from, &error))?;
        let path = entry.path();
        let copy = to.join(entry.file_name());
        let extension = path.extension().unwrap_or_default();
        if extension == "spare" {
            continue;
        }
        if extension == "sst" {
            let linked = fs::hard_link(&path, &copy);
            if linked.is_ok() {
                continue;
            }
        }
        let bytes = entry.metadata().map_err(|error| unreadable(&path, &error))?.len();
        files.push(FileToCopy { from: path, to: copy, bytes });
    }
    Ok(files)
}

fn copy_synced(from: &Path, to: &Path) -> Result<(), Fault> {
    let mut original = fs::File::open(from).map_err(|error| unreadable(from, &error))?;
    let copied = fs::File::create_new(to).and_then(|mut copy| {
        std::io::copy(&mut original, &mut copy)?;
        copy.sync_all()
    });
    copied.map_err(|error| io_fault(to, "write", &error))
}

/// Applies all entries that the store lacks, even beyond the recorded commit index, because a write
/// is acknowledged before the log records its commit. Returns the number of applied entries that
/// may be uncommitted, and that another leader may therefore have replaced.
fn replay_log(store: &Store, log: &mut FileLog, member: u64) -> Result<u64, Fault> {
    let LogStart { hard_state, terms } = log.load()?;
    let mut replay = Replay::open(store)?;
    let last = terms.last().index;
    if replay.applied().index < terms.base().index {
        return Err(damaged("the raft log does not continue the data of this member"));
    }
    let commit = hard_state.commit.max(replay.applied().index);
    while replay.applied().index < last {
        let entries = log.read(replay.applied().index + 1, last + 1, READ_BYTES)?;
        replay.apply(entries.into_iter().map(committed).collect::<Result<_, _>>()?)?;
    }
    let voters = replay.machine().membership.roles().voters;
    let votes_alone = voters == [member];
    // The entries of a standby are committed at its source.
    let is_certain = votes_alone || replay.machine().standby.is_some();
    Ok(if is_certain { 0 } else { last.saturating_sub(commit) })
}

/// Converts a log entry for the replay.
fn committed(entry: LogEntry) -> Result<Committed, Fault> {
    let changes_members = entry.changes_members();
    let LogEntry { index, term, data, .. } = entry;
    let payload = if changes_members { members::payload(index, &data)? } else { data };
    Ok(Committed { index, term, payload })
}
